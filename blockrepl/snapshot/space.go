package snapshot

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package reclaim, which frees the space of the whole disk, and Keep, before it saves much at once. Does:
// measures the space that the snapshots take, offers the history and the automatic snapshots, and drops them
// on request. Goes to: the journal.

// ErrWaits means that a change cannot be applied, because its old contents do not fit and a snapshot needs them.
var ErrWaits = fmt.Errorf("%w for the old contents of snapshots: free some on their disk, or remove a snapshot", image.ErrNoSpace)

const (
	// largeSave is the size of old contents from which Keep frees space before it saves them. Smaller saves fit in the
	// space that is still free when client writes are stopped.
	largeSave = 16 << 20
	// giveWait is how long package reclaim waits for changeLock. The wait is bounded, because the lock's holder may
	// hang on the volume's image.
	giveWait = 2 * time.Second
)

// span is a range of records in a log: those after span[0], through span[1].
type span [2]record.Seq

// usage holds the sizes of old contents that Store.measure has found. Its maps are replaced as a whole, and never
// modified.
type usage struct {
	bytes map[record.Seq]int64 // the size of each snapshot's old contents, by its sequence number
	spans map[span]int64       // caches the size of each span, so that measure reads only new spans
}

// measure finds the size of the old contents that were saved between each snapshot and the next.
func (p *Store) measure() {
	list := p.snapshots.List
	now := usage{make(map[record.Seq]int64, len(list)), map[span]int64{}}
	size := func(log *journal.Log, s span) int64 {
		n, err := p.spanBytes(log, s)
		if err != nil {
			return 0 // the size is unknown until the damaged snapshot is fetched again
		}
		now.spans[s] = n
		return n
	}
	for i, b := range list {
		end := p.log.Load().Last().Seq
		if i+1 < len(list) {
			end = list[i+1].After
		}
		now.bytes[b.Seq] = size(p.log.Load(), span{b.After, end})
	}
	for _, l := range p.snapshots.Layers {
		if b, ok := p.snapshots.newest(l.Seq); ok { // The layer of a removed snapshot counts toward the snapshot before it, which still needs it.
			now.bytes[b.Seq] += size(p.fetched.Load(), span{l.First - 1, l.Last})
		}
	}
	p.change(func() { p.usage = now })
}

// BytesOf returns the size of the old contents that were saved between a snapshot and the next, as of the last
// Tidy. Older snapshots may need them too.
func (p *Store) BytesOf(b Snapshot) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.usage.bytes[b.Seq]
}

// Offers lists the history and the automatic snapshots that the store could drop to free space on the journal's disk. It
// implements reclaim.Source.
func (p *Store) Offers() (list []reclaim.Offer) {
	if p.idle.Load() {
		return nil
	}
	offer := func(bytes int64, give func() bool) {
		if bytes > 0 {
			list = append(list, reclaim.Offer{Class: reclaim.Automatic, Bytes: bytes, Give: func() bool { return p.give(give) }})
		}
	}
	list = append(list, p.historyOffers()...)
	p.mu.Lock()
	defer p.mu.Unlock()
	sum := func(list []Snapshot) (n int64) {
		for _, b := range list {
			n += p.usage.bytes[b.Seq]
		}
		return n
	}
	offer(sum(p.snapshots.oldestDroppable()), p.evict)
	offer(sum(p.snapshots.enclosed()), p.evictEnclosed)
	return list
}

// historyOffers offers the layouts of views before the history, which they only speed up. Where the records have a disk of
// their own, each disk gets the offer that frees space on it.
func (p *Store) historyOffers() []reclaim.Offer {
	layouts := reclaim.Offer{Class: reclaim.History, Bytes: p.layoutBytes(), Give: func() bool { return p.give(p.dropLayouts) }}
	records := reclaim.Offer{Class: reclaim.History, InLog: true, Bytes: p.historyBytes(), Give: func() bool { return p.give(p.shortenHistory) }}
	if space := p.space.Load(); space.Log() == space && layouts.Bytes > 0 {
		layouts.Bytes += records.Bytes
		records.Bytes = 0
	}
	return slices.DeleteFunc([]reclaim.Offer{layouts, records}, func(o reclaim.Offer) bool { return o.Bytes <= 0 })
}

// HasSpaceForHistory reports whether a new history would last, on the disks of both its records and its old contents.
func (p *Store) HasSpaceForHistory() bool {
	spare := func(d reclaim.Disk) bool { return d.Free >= d.Ample()+d.Reserve }
	space := p.space.Load()
	return spare(space.Disk()) && (space.Log() == space || spare(space.Log().Disk()))
}

// oldestDroppable returns the oldest snapshots, up to the first that is named or that a rollback needs. Only dropping
// these frees space at once, because the log of old contents is trimmed at its start.
func (s *snapshots) oldestDroppable() []Snapshot {
	back, goes := s.back()
	target, _ := s.newest(back.Back)
	n := slices.IndexFunc(s.List, func(b Snapshot) bool { return !b.Automatic() || goes && b.Seq >= target.Seq })
	if n < 0 {
		return s.List
	}
	return s.List[:n]
}

