package bubble

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

// The commands about volumes and their snapshots.

// fewNames are the names that volumes get, so that they are used again and again.
var fewNames = []string{"v0", "v1", "v2", "v3", "v4"}

// spareNames are further names for volumes. A cluster with more-names=true uses them, so that a free name is always left.
var spareNames = []string{"v5", "v6", "v7", "v8"}

// volumeNames returns the names that the trial's volumes get.
func (t *trial) volumeNames() []string {
	if t.moreNames {
		return slices.Concat(fewNames, spareNames)
	}
	return fewNames
}

// shapes are the options of a new volume, by variant.
var shapes = map[string]string{
	"1": "--copies 1", "2": "--copies 2", "3": "--copies 3", "ssd2": "--copies 2 --tag ssd", "ssd3": "--copies 3 --tag ssd",
	"named": "--servers ", "suspend": "--copies 3 --on-degraded suspend", "history": "--copies 3 --history 1h",
}

func crowded(s *setup) bool  { return !s.lone }
func archives(s *setup) bool { return s.archive && !s.lone }

func init() {
	maps.Copy(kinds, map[string]kind{
		"create":          {command: (*trial).createVolume, variants: slices.Sorted(maps.Keys(shapes)), needs: crowded},
		"remove":          {command: ofVolume((*trial).removeVolume), needs: crowded},
		"undelete":        {command: (*trial).undeleteVolume, needs: crowded},
		"rename":          {command: ofVolume((*trial).renameVolume)},
		"resize":          {command: ofVolume((*trial).resizeVolume)},
		"set":             {command: ofVolume((*trial).setLabel)},
		"promote":         {command: ofVolume((*trial).promote)},
		"exclude":         {command: ofVolume((*trial).exclude)},
		"member-add":      {command: ofVolume((*trial).addMember), variants: []string{"copy", "copy", "witness", "async"}},
		"member-remove":   {command: ofVolume((*trial).removeMember)},
		"scrub":           {command: ofVolume(plain("volume scrub %s --repair"))},
		"snapshot":        {command: ofVolume((*trial).takeSnapshot), variants: []string{"plain", "plain", held, "expiring"}, needs: crowded},
		"group":           {command: (*trial).takeGroup, needs: crowded},
		"snapshot-remove": {command: ofSnapshot(changeSnapshot("remove", absent)), needs: crowded},
		"hold":            {command: ofSnapshot(changeSnapshot("hold", held)), needs: crowded},
		"release":         {command: ofSnapshot(changeSnapshot("release", present)), needs: crowded},
		"rollback":        {command: ofSnapshot((*trial).rollBack), needs: crowded},
		"clone":           {command: ofSnapshot((*trial).cloneSnapshot), variants: []string{"near", "near", "far"}, needs: crowded},
		"backup-wait":     {command: ofVolume((*trial).awaitBackup), needs: archives},
		"backup-drill":    {command: ofVolume((*trial).drill), needs: archives},
		"backup-restore":  {command: ofVolume((*trial).restoreBackup), needs: archives},
	})
}

// nameOf returns a name that can mean no other volume than v, or "". The caller holds the mutex.
func (t *trial) nameOf(v *ledger) string {
	if v == nil || t.split.has(v) || !v.name.sure() || len(t.claimants(v.name.now[0])) > 1 || t.expects(v.name.now[0]) {
		return ""
	}
	return v.name.now[0]
}

// claimants returns the volumes that may have a name.
func (t *trial) claimants(name string) []*ledger {
	return slices.DeleteFunc(slices.Clone(t.ledgers), func(v *ledger) bool { return !v.state.may(present) || !v.name.may(name) })
}

func (t *trial) expects(name string) bool {
	return slices.ContainsFunc(t.births, func(b *birth) bool { return b.name == name })
}

// owner returns the volume that has a name for certain, or nil.
func (t *trial) owner(name string) *ledger {
	if i := slices.IndexFunc(t.ledgers, func(v *ledger) bool { return v.state.is(present) && v.name.is(name) }); i >= 0 {
		return t.ledgers[i]
	}
	return nil
}

// newName returns a name for a new or renamed volume. Mostly it is free.
func (t *trial) newName(s *scene) string {
	for _, name := range t.namesFor(s) {
		if len(t.claimants(name)) == 0 && !t.expects(name) && (t.quiet || s.rng.IntN(4) > 0) {
			return name
		}
	}
	name := fewNames[s.rng.IntN(len(fewNames))]
	if slices.ContainsFunc(t.unrecovered(), func(o *orphan) bool { return o.name == name }) {
		return "v9" // the name is free in the middle of a recovery, and the ledger expects the recovered volume to get it
	}
	return name
}

