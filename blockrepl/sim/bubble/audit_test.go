package bubble

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// The audit of a calm cluster. A difference that may still go away is returned; wrong bytes are an error at once.

// audit compares the volumes, their options and their lists of snapshots with the ledger, which then learns the
// outcomes that were unknown.
func (t *trial) audit(status *client.ClusterStatus) string {
	if open := t.unsettled(status); open != "" {
		return open
	}
	for _, m := range t.awake() {
		if other, ok := t.pollAt(m); !ok || !slices.Equal(catalogue(other), catalogue(status)) {
			return fmt.Sprintf("%s lists %v, and %s lists %v", m.name, catalogue(other), status.Server, catalogue(status))
		}
	}
	lists := map[string]client.VolumeSnapshots{}
	for _, v := range status.ClusterVolumes {
		list, err := t.snapshotsOf(&v)
		if err != nil || !t.hasAllSnapshots(&v) {
			return fmt.Sprintf("a copy of %s lacks a snapshot: %+v, %v", v.Name, list, err)
		}
		lists[v.UUID] = list
	}
	t.guard.Lock()
	defer t.guard.Unlock()
	seen := findings{seen: map[*fact]string{}}
	t.seeBirths(&seen, status)
	if t.retiring != nil {
		seen.see("the retirement of "+t.retiring.name, t.retired, map[bool]string{true: present, false: absent}[t.lost == t.retiring])
	}
	for _, v := range t.ledgers {
		i := slices.IndexFunc(status.ClusterVolumes, func(o client.ClusterVolume) bool { return o.UUID == v.uuid })
		if i < 0 {
			seen.see("volume "+v.id(), v.state, absent)
			continue
		}
		seen.see("volume "+v.id(), v.state, present)
		t.seeVolume(&seen, v, &status.ClusterVolumes[i])
		t.seeSnapshots(&seen, v, lists[v.uuid])
	}
	if seen.wrong != "" {
		return seen.wrong
	}
	seen.learn()
	t.births, t.rots = nil, false
	for _, listed := range status.ClusterVolumes {
		t.learnVolume(t.ledgerOf(listed.UUID), &listed, lists[listed.UUID])
	}
	return ""
}

func catalogue(status *client.ClusterStatus) (list []string) {
	for _, v := range status.ClusterVolumes {
		list = append(list, v.Name+"~"+v.UUID)
	}
	return list
}

// seeBirths opens a ledger for each new volume that a command may have made.
func (t *trial) seeBirths(seen *findings, status *client.ClusterStatus) {
	for _, listed := range status.ClusterVolumes {
		if t.ledgerOf(listed.UUID) != nil {
			continue
		}
		parents := slices.DeleteFunc(slices.Clone(t.births), func(b *birth) bool { return b.name != listed.Name })
		if len(parents) == 0 {
			seen.objectf("the exit statuses were not true: volume %s exists, although every command to make it was refused", listed.Name)
			continue
		}
		t.adopt(listed.UUID, parents...)
	}
	for _, b := range t.births {
		if b.certain && status.ClusterVolume(b.name) == nil {
			seen.objectf("the exit statuses were not true: volume %s was made, and does not exist", b.name)
		}
	}
}

func (t *trial) seeVolume(seen *findings, v *ledger, listed *client.ClusterVolume) {
	seen.see("the name of "+v.id(), v.name, listed.Name)
	seen.see("the label of "+v.id(), v.label, listed.Label)
	if v.size == nil {
		return
	}
	seen.see("the size of "+v.id(), v.size, strconv.FormatInt(listed.SizeBytes, 10))
	if n := len(listed.Roster); n < v.fewest || n > v.most {
		seen.objectf("%s has the members %+v, want %d to %d", v.id(), listed.Roster, v.fewest, v.most)
	}
}

func (t *trial) seeSnapshots(seen *findings, v *ledger, list client.VolumeSnapshots) {
	for _, s := range v.sortedSnapshots() {
		state := absent
		if i := slices.IndexFunc(list.Snapshots, func(b client.Snapshot) bool { return b.Name == s.name }); i >= 0 {
			state = map[bool]string{true: held, false: present}[list.Snapshots[i].Held]
		}
		seen.see("snapshot "+v.id()+"@"+s.name, s.state, state)
		for _, other := range s.group {
			if theirs, ok := seen.seen[other.state]; ok && theirs != state && other.group != nil {
				seen.objectf("only a part of the group %s exists", s.name)
			}
		}
	}
}

