package reclaim

import (
	"slices"
	"sync"
	"time"
)

// Comes from: a timer, and volumes that must save many old contents for snapshots at once. Does: asks all volumes what
// they could delete to free space, and accepts these offers in the order of their classes. Goes to: package snapshot,
// and the removal of former copies.

const (
	// every is the interval between two checks of the disk's free space.
	every = 250 * time.Millisecond
	// idleFor is the pause after a check that found space short, but deleted nothing.
	idleFor = time.Second
	// grace is how long a removed volume stays on a disk whose space is scarce. The delay gives a checkpoint, the
	// journal's cleanup and the master's dropping of records for absent servers time to free space first.
	grace = 2 * time.Second
	// tidyEvery is the least time between two requests that the journal free its unused files. The requests are rare
	// because those spare files make writes faster.
	tidyEvery = time.Minute
	// stepsMax bounds the offers that one call accepts.
	stepsMax = 4096
)

// Source is a part of the server that has data which it could delete to free space. Offers must not wait for a lock
// that is held over I/O.
type Source interface{ Offers() []Offer }

// Reclaimer frees the space of one store. It is safe for concurrent use.
type Reclaimer struct {
	measure func() Disk
	tidy    func()
	on      *FileSystem
	log     *Reclaimer // see SetLog

	mu      sync.Mutex // no I/O under it
	sources []Source
	removed Source // may be nil
	credit  credit

	// Owned by Check.
	dueSince time.Time // since when only a removed volume can end the scarcity of space, or zero
	tidied   time.Time
}

// New returns a Reclaimer for the disk whose state measure returns. tidy asks the journal to free its unused files.
// Neither function may block.
func New(measure func() Disk, tidy func()) *Reclaimer {
	return NewFileSystem().New("", measure, tidy)
}

// Add registers a source.
func (r *Reclaimer) Add(s Source) { r.eachSide(s, (*Reclaimer).add) }

// Remove unregisters a source. A call in progress may still use it.
func (r *Reclaimer) Remove(s Source) { r.eachSide(s, (*Reclaimer).remove) }

func (r *Reclaimer) eachSide(s Source, do func(*Reclaimer, Source)) {
	if r.log == r {
		do(r, s)
		return
	}
	do(r, side{s, false})
	do(r.log, side{s, true})
}

func (r *Reclaimer) add(s Source) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sources = append(r.sources, s)
}

func (r *Reclaimer) remove(s Source) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sources = slices.DeleteFunc(slices.Clone(r.sources), func(o Source) bool { return o == s })
}

// SetRemoved registers the source of the class Removed. It is asked only when that class is due, so it may take a few
// seconds to measure its offers.
func (r *Reclaimer) SetRemoved(s Source) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.removed = s
}

// Freed tells the Reclaimer that bytes were freed which the file system does not show yet. Disk counts them as free
// meanwhile.
func (r *Reclaimer) Freed(bytes int64) {
	if bytes <= 0 {
		return
	}
	for _, n := range r.on.all() {
		n.mu.Lock()
		n.credit.add(bytes, time.Now())
		n.mu.Unlock()
	}
}

// Disk returns the state of the disk. The free space includes the bytes that were freed, but that the file system does
// not show yet.
func (r *Reclaimer) Disk() Disk {
	d := r.measure()
	r.mu.Lock()
	defer r.mu.Unlock()
	d.Free += r.credit.notYetShown(d.Free, time.Now())
	return d
}

// Check measures the disk once, deletes data if space is short, and returns the time until the next check. Only one
// goroutine may call it.
func (r *Reclaimer) Check() time.Duration {
	if d := r.Disk(); d.Stale || d.Free >= d.Ample() {
		r.dueSince = time.Time{}
		return every
	}
	r.on.lock <- struct{}{}
	defer func() { <-r.on.lock }()
	offers := r.collect(Automatic)
	if len(offers.list) > 0 && time.Since(r.tidied) >= tidyEvery {
		r.tidied = time.Now()
		r.tidy()
	}
	// A former copy is deleted only to save history or automatic snapshots, or to keep clients writing. So aim for
	// Ample only if such data is on offer.
	d := r.Disk()
	if slices.ContainsFunc(offers.list, func(o Offer) bool { return o.Class != Former && o.Class <= Automatic && d.worthDeleting(o) }) {
		r.accept(offers, Automatic, Disk.Ample)
	}
	switch {
	case r.accept(offers, Automatic, Disk.Scarce) || !r.addRemoved(offers):
		r.dueSince = time.Time{}
	case r.dueSince.IsZero():
		r.dueSince = time.Now()
	case time.Since(r.dueSince) >= grace:
		r.accept(offers, Removed, Disk.Scarce)
	}
	if offers.accepted == 0 {
		return idleFor
	}
	return every
}

// MakeSpace deletes data of the classes up to and including last, until the free space is at least bytes above Scarce.
// It reports whether it got there. If deleting all such data would not suffice, it deletes nothing.
func (r *Reclaimer) MakeSpace(bytes int64, last Class) bool {
	goal := func(d Disk) int64 { return d.Scarce() + bytes }
	r.on.lock <- struct{}{}
	defer func() { <-r.on.lock }()
	offers := r.collect(last)
	d := r.Disk()
	return d.Free+d.within(offers.list, last) >= goal(d) && r.accept(offers, last, goal)
}

// offers holds the open offers, and the source of each.
type offers struct {
	list     []Offer
	from     []Source
	accepted int
}

// collect gathers the offers on r's file system. It leaves out the removed volumes unless last includes their class.
func (r *Reclaimer) collect(last Class) *offers {
	all := new(offers)
	for _, n := range r.neighbours() {
		n.mu.Lock()
		sources := n.sources
		n.mu.Unlock()
		for _, s := range sources {
			all.add(s)
		}
	}
	if last >= Removed {
		r.addRemoved(all)
	}
	return all
}

// addRemoved adds the offers of the removed volumes on r's file system, and reports whether one is worth accepting.
func (r *Reclaimer) addRemoved(all *offers) bool {
	before := len(all.list)
	for _, n := range r.neighbours() {
		n.mu.Lock()
		removed := n.removed
		n.mu.Unlock()
		if removed != nil {
			all.add(removed)
		}
	}
	return slices.ContainsFunc(all.list[before:], r.Disk().worthDeleting)
}

func (all *offers) add(s Source) {
	for _, o := range s.Offers() {
		all.list = append(all.list, o)
		all.from = append(all.from, s)
	}
}

// renew asks a source for its current offers, and replaces its earlier ones.
func (all *offers) renew(s Source) {
	for i := len(all.list) - 1; i >= 0; i-- {
		if all.from[i] == s {
			all.drop(i)
		}
	}
	all.add(s)
}

func (all *offers) drop(i int) {
	all.list, all.from = slices.Delete(all.list, i, i+1), slices.Delete(all.from, i, i+1)
}

// accept accepts offers of the classes up to and including last until the free space reaches the goal, and reports
// whether it does.
func (r *Reclaimer) accept(all *offers, last Class, goal func(Disk) int64) bool {
	for range stepsMax {
		d := r.Disk()
		i := d.next(all.list, last)
		switch {
		case d.Free >= goal(d) || i < 0:
			return d.Free >= goal(d)
		case all.list[i].Give():
			all.accepted++
			all.renew(all.from[i])
		default:
			all.drop(i)
		}
	}
	return false
}