// claims returns the end of a command that asks for a name for v. It must fail while another volume has that name.
func (t *trial) claims(name string, v *ledger) func(outcome) {
	owner := t.owner(name)
	if owner == nil || owner == v {
		return func(outcome) {}
	}
	version := owner.name.version + owner.state.version
	return func(o outcome) {
		if o == done && version == owner.name.version+owner.state.version {
			t.errorf("the name %s was given away while %s had it", name, owner.id())
		}
	}
}

// ofVolume skips a command unless its volume has a clear name.
func ofVolume(command func(t *trial, s *scene, name string) *order) func(*trial, *scene) *order {
	return func(t *trial, s *scene) *order {
		if name := locked(t, func() string { return t.nameOf(s.v) }); name != "" {
			return command(t, s, name)
		}
		return nil
	}
}

// ofSnapshot also chooses a snapshot that may exist. With "newest" it takes the newest snapshot; with "unheld" it skips
// snapshots that may be held. at is VOLUME@NAME.
func ofSnapshot(command func(t *trial, s *scene, at string, of *takenSnapshot) *order) func(*trial, *scene) *order {
	return ofVolume(func(t *trial, s *scene, name string) *order {
		list := locked(t, func() []*takenSnapshot {
			return slices.DeleteFunc(s.v.sortedSnapshots(), func(o *takenSnapshot) bool {
				return o.state.is(absent) || !o.ended || o.group != nil || s.with == "unheld" && o.state.may(held)
			})
		})
		if len(list) == 0 {
			return nil
		}
		of := list[s.rng.IntN(len(list))]
		if s.with == "newest" {
			of = slices.MaxFunc(list, func(a, b *takenSnapshot) int { return cmp.Or(len(a.name)-len(b.name), strings.Compare(a.name, b.name)) })
		}
		return command(t, s, name+"@"+of.name, of)
	})
}

// plain is a command that changes nothing in the ledger.
func plain(format string) func(*trial, *scene, string) *order {
	return func(_ *trial, _ *scene, name string) *order { return &order{line: fmt.Sprintf(format, name)} }
}

// bears is the begin of a command that makes a volume. An audit finds that volume, unless the reply names it.
func (t *trial) bears(name string, from func() *capture, h habit) func() func(outcome, answer) {
	return func() func(outcome, answer) {
		b, claimed := &birth{name: name, from: from(), habit: h}, t.claims(name, nil)
		t.births = append(t.births, b)
		return func(o outcome, a answer) {
			claimed(o)
			var r struct{ UUID string }
			named := o == done && a.decode(&r) == nil && r.UUID != "" && b.from.ended
			b.certain = o == done
			if o == refused || named {
				t.births = slices.DeleteFunc(t.births, func(o *birth) bool { return o == b })
			}
			if named && t.ledgerOf(r.UUID) == nil {
				t.adopt(r.UUID, b)
			}
		}
	}
}

func (t *trial) ledgerOf(uuid string) *ledger {
	if i := slices.IndexFunc(t.ledgers, func(v *ledger) bool { return v.uuid == uuid }); i >= 0 {
		return t.ledgers[i]
	}
	return nil
}

// adopt opens the ledger of a new volume, and starts its client. Its size and members are unknown until an audit.
func (t *trial) adopt(uuid string, births ...*birth) *ledger {
	v := &ledger{uuid: uuid, state: known(present), name: known(births[0].name), label: known(""), snapshots: map[string]*takenSnapshot{}, moments: map[string]*capture{}}
	for _, b := range births {
		v.contents = append(v.contents, borrow(b.from.contents, 0)...)
	}
	v.everNamed = []string{births[0].name}
	t.ledgers = append(t.ledgers, v)
	t.startUser(v, births[0].habit)
	return v
}

// borrow copies contents for another volume, or another time.
func borrow(list []*content, begun uint64) (copies []*content) {
	for _, c := range list {
		copies = append(copies, newContent(c.sectors, begun))
	}
	return copies
}

