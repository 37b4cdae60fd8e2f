package bubble

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/storage"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// The fault after which volumes have only their drives, and the command `volume recover`. A recovered volume must have
// exactly the content of the lost one. If its logs lay on drives, that holds after a power cut too, and for its snapshots.

func recoverable(s *setup) bool { return hasDrives(s) && crowded(s) }

func init() {
	kinds["orphan"] = kind{fault: (*trial).orphanVolumes, variants: []string{"server", "server", "cluster"}, needs: recoverable}
	kinds["recover"] = kind{command: (*trial).recoverVolume, variants: []string{"name", "name", "all"}, needs: recoverable}
}

// orphan is a volume whose members have all lost their data directories. The trial's mutex guards it.
type orphan struct {
	*birth
	former    *ledger
	successor string // the uuid of the recovered volume; "" until a reply or the status has named it
	whole     bool   // the logs of all its copies lay on drives
	touched   bool   // a recovery has ended otherwise than with a refusal
}

// orphanVolumes gives the only server of a volume a new system disk, or all servers of the cluster.
func (t *trial) orphanVolumes(s *scene) func() {
	t.awaitOrders()
	if s.v == nil || t.wiped || t.sharing != nil || t.retiring != nil || locked(t, func() bool { return len(t.active) > 0 }) {
		return nil
	}
	servers, lost := t.orphansOf(s)
	for _, v := range lost {
		resume, ok := t.park(v)
		if !ok {
			return nil
		}
		defer t.with(resume)
	}
	time.Sleep(peerTimeout) // the images and their descriptions get the last changes
	spared := slices.DeleteFunc(t.living(), func(v *ledger) bool { return slices.Contains(lost, v) })
	if now, still := t.orphansOf(s); len(lost) == 0 || !slices.Equal(now, servers) || !slices.Equal(still, lost) || !t.mayHarm(servers[0], spared) {
		return nil
	}
	s.m, t.wiped, t.everWiped = servers[0], true, true
	keep := s.kept()
	for _, v := range lost {
		whole := !slices.ContainsFunc(servers, func(m *machine) bool { return slices.Contains(t.drivesOf(m, v), disks.Data) })
		if exOrphanWithoutLog.when(!whole) {
			keep = 100
		}
		t.noteOrphan(v, whole)
	}
	t.with(t.giveUpRemoved)
	var frees []func()
	for _, m := range servers { // all at once, so that none sees another go
		frees = append(frees, t.own(m, len(t.machines)))
		m.process().die(keep, false)
	}
	for _, m := range servers {
		m.crash(100)
		m.forgets(vfs.NewCrashableMem())
		t.forgetDrains(m)
	}
	return func() {
		for i, m := range servers {
			t.revive(m)
			frees[i]()
		}
	}
}

// orphansOf returns the servers that the fault strikes, and the volumes that have no other member. It strikes the whole
// cluster only if the directory holds nothing but the living volumes, because no image brings the rest back.
func (t *trial) orphansOf(s *scene) (servers []*machine, lost []*ledger) {
	if s.with == "cluster" && t.quiet && t.doors == 0 && t.lost == nil && !t.certs && t.bucket == nil && t.projects == nil &&
		!slices.ContainsFunc(t.awake(), hasOutdatedImage) {
		return t.holders(), t.living()
	}
	home := func(v *ledger) *machine {
		if r := t.roster(v); r != nil && len(r.MemberIDs()) == 1 && !locked(t, v.isHarmed) {
			return t.machineOf(r.Master())
		}
		return nil
	}
	for _, first := range slices.Concat([]*ledger{s.v}, t.living()) {
		if m := home(first); m != nil {
			return []*machine{m}, slices.DeleteFunc(t.living(), func(v *ledger) bool { return home(v) != m })
		}
	}
	return nil, nil
}

// hasOutdatedImage reports whether m has a found image of a volume whose end only the directory knows.
func hasOutdatedImage(m *machine) bool {
	return slices.ContainsFunc(m.process().srv.Storage().Found(), func(f storage.Found) bool {
		return !f.Description.Removed && (f.Fate != client.FateLiving || !f.Description.RecoveredAs.IsZero())
	})
}

