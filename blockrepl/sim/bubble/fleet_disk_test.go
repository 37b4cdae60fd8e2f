package bubble

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
)

// Fleets whose servers have several disks.

// diskOf returns the disk of a volume's copy on m, or "".
func (m *machine) diskOf(volume string) (disk string) {
	p := m.process()
	p.use(func(context.Context) {
		if v := p.srv.Volume(volume); v != nil && v.State().HasCopy {
			disk = p.srv.Disks().Of(v.Local().Image)
		}
	})
	return disk
}

// on returns the volumes that have a copy on one of m's disks.
func (f *fleet) on(m *machine, disks ...string) (names []string) {
	for _, v := range f.all() {
		if slices.Contains(disks, m.diskOf(v.name)) {
			names = append(names, v.name)
		}
	}
	return names
}

func (f *fleet) drainDisk(m *machine, disk string, on bool) {
	f.must("/v1/drain-disk", client.DiskDrainRequest{Server: m.name, Disk: disk, Undo: !on})
}

// awaitMoves follows moves at the first server, as a command does, until done accepts them.
func (f *fleet) awaitMoves(from string, done func([]client.CopyMove) bool) (r client.MoveReport) {
	f.until(peerTimeout/2, func() string {
		p, err := f.machines[0].process(), errOff
		p.use(func(ctx context.Context) {
			r, err = relay.Get[client.MoveReport](ctx, p.srv.Relay, p.m.id, "/v1/moves?from="+from)
		})
		if err != nil || len(r.Silent) > 0 || !done(r.Moves) {
			return fmt.Sprintf("moves from %q: %+v, %v", from, r, err)
		}
		return ""
	})
	return r
}

func noMoves(moves []client.CopyMove) bool { return len(moves) == 0 }

// wantNoLeftovers waits until the images on each machine's drives are exactly those that its links name, and
// rightly described, and the logs there are those that its anchors name.
func (f *fleet) wantNoLeftovers() {
	f.until(peerTimeout, func() string {
		for _, m := range f.machines {
			p := m.process()
			if p == nil || m.drives == nil {
				continue
			}
			if objection := f.misdescribed(p) + strayLog(p); objection != "" {
				return objection
			}
			var linked, stored []string
			names, _ := p.disk.mem.List(dataDir + "/images")
			for _, name := range names {
				if target, err := m.drives.Host(smallFiles{p.disk}).Readlink(dataDir + "/images/" + name); err == nil && name != ".switch" {
					if linked = append(linked, target); strings.HasPrefix(name, ".") || strings.HasSuffix(name, ".spare") {
						return fmt.Sprintf("%s keeps the link %s", m.name, name)
					}
				}
			}
			for _, disk := range m.drives.all() {
				for file := range maps.Keys(m.drives.At(mountOf(disk)).Images()) {
					stored = append(stored, path.Join(mountOf(disk), file))
				}
			}
			if stored = slices.DeleteFunc(stored, func(file string) bool { return slices.Contains(linked, file) }); len(stored) > 0 {
				return fmt.Sprintf("%s has no link to %v", m.name, stored)
			}
		}
		return ""
	})
}

// undisturbed runs body, and fails if one of the volumes is ever less than healthy meanwhile.
func (f *fleet) undisturbed(volumes []string, body func()) {
	ctx, cancel := context.WithCancel(f.ctx)
	defer cancel()
	f.running.Go(func() {
		for ; ctx.Err() == nil; sleep(ctx, peerTimeout/5) {
			for _, name := range volumes {
				if status := f.lead(name); status.State != health.Healthy && ctx.Err() == nil {
					f.errorf("%s is disturbed: %s %v", name, status.State, status.Reasons)
					return
				}
			}
		}
	})
	body()
}

// wantNoRepairs fails if a copy has needed the help of another.
func (f *fleet) wantNoRepairs() {
	for _, kind := range []client.EventKind{client.EventRepaired, client.EventBlocksLost, client.EventDistrusted, client.EventResync} {
		if list := f.eventsOf(kind); len(list) > 0 {
			f.errorf("%+v", list[0])
		}
	}
}

func TestDrainedDiskEmptiesWithinItsServer(t *testing.T) {
	inFleetOf(t, seedOf(), 3, 2, withDrives(2), func(f *fleet) {
		c := f.host("c")
		f.drainDisk(c, "d1", true)
		f.create("three", client.CreateRequest{})
		f.create("sole", client.CreateRequest{Servers: []string{"c"}})
		f.drainDisk(c, "d1", false)
		for _, v := range f.all() {
			v.snapshots.every.Store(3)
		}
		f.settle()
		var plan client.MoveReport
		err := f.try("/v1/drain-disk", client.DiskDrainRequest{Server: "c", Disk: "d0", DryRun: true}, &plan)
		if err != nil || len(plan.Moves) != 2 || plan.Moves[0].To != "c" || plan.Moves[0].ToDisk != "d1" {
			f.errorf("plan: %+v, %v", plan, err)
		}
		f.undisturbed([]string{"three", "sole"}, func() {
			f.drainDisk(c, "d0", true)
			f.awaitMoves("c/d0", noMoves)
			f.settle()
		})
		if got := f.on(c, "d1"); len(got) != 2 {
			f.errorf("d1 has %v", got)
		}
		f.wantNoLeftovers()
		f.wantNoRepairs()
		f.wantSnapshots()
		f.wantSilence()
	})
}