func (t *trial) createVolume(s *scene) *order {
	if strings.HasPrefix(s.with, "ssd") && t.lost != nil || s.with == "again" && s.v == nil {
		return nil // no other server might fit
	}
	name := locked(t, func() string { return t.newName(s) })
	options := shapes[s.with]
	if s.with == "named" { // its only copy is where the command is typed, or on the server that is being retired
		options += cmp.Or(t.retiring, s.m).name
	}
	if s.with == "absent" { // one of its members is the last victim
		others := slices.DeleteFunc(slices.Clone(t.holders()), func(m *machine) bool { return m == t.victim || m == t.lost })
		if len(others) < 2 || t.victim == nil {
			return nil
		}
		options = "--servers " + others[0].name + "," + others[1].name + "," + t.victim.name
	}
	if s.with == "hourly" {
		options = "--copies 1 --snapshots hourly:2"
	}
	if s.with == "grouped" {
		options = "--copies 3 --group " + groupName
	}
	if s.with == "again" { // a name that is taken
		name, options = locked(t, func() string { return t.ledgers[len(t.ledgers)-1].name.now[0] }), "--servers "+s.m.name
	}
	zeroes := func() *capture { return &capture{[]*content{newContent(make([]uint64, t.sectors()), 0)}, true} }
	return &order{line: fmt.Sprintf("volume create %s %d %s --heal-after %v", name, t.volumeBytes(), options, fleetHealAfter),
		begin: t.bears(name, zeroes, habit(s.n)%habits), mustWork: len(t.ledgers) == 0 && s.with != "named"}
}

// release takes a volume from the oracle of healing, which goes by its name and its number of members.
func (t *trial) release(name string) {
	t.with(func() { t.volumes = slices.DeleteFunc(t.volumes, func(v *fleetVolume) bool { return v.name == name }) })
}

func (t *trial) removeVolume(s *scene, name string) *order {
	if len(t.living()) < 2 || locked(t, s.v.isHarmed) { // later actions need a volume, and a harmed one its scrub
		return nil
	}
	resume, ok := t.park(s.v)
	if !ok {
		return nil
	}
	t.release(name)
	return &order{line: "volume remove " + name + " --yes --accept-loss", finally: resume, once: len(t.typing) > 0 || s.how == beside, begin: func() func(outcome, answer) {
		end := s.v.state.change(absent)
		check := t.watchAdminHolds(s, slices.Collect(maps.Values(s.v.snapshots))...)
		return func(o outcome, _ answer) {
			check(o)
			end(o)
			if o != refused {
				s.v.removal = int(t.tick())
			}
		}
	}}
}

// undeleteVolume uses the plain name if that must mean this volume: the last one of that name that was removed.
func (t *trial) undeleteVolume(s *scene) *order {
	t.guard.Lock()
	defer t.guard.Unlock()
	v := s.v
	if v == nil || v.expired || !v.name.sure() {
		return nil
	}
	name, what := v.name.now[0], v.id()
	rival := func(o *ledger) bool {
		return o != v && o.name.may(name) && (o.removal > v.removal || !o.state.sure() || !o.name.sure())
	}
	if !slices.ContainsFunc(t.ledgers, rival) && len(t.typing) == 0 && s.how == "" {
		what = name
	}
	return &order{line: "volume undelete " + what, mustWork: !t.renamed && len(t.claimants(name)) == 0 && t.lost == nil, begin: func() func(outcome, answer) {
		end, claimed := v.state.change(present), t.claims(name, v)
		return func(o outcome, _ answer) {
			claimed(o)
			end(o)
		}
	}}
}

func (t *trial) renameVolume(s *scene, name string) *order {
	to := locked(t, func() string { return t.newName(s) })
	if to == name {
		return nil
	}
	t.release(name)
	t.renamed = true
	return &order{line: "volume rename " + name + " " + to, once: len(t.typing) > 0, begin: func() func(outcome, answer) {
		s.v.everNamed = append(s.v.everNamed, to)
		end, claimed := s.v.name.change(to), t.claims(to, s.v)
		return func(o outcome, _ answer) {
			claimed(o)
			end(o)
		}
	}}
}

func (t *trial) resizeVolume(s *scene, name string) *order {
	size := locked(t, func() *fact { return s.v.size })
	if size == nil {
		return nil
	}
	t.grown++
	to := strconv.Itoa(t.volumeBytes() + t.grown*blockSectors*sector)
	return &order{line: "volume resize " + name + " " + to, begin: sets(size, to), mustWork: true, once: true}
}