func (t *trial) learnVolume(v *ledger, listed *client.ClusterVolume, list client.VolumeSnapshots) {
	roles := func(role string) int {
		return count(listed.Roster, func(m client.MemberStatus) bool { return m.Role == role })
	}
	v.size, v.fewest, v.most = known(strconv.FormatInt(listed.SizeBytes, 10)), len(listed.Roster), len(listed.Roster)
	v.copies, v.witnesses, v.history = roles(client.RoleCopy), roles(client.RoleWitness), len(list.History) > 0
	v.ssd = listed.Placement != nil && len(listed.Placement.Tags) > 0
	v.heals = listed.Placement != nil && listed.Placement.HealAfterSeconds == int64(fleetHealAfter.Seconds()) && roles(client.RoleAsync) == 0 && len(listed.Roster) >= 3
	t.rots = t.rots || listed.State != client.StateHealthy
	for _, s := range v.snapshots {
		s.ended = true
	}
}

// auditContents reads each volume and each snapshot at every copy, and the images on their disks.
func (t *trial) auditContents(status *client.ClusterStatus) string {
	for _, listed := range status.ClusterVolumes {
		v := locked(t, func() *ledger { return t.ledgerOf(listed.UUID) })
		if v == nil {
			return "volume " + listed.Name + " has appeared after the audit"
		}
		for _, name := range listed.InSync {
			if open := t.auditCopy(v, listed.Name, t.host(name)); open != "" {
				return open
			}
		}
		for _, at := range slices.Sorted(maps.Keys(v.moments)) {
			if exact := t.since <= 2 && len(t.squeezed) == 0 && !t.wiped; !exMomentAfterFaults.when(!exact) {
				err := t.compare(t.host(listed.Master), client.ExportName{Volume: listed.Name, Client: "audit", At: at}, v.moments[at])
				if err != nil && !exMomentRefused.when(t.since > 0) {
					return fmt.Sprintf("%s cannot be opened at %s: %v", listed.Name, at, err)
				}
			}
		}
		clear(v.moments)
	}
	t.guard.Lock()
	defer t.guard.Unlock()
	for _, v := range t.ledgers {
		for _, s := range v.sortedSnapshots() {
			group := slices.DeleteFunc(slices.Clone(s.group), func(o *takenSnapshot) bool { return !o.read })
			if len(group) > 1 && torn(group) != "" {
				t.errorf("%s", torn(group))
			}
			s.group = nil
		}
	}
	return ""
}

func (t *trial) auditCopy(v *ledger, name string, m *machine) string {
	now := locked(t, v.capture)
	defer t.with(func() { now.ended = true })
	if err := t.compare(m, client.ExportName{Volume: name, Client: "audit", ReadOnly: true}, now); err != nil {
		return fmt.Sprintf("%s cannot be read at %s: %v", name, m.name, err)
	}
	if f, _ := t.imageOf(m, v); f.fs != nil { // the read has waited until the image had all earlier writes
		got := numbers(f.read(0, t.sectors()*sector))
		for lo := 0; lo < len(got); lo += blockSectors { // a write may be half applied
			if wrong := locked(t, func() string { return narrow(new(now.contents), lo, got[lo:][:blockSectors]) }); wrong != "" {
				return fmt.Sprintf("the image of %s on %s is wrong: %s", name, m.name, wrong)
			}
		}
	}
	for _, s := range locked(t, v.sortedSnapshots) {
		if locked(t, func() bool { return s.state.is(absent) }) {
			continue
		}
		if err := t.compare(m, client.ExportName{Volume: name, Client: "audit", At: s.name}, s.capture); err != nil {
			return fmt.Sprintf("%s@%s cannot be read at %s: %v", name, s.name, m.name, err)
		}
		s.read = true
	}
	return ""
}

// compare reads what a client may have written and one more block, and fails the test unless it has one of the contents.
func (t *trial) compare(m *machine, name client.ExportName, want *capture) error {
	e, err := open(t.ctx, t.net.port("auditor"), m.process(), name.String(), 10*time.Second)
	if err != nil {
		return err
	}
	defer e.leave()
	got, err := e.read(0, t.sectors()+blockSectors, 10*time.Second)
	if err != nil {
		return err
	}
	t.with(func() {
		contents := &want.contents
		if !want.ended { // a later read may find a later one
			contents = new(want.contents)
		}
		if wrong := narrow(contents, 0, got); wrong != "" {
			t.errorf("%s at %s differs from what was written: %s", name, m.name, wrong)
		}
	})
	return nil
}

// leftovers lists the images of no volume. A copy that has become the witness keeps its image, and so does, for ten
// minutes, one that the operator has removed.
func (t *trial) leftovers() (list []string) {
	for _, m := range t.awake() {
		p := m.process()
		if objection := t.clearFound(p); objection != "" {
			list = append(list, objection)
		}
		images := p.images()
		for _, v := range t.living() {
			if own := p.srv.VolumeByID(v.volumeID()); own != nil {
				images = slices.DeleteFunc(images, func(name string) bool { return name == path.Base(own.Local().Image) })
			}
		}
		if len(images) > 0 {
			list = append(list, fmt.Sprintf("%s has images of no volume: %s", m.name, strings.Join(images, " ")))
		}
	}
	return list
}
