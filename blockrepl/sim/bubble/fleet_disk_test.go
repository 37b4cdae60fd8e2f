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
	"github.com/blockrepl/blockrepl/blockrepl/store/disks/diskstest"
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

// wantNoLeftovers waits until the images on each machine's drives are exactly those that its links name.
func (f *fleet) wantNoLeftovers() {
	f.until(peerTimeout, func() string {
		for _, m := range f.machines {
			p := m.process()
			var linked, stored []string
			names, _ := p.disk.mem.List(dataDir + "/images")
			for _, name := range names {
				if target, err := m.drives.Host(smallFiles{p.disk}).Readlink(dataDir + "/images/" + name); err == nil && name != ".switch" {
					if linked = append(linked, target); strings.HasPrefix(name, ".") || strings.HasSuffix(name, ".spare") {
						return fmt.Sprintf("%s keeps the link %s", m.name, name)
					}
				}
			}
			for _, disk := range m.drives.names {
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
		for at, cut := int64(1), true; cut; at++ {
			f.settle()
			from, p := a.diskOf("sole"), a.process()
			var calls atomic.Int64
			a.drives.onChange.Store(new(func(*process) {
				if (calledFrom("relocate.(*Mover).startLocked.func1") || calls.Load() > 0) && calls.Add(1) == at {
					p.die(int(at%3*50), false)
				}
			}))
			_ = f.try("/v1/drain-disk", client.DiskDrainRequest{Server: "a", Disk: from}, new(any)) // it may die before it answers
			time.Sleep(peerTimeout / 10)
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
		f.must("/v1/volumes/v3/set", client.SetRequest{Tags: &[]string{"ssd"}})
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

// Disks fail, hang, fill up, are unmounted, swapped and drained, one server at a time. Odd seeds play three
// servers, so that no copy can leave its server.
func TestFleetsOutliveTheirDisks(t *testing.T) {
	first := seedOf()
	for seed := first; seed < first+uint64(max(1, *fleets/2)) && !t.Failed(); seed++ {
		inFleetOf(t, seed, 4-int(seed%2), 2, withDrives(3), func(f *fleet) {
			s := &fleetSchedule{fleet: f, rng: f.rand('f')}
			for i := range 4 {
				f.create(fmt.Sprint("v", i), client.CreateRequest{Copies: 3 - i/3, Tags: []string{"ssd"}[:max(0, 1-i)]})
				f.all()[i].snapshots.every.Store(20)
			}
			for range 3 {
				f.settle()
				s.diskEpisode(s.pick())
			}
			f.settle()
			f.wantNoLeftovers()
			f.wantSnapshots()
			f.wantSilence()
		})
	}
}

// diskEpisode plays one fault of a disk of m, for a moment or beyond heal_after, and undoes it.
func (s *fleetSchedule) diskEpisode(m *machine) {
	d, order := m.drives, s.rng.Perm(len(m.drives.names))
	disk, second := d.names[order[0]], d.names[order[1]]
	drive, fault := d.At(mountOf(disk)), s.rng.IntN(8)
	s.tracef("fault %d of %s/%s, beside %s", fault, m.name, disk, second)
	hit := s.on(m, disk)
	last := func() { s.linger([]time.Duration{4 * peerTimeout, 3 * fleetHealAfter}[s.rng.IntN(2)]) }
	var others []string
	for _, v := range s.all() {
		if !slices.Contains(hit, v.name) && (fault != 4 || m.diskOf(v.name) != second) {
			others = append(others, v.name)
		}
	}
	switch fault {
	case 0, 1, 2:
		[]func(){drive.Fail, drive.Hang, func() { drive.Fill(0) }}[fault]()
		defer s.lasting(drive.Repair)()
		s.undisturbed(others, last)
	case 3:
		d.Mount(mountOf(disk), nil)
		defer d.Mount(mountOf(disk), drive)
		s.untouched(func() { s.undisturbed(others, last) }, d.At(mountOf(disk)))
	case 4:
		m.crash(s.rng.IntN(101))
		d.Swap(mountOf(disk), mountOf(second))
		defer d.Swap(mountOf(disk), mountOf(second))
		s.untouched(func() { s.restart(m); last() }, drive, d.At(mountOf(disk)))
	default:
		s.drainEpisode(m, disk, second)
	}
}

// untouched fails if body changes one of the drives.
func (s *fleetSchedule) untouched(body func(), list ...*diskstest.Drive) {
	changes := func() (n int) {
		for _, d := range list {
			n += d.Changes()
		}
		return n
	}
	before := changes()
	if body(); changes() != before {
		s.errorf("a drive in the wrong place was changed")
	}
}

// drainEpisode drains a disk. In the middle of a move the machine loses power, or the drive second fails.
func (s *fleetSchedule) drainEpisode(m *machine, disk, second string) {
	p, other := m.process(), m.drives.At(mountOf(second))
	at, keep, dies := 1+s.rng.Int64N(30), s.rng.IntN(101), s.rng.IntN(2) == 0
	var calls atomic.Int64
	m.drives.onChange.Store(new(func(*process) {
		switch {
		case calls.Load() == 0 && !calledFrom("relocate.(*Mover).startLocked.func1") || calls.Add(1) != at:
		case dies:
			p.die(keep, false)
		default:
			other.Fail()
		}
	}))
	_ = s.try("/v1/drain-disk", client.DiskDrainRequest{Server: m.name, Disk: disk}, new(any)) // it may die before it answers
	time.Sleep(2 * peerTimeout)
	if m.drives.onChange.Store(nil); p.dead() {
		p.bury()
		s.restart(m)
	}
	s.linger(fleetHealAfter)
	other.Repair()
	s.awaitMoves(m.name+"/"+disk, func(moves []client.CopyMove) bool { // only a lack of the tag is an excuse
		return !slices.ContainsFunc(moves, func(o client.CopyMove) bool {
			return len(s.machines) > 3 || o.State != client.MoveBlocked || !strings.Contains(o.Reason, "no tag ssd")
		})
	})
	s.drainDisk(m, disk, false)
}