func (t *trial) noteOrphan(v *ledger, whole bool) {
	t.release(v.name.now[0])
	t.guard.Lock()
	defer t.guard.Unlock()
	b := &birth{name: v.name.now[0], from: &capture{v.contents, true}, habit: v.user.habit, certain: true}
	v.state.change(absent)(done)
	v.archived = nil
	t.births, t.orphans = append(t.births, b), append(t.orphans, &orphan{birth: b, former: v, whole: whole})
}

// unrecovered returns the orphans that have no known successor. The caller holds the mutex.
func (t *trial) unrecovered() []*orphan {
	return slices.DeleteFunc(slices.Clone(t.orphans), func(o *orphan) bool { return o.successor != "" })
}

// noteSuccessor opens the ledger of a recovered volume, which must have the size, the label and the number of members of
// the lost one. The caller holds the mutex.
func (t *trial) noteSuccessor(o *orphan, uuid string) {
	if o.successor != "" {
		t.errorf("%s was recovered twice, as %s and as %s", o.name, o.successor, uuid)
		return
	}
	o.successor, o.touched = uuid, true
	t.births = slices.DeleteFunc(t.births, func(b *birth) bool { return b == o.birth })
	v := t.adopt(uuid, o.birth)
	v.size, v.label, v.fewest, v.most = o.former.size, o.former.label, o.former.fewest, o.former.most
	if o.whole {
		v.snapshots = maps.Clone(o.former.snapshots)
	}
}

// recoverVolume recovers orphans. Without any, it tries a volume that has lost nothing, which must stay as it is.
func (t *trial) recoverVolume(s *scene) *order {
	t.guard.Lock()
	defer t.guard.Unlock()
	switch list, name := t.unrecovered(), t.nameOf(s.v); {
	case len(list) > 0 && s.with == "all":
		return t.recovers("--all", list...)
	case len(list) > 0:
		return t.recovers(list[0].name, list[0])
	case name == "" || !s.v.state.is(present):
		return nil
	default:
		guard := &birth{name: name} // keeps other commands from freeing the name, which would let an old image have it
		t.births = append(t.births, guard)
		o := t.recovers(name)
		o.finally = func() { t.births = slices.DeleteFunc(t.births, func(b *birth) bool { return b == guard }) }
		return o
	}
}

// recovers returns a command that may recover these orphans, and no other volume.
func (t *trial) recovers(argument string, list ...*orphan) *order {
	end := func(result outcome, a answer) {
		reports := make([]client.RecoverReport, 1)
		if argument == "--all" {
			_ = a.decode(&reports) // a failed command may print no report
		} else {
			_ = a.decode(&reports[0])
		}
		for _, r := range reports {
			if i := slices.IndexFunc(list, func(o *orphan) bool { return o.name == r.Volume }); i >= 0 {
				t.noteSuccessor(list[i], r.UUID)
			} else if r.UUID != "" {
				t.errorf("%s was replaced by an image, although it had a copy with its journal: %+v", r.Volume, r)
			}
		}
		for _, o := range list {
			o.touched = o.touched || result == unknown
		}
	}
	return &order{line: "volume recover " + argument, begin: func() func(outcome, answer) { return end }}
}

// recoverOrphans begins a calm. Refused recoveries must have changed nothing, and all others can be repeated.
func (t *trial) recoverOrphans() {
	for _, o := range locked(t, t.unrecovered) {
		t.insist(func(status *client.ClusterStatus) string {
			if listed := status.ClusterVolume(o.name); !o.touched && (listed == nil || listed.UUID != o.former.uuid) {
				return fmt.Sprintf("the exit statuses were not true: %s is gone, although every recovery was refused", o.former.id())
			}
			return ""
		})
	}
	if len(t.orphans) > 0 {
		t.insist(t.repeatRecoveries)
	}
	t.with(func() { t.orphans = nil })
}