func (t *trial) setLabel(s *scene, name string) *order {
	label := fmt.Sprint("text", locked(t, t.tick))
	return &order{line: "volume set " + name + " label=" + label, begin: sets(s.v.label, label), mustWork: true}
}

// member returns a member of the scene's volume, or with is false another server, or nil.
func (t *trial) member(s *scene, is bool) *machine {
	r := t.lastRoster(s.v)
	if len(t.awake()) == 0 { // the command will reach nobody
		return t.holders()[s.rng.IntN(t.servers)]
	}
	if r == nil {
		return nil
	}
	list := slices.DeleteFunc(slices.Clone(t.holders()), func(m *machine) bool {
		_, member := r.Member(m.id)
		return member != is || m == t.lost
	})
	if len(list) == 0 {
		return nil
	}
	return list[s.rng.IntN(len(list))]
}

// lastRoster returns the roster of the volume's master, or else that of any server that answers, or nil.
func (t *trial) lastRoster(v *ledger) *roster.Roster {
	if r := t.roster(v); r != nil {
		return r
	}
	for _, m := range t.awake() {
		if own := m.process().srv.VolumeByID(v.volumeID()); own != nil {
			return new(own.State().Roster)
		}
	}
	return nil
}

func (t *trial) promote(s *scene, name string) *order {
	if m := t.member(s, true); m != nil {
		s.v.promoted = true
		return &order{line: "volume promote " + name + " --server " + m.name}
	}
	return nil
}

func (t *trial) exclude(s *scene, name string) *order {
	if m := t.member(s, true); m != nil {
		t.release(name)
		return &order{line: "volume member exclude " + name + " " + m.name}
	}
	return nil
}

// counts is the begin of a command that may change a bound on the number of members.
func counts(bound *int, by int) func() func(outcome, answer) {
	return func() func(outcome, answer) {
		return func(o outcome, _ answer) {
			if o != refused {
				*bound += by
			}
		}
	}
}

func (t *trial) addMember(s *scene, name string) *order {
	m := t.member(s, false)
	if m == nil || t.lost != nil && locked(t, func() bool { return s.v.size == nil || s.v.most+1 >= t.servers }) { // the lost server needs a spare
		return nil
	}
	t.release(name)
	return &order{line: "volume member add " + name + " " + m.name + map[string]string{"witness": " --witness", "async": " --async"}[s.with],
		begin: counts(&s.v.most, 1), mayBeWrong: s.with == "witness"}
}

func (t *trial) removeMember(s *scene, name string) *order {
	m := t.member(s, true)
	if s.with == "victim" {
		m = t.victim
	}
	if m == nil || locked(t, s.v.isHarmed) { // it may have the only good copy of a block, which nobody knows
		return nil
	}
	t.release(name)
	return &order{line: "volume member remove " + name + " " + m.name, begin: counts(&s.v.fewest, -1)}
}

// takes returns a command that takes a snapshot of these volumes, which have the given names.
func (t *trial) takes(volumes []*ledger, names []string, state string) *order {
	name := fmt.Sprint("s", locked(t, t.tick))
	o := &order{line: "snapshot create " + strings.Join(names, "@"+name+" ") + "@" + name, mustWork: true, hurried: true}
	if state == held {
		o.line += " --hold"
	}
	var group []*takenSnapshot
	doubted := false
	o.begin = func() func(outcome, answer) {
		var ends []func(outcome)
		for _, v := range volumes {
			if v.snapshots[name] == nil {
				v.snapshots[name] = &takenSnapshot{name: name, state: known(absent), capture: v.capture()}
				group = append(group, v.snapshots[name])
				if state == held && o.team == nil {
					v.snapshots[name].adminHeldIn = v
				}
			}
			v.snapshots[name].expires = strings.Contains(o.line, "--expire")
			ends = append(ends, v.snapshots[name].state.change(state))
		}
		return func(result outcome, _ answer) {
			doubted = doubted || result == unknown
			for _, end := range ends {
				end(result)
			}
		}
	}
	o.finally = func() {
		for _, s := range group {
			s.ended = !doubted
			if len(group) > 1 {
				s.group = group
			}
		}
	}
	return o
}

func (t *trial) takeSnapshot(s *scene, name string) *order {
	if locked(t, s.v.isDoomed) {
		return nil
	}
	o := t.takes([]*ledger{s.v}, []string{name}, map[bool]string{true: present, false: held}[s.with == "plain"])
	if s.with == "expiring" { // only its hold keeps it
		o.line += " --expire 5s"
	}
	return o
}