// enclosed returns the automatic snapshots that lie between an older named snapshot and the newest snapshot. Dropping
// them frees no space at once, but Compact can free it afterwards.
func (s *snapshots) enclosed() []Snapshot {
	first := len(s.oldestDroppable())
	if _, goes := s.back(); goes || first == len(s.List) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(s.List[first:len(s.List)-1]), func(b Snapshot) bool { return !b.Automatic() })
}

// give runs f, which drops data to free space, under changeLock. It returns false if f dropped nothing, or if the lock
// is not free within giveWait.
func (p *Store) give(f func() bool) bool {
	late := time.NewTimer(giveWait)
	defer late.Stop()
	select {
	case p.changeLock <- struct{}{}:
	case <-late.C:
		return false
	}
	defer p.unlockChanges()
	if p.closed || !f() {
		return false
	}
	p.report(p.awaitDurable())
	p.measure()
	return true
}

// evict drops the oldest snapshot to free space, if it is automatic and no rollback needs it. It reports whether it
// did.
func (p *Store) evict() bool {
	oldest := p.snapshots.oldestDroppable()
	return p.dropForSpace(oldest[:min(1, len(oldest))])
}

func (p *Store) evictEnclosed() bool {
	enclosed := p.snapshots.enclosed()
	var bytes int64
	for _, b := range enclosed {
		bytes += p.BytesOf(b)
	}
	if !p.dropForSpace(enclosed) {
		return false
	}
	p.thinnedBytes.Add(bytes)
	p.mayCompact.Store(true) // again, because a compaction may have begun without seeing these bytes
	return true
}

func (p *Store) dropForSpace(gone []Snapshot) bool {
	if len(gone) == 0 {
		return false
	}
	p.change(func() {
		p.snapshots.List = slices.DeleteFunc(slices.Clone(p.snapshots.List), func(b Snapshot) bool { return slices.ContainsFunc(gone, b.Same) })
	})
	p.reportGone(gone, noSpace)
	err := p.storeAndTrim()
	p.report(err)
	return err == nil
}

// historyBytes returns the size of the volume's records that only history and views retain.
func (p *Store) historyBytes() int64 {
	p.mu.Lock()
	from := p.retained()
	upto := p.spared
	_, goes := p.snapshots.back()
	p.mu.Unlock()
	log := p.o.Records()
	if goes || from >= upto || log == nil {
		return 0
	}
	lo, err1 := log.BytesThrough(max(from, log.First()-1))
	hi, err2 := log.BytesThrough(upto)
	if errors.Join(err1, err2) != nil {
		return log.Bytes()
	}
	return hi - lo
}

func (p *Store) layoutBytes() (n int64) {
	for _, v := range p.openViews() {
		if v.wanted.Err() == nil {
			n += v.laid[0].bytes.Load() + v.laid[1].bytes.Load()
		}
	}
	return n
}

func (p *Store) dropLayouts() bool {
	n := p.layoutBytes()
	if n == 0 {
		return false
	}
	for _, v := range p.openViews() {
		v.drop()
	}
	p.space.Load().Freed(n)
	return true
}

// FreeSpace returns how many more bytes the old contents of named snapshots may use. History is dropped as necessary to
// keep that space available.
func (p *Store) FreeSpace() int64 {
	d := p.space.Load().Disk()
	return d.Free - d.Scarce()
}

// Fits reports whether the journal's disk has space for a named snapshot of that size. It drops history and automatic
// snapshots if that is needed to make the space.
func (p *Store) Fits(bytes int64) bool {
	return bytes <= p.FreeSpace() || p.space.Load().MakeSpace(bytes, reclaim.Automatic)
}

// spareSpace returns how many bytes can be used on the journal's disk, for example by a layout, before any history must
// be dropped.
func (p *Store) spareSpace() int64 {
	d := p.space.Load().Disk()
	return d.Free - d.Ample()
}

// makeSpace frees space before Keep saves a large amount of old contents, as for a trim of the whole volume. If only this
// volume's history needs them, that ends before a removed volume is deleted. It releases changeLock while package
// reclaim works.
func (p *Store) makeSpace(bytes int64) error {
	others := func(last reclaim.Class) bool {
		p.unlockChanges()
		defer func() { p.changeLock <- struct{}{} }()
		return p.space.Load().MakeSpace(bytes, last)
	}
	if bytes < largeSave || bytes <= p.FreeSpace() || others(reclaim.Automatic) {
		return nil
	}
	if len(p.snapshots.oldestDroppable()) == len(p.snapshots.List) {
		for bytes > p.FreeSpace() && p.evict() {
		}
		return nil
	}
	if d := p.Disk(); bytes > d.Free-d.Reserve && !others(reclaim.Removed) {
		return ErrWaits
	}
	return nil
}
