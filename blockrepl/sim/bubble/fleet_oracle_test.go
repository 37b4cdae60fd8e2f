package bubble

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/storage"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The oracle checks the rule of healing: a volume that lacks a member is whole again in time if it could be, and
// otherwise its status names the obstacle. It judges by the faults that the test has injected, and uses neither
// package heal nor package placement.

// fleetHealWithin is the oracle's deadline. The manual allows ten minutes beyond heal_after, for waits that the
// short heal_after of a fleet cuts to a fraction.
const fleetHealWithin = fleetHealAfter + 90*time.Second

// fleetSSDs is the number of machines, from the first on, that have the tag ssd.
const fleetSSDs = 3

// faults is the truth about one machine, apart from whether it runs.
type faults struct {
	hangs, imagesHang, full, loops, drained atomic.Bool
	capacity                                atomic.Int64 // in images; -1: unlimited
}

// verdict is the oracle's record of one volume. Only the watcher uses the durations.
type verdict struct {
	healable, unnamed time.Duration // totals since the volume was last whole
	open              atomic.Pointer[string]
}

// judge checks a volume whose state has lasted for one step of the watcher.
func (f *fleet) judge(v *fleetVolume, status *replica.Status, step time.Duration) {
	open := ""
	defer func() { v.open.Store(&open) }()
	r := &status.Config.Roster
	copies := count(r.InSync, func(s roster.Server) bool { return f.sound(f.machineOf(s.ID)) })
	witnesses := count(r.Members, func(o roster.Member) bool {
		m := f.machineOf(o.ID) // a witness writes so rarely that its disk can hang or fill unnoticed
		return o.Role == roster.Witness && o.Votes && m.process() != nil && !f.faults[m.i].loops.Load()
	})
	voters := count(r.Voters(), func(s roster.Server) bool { return f.sound(f.machineOf(s.ID)) })
	switch {
	case !status.Serving && count(f.machines, f.sound) >= len(f.machines)-1:
		open = v.name + " has no master"
	case !status.Serving || 2*voters <= len(r.Voters()): // nothing can move, and the volume's state says so
	case copies >= v.copies && witnesses >= v.witnesses:
		v.healable, v.unnamed = 0, 0
	case !f.massOutage() && slices.ContainsFunc(f.machines, func(m *machine) bool { return f.fits(m, v, status, copies < v.copies) }):
		v.healable += step
		open = fmt.Sprintf("%s could be healed: %+v, %+v", v.name, r, f.moveAt(status))
	default:
		if m := f.moveAt(status); m.Reason == "" || m.State == client.MoveWaiting {
			v.unnamed += step
			open = fmt.Sprintf("%s cannot be healed, and its status names no obstacle: %+v, %+v", v.name, r, m)
		}
	}
	if max(v.healable, v.unnamed) > fleetHealWithin {
		f.errorf("for %v: %s", fleetHealWithin, open)
		v.healable, v.unnamed = 0, 0
	}
}

// undecided returns a volume that is neither whole nor stuck for a named reason, or "".
func (f *fleet) undecided() string {
	for _, v := range f.all() {
		if open := v.open.Load(); open != nil && *open != "" {
			return *open
		}
	}
	return ""
}

// awaitVerdict waits until the oracle has seen the present faults, and is content.
func (f *fleet) awaitVerdict() {
	time.Sleep(peerTimeout)
	f.until(peerTimeout/2, f.undecided)
}

func (f *fleet) machineOf(id record.ServerID) *machine { return f.host(id.String()) }

func (f *fleet) sound(m *machine) bool {
	x := &f.faults[m.i]
	return m.process() != nil && !x.hangs.Load() && !x.full.Load() && !x.loops.Load()
}

// fits reports whether m could become the copy or the witness that a volume lacks.
func (f *fleet) fits(m *machine, v *fleetVolume, status *replica.Status, asCopy bool) bool {
	r := &status.Config.Roster
	member, is := r.Member(m.id)
	switch x := &f.faults[m.i]; {
	case !f.sound(m) || x.drained.Load() || x.imagesHang.Load() || r.HasInSync(m.id):
		return false
	case !asCopy:
		return !is || !member.Votes
	case v.ssd.Load() && m.i >= fleetSSDs:
		return false
	default:
		return f.hasSpace(m, v, status.Size)
	}
}

// hasSpace reports whether m has space for a copy of size bytes. A new copy may overwrite the volume's former copy, but the
// former copy is too small if the volume has grown. A bubble cannot measure images, so the server uses the size in its catalog.
func (f *fleet) hasSpace(m *machine, v *fleetVolume, size int64) bool {
	p := m.process()
	if p == nil {
		return false
	}
	images, capacity := p.images(), f.faults[m.i].capacity.Load()
	if capacity < 0 || slices.Contains(images, v.name+".img") {
		return true
	}
	free := max(0, capacity-int64(len(images))) * fleetSectors * sector
	for _, e := range p.srv.Lifecycle().Removed() {
		// A former witness has an entry too, but no image.
		if e.Name == v.name && e.IsFormerCopy() && slices.Contains(images, path.Base(e.Aside(e.Path(dataDir)))) {
			return free+e.Size >= size
		}
	}
	return free >= size
}

// massOutage reports whether healing may pause. All faults of a run fall within ten minutes.
func (f *fleet) massOutage() bool {
	var away, size [3]int
	total := 0
	for _, m := range f.machines {
		if size[m.i%3]++; m.process() == nil || f.faults[m.i].loops.Load() {
			away[m.i%3], total = away[m.i%3]+1, total+1
		}
	}
	zone := slices.ContainsFunc([]int{0, 1, 2}, func(z int) bool { return away[z] > 1 && away[z] == size[z] })
	return zone || total > 1 && 4*total > len(f.machines)
}

// images lists the machine's images, including those that are set aside.
func (p *process) images() []string {
	if p == nil {
		return nil
	}
	names, _ := p.disk.mem.List(dataDir + "/images")
	return slices.DeleteFunc(names, func(name string) bool { return !strings.Contains(name, ".img") })
}

// smallImageDisk has space for a number of images, beyond the reserve of such a small file system. Only
// placement sees that: in a bubble the space watch cannot measure images, and would demand its largest reserve.
type smallImageDisk struct {
	datadir.Files
	capacity *atomic.Int64
}

func (d smallImageDisk) Free(dir string) (int64, error) {
	capacity := d.capacity.Load()
	if capacity < 0 || !strings.HasSuffix(dir, "images") || !calledFrom(nameOf((*storage.Storage).Load)) {
		return d.Files.Free(dir)
	}
	names, err := d.List(dir)
	images := count(names, func(name string) bool { return strings.Contains(name, ".img") })
	return 4*replica.SpaceReserve + (capacity-int64(images))*fleetSectors*sector, err
}

func count[T any](list []T, is func(T) bool) (n int) {
	for _, x := range list {
		if is(x) {
			n++
		}
	}
	return n
}