func (t *trial) takeGroup(*scene) *order {
	var volumes []*ledger
	var names []string
	t.with(func() {
		for _, v := range t.ledgers {
			if name := t.nameOf(v); name != "" && v.state.is(present) && !v.isDoomed() && len(names) < 3 {
				volumes, names = append(volumes, v), append(names, name)
			}
		}
	})
	if len(names) < 2 {
		return nil
	}
	return t.takes(volumes, names, present)
}

func changeSnapshot(verb, state string) func(*trial, *scene, string, *takenSnapshot) *order {
	return func(t *trial, s *scene, at string, of *takenSnapshot) *order {
		if state == present && of.expires {
			return nil // it would go at a time that the ledger does not know
		}
		return &order{line: "snapshot " + verb + " " + at, begin: func() func(outcome, answer) {
			wasHeld := of.state.is(held)
			if state == present && t.teamOf(s) == nil {
				of.adminHeldIn = nil
			}
			check := t.watchAdminHolds(s, of)
			end, version := of.state.change(state), of.state.version
			return func(o outcome, _ answer) {
				if state != held {
					check(o)
				}
				if o == done && state == absent && wasHeld && version == of.state.version {
					t.errorf("the held snapshot %s was removed", at)
				}
				end(o)
			}
		}}
	}
}

func (t *trial) rollBack(s *scene, at string, to *takenSnapshot) *order {
	return t.goBack(s.v, at, to.capture)
}

// goBack detaches the client of v for a rollback. Its next read decides an unknown outcome for good.
func (t *trial) goBack(v *ledger, at string, to *capture) *order {
	if locked(t, func() bool { return v.user.parks > 0 }) { // two rollbacks may end in either order
		return nil
	}
	resume, ok := t.park(v)
	if !ok {
		return nil
	}
	return &order{line: "snapshot rollback " + at + " --yes", finally: resume, begin: func() func(outcome, answer) {
		before, after := slices.Clone(v.contents), borrow(to.contents, t.tick())
		v.mayBecome(after...)
		return func(o outcome, _ answer) {
			switch o {
			case done:
				v.contents = after
			case refused:
				v.contents = before
			case unknown:
				v.mayGoBack = true
			}
		}
	}}
}

func (t *trial) cloneSnapshot(s *scene, at string, of *takenSnapshot) *order {
	name := locked(t, func() string { return t.newName(s) })
	o := &order{line: "volume clone " + at + " " + name, begin: t.bears(name, func() *capture { return of.capture }, habit(s.n)%habits)}
	if s.with == "far" {
		o.line += " --copies 2"
	}
	return o
}

// awaitBackup promises that a restore brings back nothing older than the present.
func (t *trial) awaitBackup(s *scene, name string) *order {
	return &order{line: "backup wait " + name, mustWork: true, begin: func() func(outcome, answer) {
		since := s.v.capture()
		return func(o outcome, _ answer) {
			since.ended = o != done
			if o == done {
				s.v.archived = since
			}
		}
	}}
}

func (t *trial) drill(s *scene, name string) *order {
	if locked(t, func() bool { return s.v.archived == nil }) {
		return nil
	}
	return &order{line: "backup drill " + name, mustWork: true}
}

func (t *trial) restoreBackup(s *scene, _ string) *order {
	if o := t.restoreAll(s); o != nil {
		return o
	}
	name, from := locked(t, func() string { return t.newName(s) }), locked(t, func() *capture { return s.v.archived })
	exists := func() bool {
		return len(t.claimants(name)) > 0 || slices.ContainsFunc(t.births, func(b *birth) bool { return b.name == name && b.certain })
	}
	if from == nil || locked(t, exists) { // a volume of that name that no client has written would be filled
		return nil
	}
	begin := t.bears(name, func() *capture { return from }, habit(s.n)%habits)
	return &order{line: "backup restore " + name + " --source " + s.v.uuid, begin: func() func(outcome, answer) {
		end := begin()
		b := t.births[len(t.births)-1]
		return func(o outcome, a answer) {
			if exEmptyRestore.when(o == unknown) {
				b.from = &capture{append(slices.Clone(from.contents), newContent(make([]uint64, t.sectors()), 0)), true}
			}
			end(o, a)
		}
	}}
}

// isScratch reports whether a volume is the unfinished work of a command.
func isScratch(name string) bool { return strings.HasSuffix(name, client.PartialSuffix) }