func TestOnlyCopySurvivesAPowerCutAtAnyCallOfItsMove(t *testing.T) {
	inFleetOf(t, seedOf(), 1, 2, withDrives(2), func(f *fleet) {
		a := f.host("a")
		f.create("sole", client.CreateRequest{})
		// The image moves first. The calls for the log are only sampled, because each round adds to them.
		// TestPowerCutAtEveryStepOfAMoveLeavesOneWholeCopy cuts at each of those.
		const imageCalls = 40
		for at, cut := int64(1), true; cut; at += 1 + max(0, at-imageCalls)/2 {
			f.settle()
			from, p := a.diskOf("sole"), a.process()
			var calls atomic.Int64
			a.drives.onChange.Store(new(func(*process) {
				if (calledFrom(diskMover) || calls.Load() > 0) && calls.Add(1) == at {
					p.die(int(at%3*50), false)
				}
			}))
			_ = f.try("/v1/drain-disk", client.DiskDrainRequest{Server: "a", Disk: from}, new(any)) // it may die before it answers
			time.Sleep(peerTimeout / 2)
			a.drives.onChange.Store(nil)
			if cut = p.dead(); cut {
				p.bury()
				f.restart(a)
			} else if at < 10 {
				f.errorf("the move ended after %d calls", calls.Load())
			}
			f.awaitMoves("a/"+from, noMoves)
			f.wantNoLeftovers()
			f.drainDisk(a, from, false)
		}
		f.settle()
		f.wantNoRepairs()
	})
}

func TestCopyThatFitsOnNoOtherDiskLeavesItsServer(t *testing.T) {
	inFleetOf(t, seedOf(), 4, 2, withDrives(2), func(f *fleet) {
		f.create("v", client.CreateRequest{Tags: []string{"ssd"}})
		f.settle()
		from := f.host(f.lead("v").Self.String())
		spare := f.machines[slices.IndexFunc(f.machines, func(m *machine) bool { return m.diskOf("v") == "" })]
		f.drainDisk(spare, "d0", true)
		f.drainDisk(from, "d0", true)
		want := fmt.Sprintf("no disk fits: no tag ssd (d1); no other server fits: draining disk (%s)", spare.name)
		f.awaitMoves(from.name+"/d0", func(moves []client.CopyMove) bool { return len(moves) == 1 && moves[0].Reason == want })
		from.crash(0)
		f.restart(from)
		f.settle()
		f.drainDisk(spare, "d0", false)
		if r := f.awaitMoves(from.name+"/d0", noMoves); len(r.Removed) != 1 || !r.Removed[0].Copy {
			f.errorf("the former copy is not named: %+v", r)
		}
		if f.settle(from); spare.diskOf("v") != "d0" {
			f.errorf("the new copy lies on %q", spare.diskOf("v"))
		}
	})
}

func TestCopyOnAFailedDiskIsHealedElsewhereIfItsServerHasNoOther(t *testing.T) {
	inFleetOf(t, seedOf(), 4, 2, withDrives(2), func(f *fleet) {
		f.create("v", client.CreateRequest{Tags: []string{"ssd"}})
		f.settle()
		from := f.host(f.lead("v").Self.String())
		from.drives.At(mountOf("d0")).Fail()
		f.settle(from)
	})
}

func TestBalanceLevelsDisksAndRepairsTags(t *testing.T) {
	inFleetOf(t, seedOf(), 3, 2, withDrives(2), func(f *fleet) {
		for _, m := range f.machines {
			f.drainDisk(m, "d0", true)
		}
		for i := range 4 {
			f.create(fmt.Sprint("v", i), client.CreateRequest{})
		}
		for _, m := range f.machines {
			f.drainDisk(m, "d0", false)
		}
		f.mustOn("v3", "set", client.SetRequest{Tags: &[]string{"ssd"}})
		f.settle()
		for _, want := range []int{6, 0} {
			var plan client.MoveReport
			if err := f.try("/v1/level", client.LevelRequest{}, &plan); err != nil || len(plan.Moves) != want {
				f.fatalf("want %d moves: %+v, %v", want, plan, err)
			}
			f.awaitMoves("", noMoves)
		}
		for _, m := range f.machines {
			if got := f.on(m, "d0"); len(got) != 2 || got[1] != "v3" {
				f.errorf("%s/d0 has %v", m.name, got)
			}
		}
		f.settle()
		f.wantNoRepairs()
	})
}
