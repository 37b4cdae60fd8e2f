package standby_test

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
)

var (
	firstSeed = flag.Uint64("sites-seed", 1, "the first seed of TestSites and TestSitesByName")
	seedCount = flag.Int("sites-seeds", 2, "the number of seeds; TestSitesByName plays twice as many")
	length    = flag.Duration("sites-length", 0, "it plays further seeds for this long")
	logs      = flag.Bool("sites-logs", false, "the servers log")
)

// TestSites moves a volume back and forth between two clusters, while servers crash and the store misbehaves. Each
// activation must give a state that the source had, at the number that it reports. At the end, restores to earlier times
// are judged by the ledger.
func TestSites(t *testing.T) {
	playSeeds(t, *seedCount, func(t *testing.T, seed uint64, seen map[string]int) {
		inWorld(t, seed, 3, func(w *world) {
			p := &play{world: w, from: w.a, to: w.b, size: 9 << 20, seen: seen, taken: map[string]stamps{}, ledger: newLedger()}
			p.run()
		})
	})
}

// playSeeds plays count seeds, and more for as long as the flags say. seen counts what has happened.
func playSeeds(t *testing.T, count int, play func(t *testing.T, seed uint64, seen map[string]int)) {
	seen := map[string]int{}
	for i, began := 0, time.Now(); (i < count || time.Since(began) < *length) && !t.Failed(); i++ {
		seed := *firstSeed + uint64(i)
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { play(t, seed, seen) })
	}
	t.Logf("played: %v", seen)
}

const disk = "db"

// play is one seed.
type play struct {
	*world
	from, to     *site // the source's, and the standby's
	size         int64
	stamp        uint16
	states       []state           // that the present source has had
	taken        map[string]stamps // the content of every snapshot
	kept         []string          // the source's snapshots
	had          uint64            // the highest number that the standby has shown
	lossy        bool              // the store has lost objects during this leg
	lostManifest bool              // it has lost a manifest, in this leg or before
	ledger       *ledger
	mishap       func()   // strikes now and then, unless it is nil
	rotted       int64    // counts the blocks that have rotted unnoticed, and that a base may have read
	spoiled      []string // the snapshots that a changed image may have cost
	seen         map[string]int
}

// state is a content that the source got with a record in (after, through].
type state struct {
	content        stamps
	after, through uint64
}

func (p *play) now() stamps { return p.states[len(p.states)-1].content }

func (p *play) number() uint64 { return uint64(p.from.volume(disk).State().Committed) }

// change runs do, which gives the source that content.
func (p *play) change(content stamps, do func()) {
	after := p.number()
	do()
	p.states = append(p.states, state{content, after, p.number()})
	p.ledger.see(disk, content)
}

func (p *play) note(what string) {
	p.t.Helper()
	p.seen[what]++
	p.logf("%s", what)
}

func (p *play) run() {
	p.from.create(disk, p.size)
	p.from.must(p.from.api().SetUnchecked(p.t.Context(), disk, client.SetRequest{KeepBytes: 1 << 16})) // so that an outage makes a gap
	p.states = []state{{}}
	p.write()
	p.takeSnapshot()
	p.write()
	time.Sleep(time.Duration(p.rand.IntN(30)) * time.Second)
	p.to.follow(client.FollowRequest{})
	for leg := range int64(3) {
		p.logf("a change of the project gives %v", p.changeProject(1+leg))
		p.to.drag.Store(true)
		for range 5 + p.rand.IntN(20) {
			p.act()
			if p.mishap != nil && p.rand.IntN(8) == 0 {
				p.mishap()
			}
			time.Sleep(time.Duration(p.rand.Int64N(int64(12 * time.Second))))
			p.watch()
			p.ledger.sight()
		}
		last := p.switchOver()
		p.to.drag.Store(false)
		p.from, p.to, p.had, p.lossy = p.to, p.from, 0, false
		p.states = []state{{content: p.from.content(disk, "")}}
		p.ledger.replace(disk, p.now())
		p.kept = slices.DeleteFunc(slices.Sorted(maps.Keys(p.from.snapshots(disk))), func(name string) bool { _, ours := p.taken[name]; return !ours || slices.Contains(p.spoiled, name) })
		p.write()
		p.wayBack(last)
	}
	p.calm()
	p.checkSnapshots(true)
	p.rest()
	p.watchProofs()
	// The store has lost objects, so any earlier state of the name may be the last one left. A later one is never right.
	p.ledger.lose(0)
	for range 3 {
		then := &p.ledger.sightings[p.rand.IntN(len(p.ledger.sightings))]
		if ![]*site{p.from, p.to}[p.rand.IntN(2)].audit(p.ledger, then, disk) {
			p.seen["a restore to a time"]++
		}
	}
	p.checkSettings()
}