// doubtOfImage matches the refusals of an image that may lack something.
var doubtOfImage = regexp.MustCompile(`the snapshots could not be verified|the image has no log|to use that image nevertheless`)

// repeatRecoveries types the command for each orphan that is not back, and returns the last failure.
func (t *trial) repeatRecoveries(status *client.ClusterStatus) (open string) {
	for _, o := range locked(t, t.unrecovered) {
		if listed := status.ClusterVolume(o.name); listed != nil && listed.UUID != o.former.uuid && listed.State == client.StateHealthy {
			t.with(func() { t.noteSuccessor(o, listed.UUID) })
			continue
		}
		t.checkAllKnows(o, status)
		command := t.recovers(o.name, o)
		a, result := t.typeLine(t.desk(), command.line, patienceMax)
		if strings.Contains(a.stderr, "several volumes were called") {
			command.line += " --from " + o.newestImage(status)
			a, result = t.typeLine(t.desk(), command.line, patienceMax)
		}
		if doubtOfImage.MatchString(a.stderr) { // the ledger still checks the content and the snapshots
			a, result = t.typeLine(t.desk(), command.line+" --accept-loss", patienceMax)
		}
		t.with(func() { command.begin()(result, a) })
		if result != done {
			t.liftQuota(a)
			open = o.name + " cannot be recovered: " + a.stderr
		}
	}
	return open
}

// newestImage returns the path that an operator would choose from `disk list`.
func (o *orphan) newestImage(status *client.ClusterStatus) string {
	var newest client.FoundImage
	for _, s := range status.Servers {
		for _, f := range s.Found() {
			if f.UUID == o.former.uuid && f.Standing == client.StandingInSync && f.Since.After(newest.Since) {
				newest = f
			}
		}
	}
	return newest.Path
}

// checkAllKnows fails if `volume recover --all` succeeds without an orphan of which only the image is listed.
func (t *trial) checkAllKnows(o *orphan, status *client.ClusterStatus) {
	onlyImage := func(status *client.ClusterStatus) bool {
		return status.ClusterVolume(o.name) == nil && slices.ContainsFunc(status.Servers, func(s client.ServerStatus) bool {
			return slices.ContainsFunc(s.Found(), func(f client.FoundImage) bool { return f.UUID == o.former.uuid && f.Fate == client.FateGivenUp })
		})
	}
	if !onlyImage(status) {
		return
	}
	_, result := t.typeLine(t.desk(), "volume recover --all --dry-run", patienceMax)
	if after, _ := t.poll(); result == done && onlyImage(after) {
		t.errorf("`volume recover --all` succeeds, and leaves %s out", o.name)
	}
}

// lostJournals leaves volumes with only their images, and disturbs their recovery.
func lostJournals(d *dealer) {
	if !d.suits("orphan") {
		oneCommand(d)
		return
	}
	d.volume = -1
	d.add(action{do: "calm"})
	d.add(action{do: "remove"}) // or all names may be taken
	d.add(action{do: "create", with: "1"})
	oneCommand(d)
	d.add(action{do: "calm"})
	d.add(action{do: "orphan", lasts: time.Second})
	d.add(action{do: "wait", after: time.Second + d.about(3*time.Second)})
	for range 1 + d.IntN(2) {
		d.add(action{do: "recover", how: d.oneOf(beside, beside, d.oneOf(manners...))})
		switch after := d.upTo(16 * d.delay); d.IntN(4) {
		case 0:
			d.add(action{do: "recover", after: after / 4})
		case 1:
			d.add(action{do: d.command(), after: after})
		default:
			d.add(action{do: d.oneOf("crash", "crash-in", "isolate", "reset", d.fault()), after: after, at: d.oneOf("victim", "victim", "typist", ""), lasts: d.about(4 * time.Second)})
		}
		d.add(action{do: "wait", after: d.about(3 * time.Second)})
	}
	d.add(action{do: "calm"})
	d.add(action{do: "remove"}) // a volume with one copy keeps other faults away from its server
}
