package bubble

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks/diskstest"
)

// The faults that destroy nothing: every byte that was durable is there again when they end.

// busyMax bounds the servers that are in trouble at once, apart from a power cut of all.
const busyMax = 2

func withoutDrives(s *setup) bool { return s.drives == 0 && !s.files }

func init() {
	maps.Copy(kinds, map[string]kind{
		"crash":      {fault: owning((*trial).crash), judged: true},
		"stop":       {fault: owning((*trial).stopGently), judged: true},
		"crash-loop": {fault: owning((*trial).loop), judged: true, needs: inMemory},
		"fill":       {fault: owning((*trial).fillUp), judged: true, needs: inMemory},
		"hang":       {fault: owning(func(t *trial, s *scene) func() { return t.hangDisk(s.m) }), judged: true, needs: withoutDrives},
		"tight":      {fault: (*trial).tighten, judged: true, needs: withoutDrives},
		"crash-in":   {fault: owning((*trial).crashInACall), variants: []string{"journal", "images", "other", "disk-move", "refill"}, needs: inMemory},
		"io-error":   {fault: owning((*trial).failCalls), variants: []string{"journal", "images", "journal-full", "images-full"}, needs: inMemory},
		"shrink":     {fault: owning((*trial).shrinkSpace), variants: []string{"used-up", "edge"}, needs: inMemory},
		"freeze":     {fault: owning((*trial).freeze)},
		"blackout":   {fault: (*trial).blackOut},
		"isolate":    {fault: (*trial).cut, variants: []string{"alone", "alone", "pair", "mute", "deaf", "link"}},
		"reset":      {fault: (*trial).resetLinks},
		"noise":      {fault: (*trial).damageFrames},
		"clock":      {fault: (*trial).misset, variants: []string{"960h", "2h", "-2h", "-960h"}},
		"drive":      {fault: owning((*trial).troubleDrive), variants: []string{"fail", "hang", "fill", "unmount", "swap", "hang-all", "scarce"}, needs: hasDrives},
		"archive":    {fault: (*trial).troubleArchive, needs: archives},
	})
}

// own reserves a running machine for one fault, and returns nil if it cannot.
func (t *trial) own(m *machine, most int) (free func()) {
	t.guard.Lock()
	defer t.guard.Unlock()
	if t.busy[m] || len(t.busy) >= most || m.process() == nil {
		return nil
	}
	t.busy[m] = true
	return func() { t.with(func() { delete(t.busy, m) }) }
}

// owning keeps other faults away from the machine of a fault.
func owning(fault func(*trial, *scene) func()) func(*trial, *scene) func() {
	return func(t *trial, s *scene) func() {
		free := t.own(s.m, busyMax)
		if free == nil {
			return nil
		}
		undo := fault(t, s)
		if undo == nil {
			free()
			return nil
		}
		return func() {
			undo()
			free()
		}
	}
}

// revive starts a machine whose process has died or is to die now.
func (t *trial) revive(m *machine) {
	m.crash(100)
	if err := m.boot(); err != nil {
		t.errorf("start %s: %v", m.name, err)
	}
}

// kept returns the percentage of the unsynced data that survives.
func (s *scene) kept() int { return []int{100, 0, s.rng.IntN(100)}[s.rng.IntN(3)] }

func (t *trial) crash(s *scene) func() {
	t.cutPower(s)
	return func() { t.revive(s.m) }
}

func (t *trial) stopGently(s *scene) func() {
	if err := s.m.stop(true); err != nil {
		t.tracef("stop %s: %v", s.m.name, err)
	}
	return func() { t.revive(s.m) }
}

func (t *trial) loop(s *scene) func() {
	t.squeeze(s.m)
	return t.crashLoop(s.m, peerTimeout/2+time.Duration(s.rng.Int64N(int64(4*peerTimeout))), time.Duration(s.rng.Int64N(int64(3*peerTimeout))))
}

func (t *trial) fillUp(s *scene) func() {
	t.squeeze(s.m)
	return t.fillDisk(s.m)
}

// squeeze notes that a server lacks space, and may drop history.
func (t *trial) squeeze(m *machine) { t.with(func() { t.squeezed[m] = true }) }

func (t *trial) tighten(s *scene) func() {
	if s.m.process() == nil {
		return nil
	}
	return t.limitImages(s.m)
}

// shrinkSpace leaves little space, which ordinary writes then use up. At the edge it stays just above the reserve, but
// below what a write needs.
func (t *trial) shrinkSpace(s *scene) func() {
	t.squeeze(s.m)
	d := s.m.process().disk
	if s.with == "edge" {
		d.leave(imageReserve + replica.SpaceReserve + 32) // even a write that compresses well is larger
		return func() { d.leave(ampleSpace) }
	}
	size := usedBytes(d.mem, dataDir) + imageReserve + replica.SpaceReserve + s.rng.Int64N(32<<10)
	ctx, cancel := context.WithCancel(t.ctx)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for ; ctx.Err() == nil; sleep(ctx, peerTimeout/5) {
			d.leave(size - usedBytes(d.mem, dataDir))
		}
	}()
	return func() {
		cancel()
		<-ended
		d.leave(ampleSpace)
	}
}