// rest lets the volume be idle. The heartbeats alone must then keep the standby quiet, and wake it for the next write.
func (p *play) rest() {
	time.Sleep(archivetest.DelayMax + 2*time.Minute)
	if st := p.to.status(disk).Standby; st.Late || st.LagSeconds > 0 || st.SilentSeconds > 90 {
		p.t.Fatalf("the standby of an idle source: %+v", st)
	}
	began := time.Now()
	p.write()
	p.to.awaitFollowed(p.from, disk)
	if took := time.Since(began); took > time.Minute && !p.lossy {
		p.t.Fatalf("a write after a rest took %v to the standby", took)
	}
}

func (p *play) act() {
	either := []*site{p.from, p.to}[p.rand.IntN(2)]
	switch n := p.rand.IntN(100); {
	case n < 35:
		p.write()
	case n < 43:
		p.takeSnapshot()
	case n < 46:
		p.removeSnapshot()
	case n < 49:
		p.rollBack()
	case n < 52:
		p.grow()
	case n < 64:
		p.crash(either, p.rand.IntN(3))
	case n < 72:
		p.write()
		if master := p.ambush(); master >= 0 {
			p.note("a crash in a stretch")
			p.crash(p.to, master)
		}
	case n < 82:
		f := archivetest.Faults{Slow: time.Duration(p.rand.IntN(1500)) * time.Millisecond, ListLag: time.Duration(p.rand.IntN(3)) * 10 * time.Second,
			Refuse: p.rand.IntN(15), NoReply: p.rand.IntN(10), Hang: p.rand.IntN(2), Repeat: p.rand.IntN(5)}
		p.logf("the store treats %s so: %+v", either.name, f)
		either.faults(f)
	case n < 88:
		either.faults(archivetest.Faults{})
	case n < 94:
		p.gap()
	default:
		p.lose()
	}
}

func (p *play) write() {
	for range 1 + p.rand.IntN(12) {
		p.stamp++
		slot, stamp := p.rand.IntN(int(p.size/slotApart)), p.stamp
		if p.rand.IntN(8) == 0 {
			stamp = 0
		}
		p.change(p.now().with(slot, stamp), func() { p.from.put(disk, stamp, slot) })
	}
	p.logf("%s has %v at %d", p.from.name, p.now(), p.number())
}

// consistent starts all servers of the source, for a command that is not under test.
func (p *play) consistent() *client.Client {
	p.from.startAll()
	p.await("a healthy source", func() bool { return p.from.status(disk).State == client.StateHealthy })
	return p.from.operator()
}

func (p *play) takeSnapshot() {
	name := fmt.Sprint("s", len(p.taken))
	p.from.must(p.consistent().Snapshot(p.t.Context(), disk, client.SnapshotRequest{Name: name}))
	p.taken[name], p.kept = p.now(), append(p.kept, name)
	p.logf("snapshot %s at %d", name, p.number())
}

func (p *play) removeSnapshot() {
	if len(p.kept) > 0 {
		p.logf("snapshot %s is removed", p.kept[0])
		p.from.must(p.consistent().Snapshot(p.t.Context(), disk, client.SnapshotRequest{Name: p.kept[0], Remove: true}))
		p.kept = p.kept[1:]
	}
}

func (p *play) rollBack() {
	if len(p.kept) == 0 {
		return
	}
	name := p.kept[p.rand.IntN(len(p.kept))]
	p.note("a rollback of the source")
	content, slots := p.taken[name], int(p.from.snapshots(disk)[name].SizeBytes/slotApart)
	if now := p.now(); len(now) > 2*slots { // space that was added since keeps its content
		content += stamps(make([]byte, 2*slots-len(content))) + now[2*slots:]
	}
	p.change(content, func() {
		p.from.must(p.consistent().Rollback(p.t.Context(), disk, client.RollbackRequest{To: name, IgnoreSpace: true, Disconnect: true}))
	})
}

func (p *play) grow() {
	p.size += 3 * slotApart
	p.logf("the source grows to %d", p.size)
	p.from.must(p.consistent().Resize(p.t.Context(), disk, client.ResizeRequest{SizeBytes: p.size}))
}

// crash kills a server, after it has started the others.
func (p *play) crash(s *site, i int) {
	if slices.Contains(s.Servers, nil) {
		p.logf("all of %s run again", s.name)
		s.startAll()
		if s.leader(disk) == nil || s.status(disk).State != client.StateHealthy { // or no copy in sync might be left
			return
		}
	}
	p.logf("%s/%c crashes", s.name, 'a'+i)
	s.Kill(i)
}

// gap lets the source write while it cannot reach the store, and loses those records.
func (p *play) gap() {
	p.logf("a gap")
	p.from.faults(storeGone)
	p.write()
	p.from.faults(archivetest.Faults{})
	p.to.faults(storeGone)
	before := p.parts()
	time.Sleep(30 * time.Second)
	p.write()
	p.bucket.Lose("/records/", func(names []string) []string {
		return slices.DeleteFunc(names, func(name string) bool { return slices.Contains(before, name) })
	})
	p.to.faults(archivetest.Faults{Slow: 2 * time.Second})
	p.lossy = true
}

func (p *play) parts() (all []string) {
	p.bucket.Lose("/records/", func(names []string) []string { all = names; return nil })
	return all
}

func (p *play) lose() {
	dir := []string{"/records/", "/records/", "/chunks/", "/bases/", "heads/", "heartbeats/"}[p.rand.IntN(6)]
	p.bucket.Lose(dir, func(names []string) []string {
		lost := names[p.rand.IntN(len(names)):]
		lost = lost[:1+p.rand.IntN(min(len(lost), 3))]
		p.logf("the store loses %v", lost)
		return lost
	})
	p.lossy = true
	p.lostManifest = p.lostManifest || dir == "heads/"
}

// ambush waits for a stretch that has written something, and returns the index of the standby's master, or -1.
func (p *play) ambush() int {
	limit := 20 * time.Second
	if p.lossy {
		limit = 3 * time.Minute // for the base after a gap
	}
	for end := time.Now().Add(limit); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if v := p.to.leader(disk); v != nil && v.Standby().DirtyInterval != nil && v.State().Committed > v.Standby().Seq {
			return int(v.State().Epoch.Server[0] - 'a')
		}
	}
	return -1
}

// watch checks what must hold of the standby at any time.
func (p *play) watch() {
	p.watchProofs()
	v := p.to.leader(disk)
	if v == nil {
		return
	}
	if p.to.takesWriters(disk) {
		p.t.Fatal("the standby takes a writer")
	}
	if s := v.Standby(); s.Has.Volume == p.from.volume(disk).UUID() && s.Seq <= v.State().Committed {
		if uint64(s.Has.Seq) < p.had {
			p.t.Fatalf("the standby went back from number %d to %d", p.had, s.Has.Seq)
		}
		p.had = uint64(s.Has.Seq)
	}
}

// calm ends all faults.
func (p *play) calm() {
	for _, s := range []*site{p.from, p.to} {
		s.faults(archivetest.Faults{})
		s.startAll()
	}
}

// switchOver activates the standby, and returns the last content of the source.
func (p *play) switchOver() (last stamps) {
	planned := p.rand.IntN(4) == 0
	if planned {
		p.note("a planned switch")
		p.calm()
		p.write()
		p.from.awaitArchived(disk)
		if p.lossy { // the source learns of a loss only by its audit
			p.to.awaitFollowed(p.from, disk)
		}
	} else {
		p.disaster()
	}
	a := p.activation()
	got := p.to.content(disk, "")
	p.logf("%s is active with %v: %+v", p.to.name, got, a)
	switch {
	case planned && (got != p.now() || a.Incomplete != ""):
		p.t.Fatalf("the planned switch gave %v, want %v", got, p.now())
	case a.Number < p.had:
		p.t.Fatalf("the activation gave number %d, and the standby had %d", a.Number, p.had)
	case !p.hadAt(got, a.Number):
		p.t.Fatalf("the source did not have %v at number %d; it had %v", got, a.Number, p.states)
	case !p.to.takesWriters(disk):
		p.t.Fatal("the activated volume takes no writer")
	}
	if _, left := p.to.snapshots(disk)[writers.ConsistentSnapshot]; left {
		p.t.Fatal("the activation has left its snapshot")
	}
	p.checkSnapshots(false)
	p.size = p.to.volume(disk).State().Size
	return p.now()
}