// imageReserve is what a server keeps free for images that it cannot measure, as those in a bubble.
const imageReserve = 256 << 20

func usedBytes(mem vfs.FS, path string) (n int64) {
	st, err := mem.Stat(path)
	if err != nil {
		return 0 // it has just been deleted
	}
	if !st.IsDir() {
		return st.Size()
	}
	names, _ := mem.List(path)
	for _, name := range names {
		n += usedBytes(mem, path+"/"+name)
	}
	return n
}

// crashInACall cuts the power at a call of a disk, or while a clone or rollback writes. The server starts again when
// the fault ends.
func (t *trial) crashInACall(s *scene) func() {
	p, keep, calls := s.m.process(), s.kept(), s.rng.IntN(30)
	die := func() { p.die(keep, false) }
	ctx, disarm := context.WithCancel(t.ctx)
	switch d := s.m.drives; {
	case s.with == "refill":
		t.running.Go(func() { awaitPopulate(ctx, p, die) })
	case d != nil && (s.with == "disk-move" || s.with == "images"):
		var seen atomic.Int64
		d.onChange.Store(new(func(*process) {
			if (s.with == "images" || seen.Load() > 0 || calledFrom(diskMover)) && seen.Add(1) == int64(1+calls) {
				die()
			}
		}))
	default:
		p.disk.arm(&fault{place: strings.Replace(s.with, "disk-move", "images", 1), after: calls, do: die})
	}
	return func() {
		disarm()
		if s.m.drives != nil {
			s.m.drives.onChange.Store(nil)
		}
		t.revive(s.m)
	}
}

// diskMover is the function that moves a copy to another disk.
const diskMover = "relocate.(*Mover).startLocked.func1"

// awaitPopulate calls do once the server has an unfinished clone, or a client of its own writes there. That is a small
// part of a command, so other faults rarely meet it.
func awaitPopulate(ctx context.Context, p *process, do func()) {
	for end := time.Now().Add(3 * peerTimeout); ctx.Err() == nil && time.Now().Before(end); sleep(ctx, 5*time.Millisecond) {
		for _, v := range p.srv.Volumes() {
			writes := isScratch(v.Name())
			for _, c := range v.Local().Clients {
				writes = writes || c.Writes > 0 && c.Identity != "vm"
			}
			if writes {
				do()
				return
			}
		}
	}
}

func (t *trial) failCalls(s *scene) func() {
	place, full := strings.CutSuffix(s.with, "-full")
	f := &fault{place: place, after: s.rng.IntN(10), times: 1 + s.rng.IntN(3), err: syscall.EIO}
	if full {
		t.squeeze(s.m)
		f.err = syscall.ENOSPC
	} else if s.rng.IntN(2) == 0 {
		f.kinds = syncs
	}
	s.m.process().disk.arm(f)
	return func() { t.revive(s.m) }
}

// freeze pauses a server. Its disk keeps working: if that hung while one volume holds the journal's lock, another
// would wait for that mutex, and virtual time would stop for good.
func (t *trial) freeze(s *scene) func() {
	if p := s.m.process(); p.pause(0) {
		return p.resume
	}
	return nil
}

func (t *trial) blackOut(s *scene) func() {
	var off []*machine
	var frees []func()
	for _, m := range t.machines {
		if free := t.own(m, len(t.machines)); free != nil {
			off, frees = append(off, m), append(frees, free)
			m.process().die(s.rng.IntN(100), true)
		}
	}
	for _, m := range off {
		m.crash(100)
	}
	return func() {
		for i, m := range off {
			t.revive(m)
			frees[i]()
		}
	}
}

// cut holds back the bytes between a server and others. Then they arrive, or the connections are reset.
func (t *trial) cut(s *scene) func() {
	other, resets := t.machines[s.rng.IntN(len(t.machines))], s.rng.IntN(3) == 0
	var pairs [][2]string
	for _, a := range t.machines {
		for _, b := range t.machines {
			inside := func(m *machine) bool { return m == s.m || s.with == "pair" && m == other }
			out, in := inside(a) && !inside(b), inside(b) && !inside(a)
			if map[string]bool{"alone": out || in, "pair": out || in, "mute": out, "deaf": in, "link": out && b == other || in && a == other}[s.with] {
				pairs = append(pairs, [2]string{a.name, b.name})
				t.net.block(a.name, b.name, true)
			}
		}
	}
	return func() {
		for _, pair := range pairs {
			if resets {
				t.net.reset(pair[0], pair[1])
			}
			t.net.block(pair[0], pair[1], false)
		}
	}
}

func (t *trial) resetLinks(s *scene) func() {
	for _, m := range t.machines {
		if m != s.m {
			t.net.reset(s.m.name, m.name)
		}
	}
	return func() {}
}

func (t *trial) damageFrames(*scene) func() {
	t.net.setDamage(0.01)
	return func() { t.net.setDamage(0) }
}

// misset makes one wall clock wrong. With two of them wrong, no server could know the time.
func (t *trial) misset(s *scene) func() {
	by, err := time.ParseDuration(s.with)
	if err != nil || slices.ContainsFunc(t.machines, func(m *machine) bool { return m.wall.Load() != 0 }) {
		return nil
	}
	s.m.wall.Store(int64(by))
	return func() { s.m.wall.Store(0) }
}

// archiveLink returns which of the three connections of a bucket the machine uses.
func (m *machine) archiveLink() int { return m.i % 3 }

func (t *trial) troubleArchive(s *scene) func() {
	t.bucket.SetFaults(archivetest.Faults{Slow: peerTimeout, Refuse: s.rng.IntN(50), NoReply: s.rng.IntN(50)}, s.m.archiveLink())
	return func() { t.bucket.SetFaults(archivetest.Faults{}, s.m.archiveLink()) }
}

// driveOf returns the drive of m that has the scene's volume, or any.
func (t *trial) driveOf(m *machine, s *scene) string {
	if _, disk := t.imageOf(m, s.v); disk != "" && s.rng.IntN(4) > 0 {
		return disk
	}
	return m.drives.names[s.rng.IntN(len(m.drives.names))]
}

// troubleDrive makes one drive fail, hang or fill up, or puts it in the wrong place.
func (t *trial) troubleDrive(s *scene) func() {
	m, d := s.m, s.m.drives
	if d == nil {
		return nil
	}
	disk := t.driveOf(m, s)
	second := d.names[(slices.Index(d.names, disk)+1)%len(d.names)]
	troubled := disk
	watchOthers := func(drained string) { // a drained copy may be on its way to the troubled disk
		t.keepVigil(func(v *ledger) bool {
			on := t.drivesOf(m, v)
			return !slices.Contains(on, troubled) && (drained == "" || !slices.Contains(on, drained))
		})
	}
	if s.with != "swap" && !s.strikesMove() {
		watchOthers("")
	}
	if d.fast && disk == slowDrive && s.with != "swap" && s.n%2 == 1 {
		disk = logDrive
	}
	drive := d.At(mountOf(disk))
	t.tracef("the drive is %s", disk)
	switch s.with {
	case "unmount":
		d.Mount(mountOf(disk), nil)
		check := t.untouched(d.At(mountOf(disk)))
		return func() {
			check()
			d.Mount(mountOf(disk), drive)
		}
	case "swap":
		m.crash(s.kept())
		d.Swap(mountOf(disk), mountOf(second))
		check := t.untouched(drive, d.At(mountOf(disk)))
		t.revive(m)
		return func() {
			check()
			d.Swap(mountOf(disk), mountOf(second))
		}
	}
	t.duringMove(s, watchOthers, func() { t.breakDrive(m, drive, s.with) })
	return drive.Repair
}

// scarceBytes of free space let writes go on, but make a store reclaim space.
const scarceBytes = imageReserve + 2*replica.SpaceReserve

func (t *trial) breakDrive(m *machine, drive *diskstest.Drive, how string) {
	switch {
	case how == "fail":
		drive.Fail()
	case how == "fill" || how == "scarce":
		t.squeeze(m)
		drive.Fill(map[string]int64{"scarce": scarceBytes}[how])
	case !exact: // a call that hangs under a mutex would stop the time
		drive.Hang()
	case how == "hang":
		drive.HangJournal()
	default:
		drive.HangImages()
	}
}

// untouched returns a check that fails if one of the drives has changed until then.
func (t *trial) untouched(list ...*diskstest.Drive) (check func()) {
	changes := func() (n int) {
		for _, d := range list {
			n += d.Changes()
		}
		return n
	}
	before := changes()
	return func() {
		if changes() != before {
			t.errorf("a drive in the wrong place was changed")
		}
	}
}

// keepVigil fails if a volume that the only fault spares is less than healthy before the next action.
func (t *trial) keepVigil(spares func(*ledger) bool) {
	if !t.quiet {
		return
	}
	spared := slices.DeleteFunc(t.living(), func(v *ledger) bool { return !spares(v) })
	ctx, cancel := context.WithCancel(t.ctx)
	t.vigil = cancel
	t.running.Go(func() {
		for ; ctx.Err() == nil; sleep(ctx, peerTimeout/5) {
			for _, v := range spared {
				if status := t.leader(v); status.State != health.Healthy && (status.Serving || !exUnforcedHandover.when(t.movesUnforced(ctx, v))) && ctx.Err() == nil {
					t.errorf("%s is disturbed by the fault of a disk that it does not use: %s %v", locked(t, v.id), status.State, status.Reasons)
					return
				}
			}
		}
	})
}

// movesUnforced reports whether the master of v is just moving to its writer or for the balance, which needs no fault.
func (t *trial) movesUnforced(ctx context.Context, v *ledger) bool {
	const handoverMax = peerTimeout / 4
	name := locked(t, func() string { return v.name.now[0] })
	sleep(ctx, handoverMax)
	if !t.leader(v).Serving {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Since(t.moved[name]) < 2*handoverMax
}