// disaster strikes at a random instant, often in a stretch.
func (p *play) disaster() {
	if p.rand.IntN(3) == 0 {
		p.gap()
	}
	if p.rand.IntN(3) == 0 {
		p.grow()
	}
	p.write()
	master := -1
	if p.rand.IntN(4) > 0 {
		master = p.ambush()
	}
	if p.rand.IntN(4) > 0 {
		p.note("the store is gone")
		p.to.faults([]archivetest.Faults{storeGone, {Hang: 100}}[p.rand.IntN(2)])
	}
	if master >= 0 && !slices.Contains(p.to.Servers, nil) {
		p.crash(p.to, master)
	}
	if p.rand.IntN(2) == 0 {
		p.note("the first site is gone")
		p.from.killAll()
	}
}

// activation repeats the command until the volume is active. Only a standby without a first copy may need the store.
// If the store has lost the manifest, the first refusal may be for that reason.
func (p *play) activation() (a client.Activation) {
	q := client.ActivateRequest{All: true}
	p.await("an activation", func() bool {
		var before *writers.Standby
		if v := p.to.leader(disk); v == nil && len(p.from.running()) > 0 && p.had == 0 { // it may have no standby yet
			p.calm()
			return false
		} else if v != nil {
			before = v.Standby()
		}
		r, err := p.to.operator().Activate(p.t.Context(), q)
		if err == nil && p.lostManifest && !q.AcceptLoss && strings.Contains(r.Volumes[0].Failure, "had to be rebuilt") {
			q.AcceptLoss = true
			return false
		}
		if err == nil && r.Volumes[0].Failure == "" {
			if a = r.Volumes[0]; before != nil && before.DirtyInterval != nil && a.Number == uint64(before.Has.Seq) {
				p.note(map[bool]string{true: "an activation in a copy", false: "an activation in a replay"}[before.DirtyInterval.From == writers.Moment{}])
			}
			return true
		}
		p.logf("the activation fails: %+v, %v", r, err)
		if p.had > 0 && before != nil {
			p.t.Fatal("a standby with a whole state and a master cannot be activated")
		} else if p.had == 0 {
			p.calm()
		}
		return false
	})
	return a
}

// hadAt reports whether the source had a content after the record with that number.
func (p *play) hadAt(content stamps, number uint64) bool {
	for i, s := range p.states {
		if s.content == content && (i == 0 || number > s.after) && (i == len(p.states)-1 || number < p.states[i+1].through) {
			return true
		}
	}
	return false
}

// checkSnapshots compares the standby's snapshots with the source's. With all set it must have each of them.
func (p *play) checkSnapshots(all bool) {
	if all {
		p.to.awaitFollowed(p.from, disk)
		p.await(fmt.Sprint("the snapshots ", p.kept), func() bool {
			have := p.to.snapshots(disk)
			return !slices.ContainsFunc(p.kept, func(name string) bool { return have[name].Name == "" })
		})
	}
	for name := range p.to.snapshots(disk) {
		if want, ours := p.taken[name]; ours {
			p.to.want(disk, name, want)
		}
	}
}

// wayBack makes the former source a standby. It had the content last.
func (p *play) wayBack(last stamps) {
	p.calm()
	p.to.awaitState(disk, client.StandbySuperseded)
	if p.to.takesWriters(disk) {
		p.t.Fatal("the superseded volume takes a new writer")
	}
	var r client.FollowReport
	tries := 0
	p.await("the way back", func() bool {
		var err error
		tries++
		r, err = p.to.operator().Follow(p.t.Context(), client.FollowRequest{URL: "memory"})
		return err == nil && len(r.Volumes) == 1 && r.Volumes[0].Failure == ""
	})
	kept := r.Volumes[0].Snapshot
	if tries > 1 && r.Volumes[0].Action == client.FollowKeeps { // an earlier try has converted it, and its answer was lost
		for name := range p.to.snapshots(disk) {
			if _, known := p.taken[name]; !known && strings.HasPrefix(name, "before-standby-") {
				kept = name
			}
		}
	}
	if kept == "" {
		p.t.Fatalf("no snapshot keeps the former content after %d tries: %+v", tries, r)
	}
	p.to.want(disk, kept, last)
	p.taken[kept] = last
	p.to.must(p.to.operator().Snapshot(p.t.Context(), disk, client.SnapshotRequest{Name: kept, Existing: true}))
}
