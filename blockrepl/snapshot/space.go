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

// Comes from: package reclaim, which frees the space of the whole server, and Keep, before it saves much at once.
// Does: measures what the snapshots take, offers what may go, and gives it up. Goes to: the journal.

// ErrWaits means that a change cannot be applied, because its old contents do not fit and a snapshot needs them.
var ErrWaits = fmt.Errorf("%w for the old contents of snapshots: free some on the journal's disk, or remove a snapshot", image.ErrNoSpace)

const (
	// largeSave is the size from which Keep makes space first. Smaller saves fit in the space at which clients stop.
	largeSave = 16 << 20
	// giveWait is how long package reclaim waits for the turn. The volume's image may hang.
	giveWait = 2 * time.Second
)

// span is the records of a log after the first number, through the second.
type span [2]record.Seq

// usage is the result of measure. Its maps are never modified.
type usage struct {
	bytes map[record.Seq]int64 // by snapshot
	spans map[span]int64       // so that the next call reads only those that are new
}

// measure finds the size of the old contents that were saved between each snapshot and the next.
func (p *Store) measure() {
	list := p.snapshots.List
	now := usage{make(map[record.Seq]int64, len(list)), map[span]int64{}}
	size := func(log *journal.Log, s span) int64 {
		n, err := p.spanBytes(log, s)
		if err != nil {
			return 0 // until the snapshot is fetched again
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
		if b, ok := p.snapshots.newest(l.Seq); ok { // that of a removed snapshot serves the one before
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

// Offers implements reclaim.Source.
func (p *Store) Offers() (list []reclaim.Offer) {
	if p.idle.Load() {
		return nil
	}
	offer := func(class reclaim.Class, bytes int64, give func() bool) {
		if bytes > 0 {
			list = append(list, reclaim.Offer{Class: class, Bytes: bytes, Give: func() bool { return p.give(give) }})
		}
	}
	if _, due := p.due(); due || p.compacting.Load() || p.freeing() {
		list = append(list, reclaim.Offer{Class: reclaim.Coming})
	}
	offer(reclaim.History, p.historyBytes()+p.layoutBytes(), func() bool { return p.dropLayouts() || p.shorten() })
	p.mu.Lock()
	defer p.mu.Unlock()
	sum := func(list []Snapshot) (n int64) {
		for _, b := range list {
			n += p.usage.bytes[b.Seq]
		}
		return n
	}
	offer(reclaim.Automatic, sum(p.snapshots.leading(Snapshot.Automatic)), func() bool { return p.evict(Snapshot.Automatic) })
	offer(reclaim.Automatic, sum(p.snapshots.enclosed()), p.evictEnclosed)
	unheld := p.snapshots.leading(notHeld)
	if !p.compacting.Load() && slices.ContainsFunc(unheld, func(b Snapshot) bool { return !b.Automatic() }) {
		offer(reclaim.Named, sum(unheld), func() bool { return p.evict(notHeld) })
	}
	return list
}

func notHeld(b Snapshot) bool { return !b.Held() }

// leading returns the oldest snapshots, up to the first that may not go or that a rollback needs. Only these free
// their space at once, since the log is trimmed at its start.
func (s *snapshots) leading(mayGo func(Snapshot) bool) []Snapshot {
	back, goes := s.back()
	target, _ := s.newest(back.Back)
	n := slices.IndexFunc(s.List, func(b Snapshot) bool {
		return !mayGo(b) || goes && b.Seq >= target.Seq || b.Partial && s.missingIsHeld(b)
	})
	if n < 0 {
		return s.List
	}
	return s.List[:n]
}

func (s *snapshots) missingIsHeld(b Snapshot) bool {
	return slices.ContainsFunc(s.Missing, func(o Snapshot) bool { return o.Same(b) && o.Held() })
}

// enclosed returns the automatic snapshots between an older named one and the newest of all. Compact frees their
// space once they are gone.
func (s *snapshots) enclosed() []Snapshot {
	first := len(s.leading(Snapshot.Automatic))
	if _, goes := s.back(); goes || first == len(s.List) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(s.List[first:len(s.List)-1]), func(b Snapshot) bool { return !b.Automatic() })
}

// give runs f with the turn, unless the turn takes too long.
func (p *Store) give(f func() bool) bool {
	late := time.NewTimer(giveWait)
	defer late.Stop()
	select {
	case p.changeLock <- struct{}{}:
	case <-late.C:
		return false
	}
	defer p.leave()
	if p.closed || !f() {
		return false
	}
	p.report(p.settle())
	p.measure()
	return true
}

// evict drops the oldest snapshot if it may go.
func (p *Store) evict(mayGo func(Snapshot) bool) bool {
	oldest := p.snapshots.leading(mayGo)
	return p.dropForSpace(oldest[:min(1, len(oldest))])
}

func (p *Store) evictEnclosed() bool { return p.dropForSpace(p.snapshots.enclosed()) }

func (p *Store) dropForSpace(gone []Snapshot) bool {
	if len(gone) == 0 {
		return false
	}
	p.change(func() {
		p.snapshots.List = slices.DeleteFunc(slices.Clone(p.snapshots.List), func(b Snapshot) bool { return slices.ContainsFunc(gone, b.Same) })
	})
	p.reportGone(gone, noSpace)
	err := p.storeAndForget()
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
	for _, v := range p.watchers() {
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
	for _, v := range p.watchers() {
		v.drop()
	}
	p.o.Space.Freed(n)
	return true
}

// FreeSpace returns how many more bytes named snapshots may use. History goes to provide them.
func (p *Store) FreeSpace() int64 {
	d := p.o.Space.Disk()
	return d.Free - d.Scarce()
}

// Fits reports whether a named snapshot of that size fits, if need be in the place of history.
func (p *Store) Fits(bytes int64) bool {
	return bytes <= p.FreeSpace() || p.o.Space.MakeSpace(bytes, reclaim.Automatic)
}

// spareSpace returns how many bytes a layout may use without costing any history.
func (p *Store) spareSpace() int64 {
	d := p.o.Space.Disk()
	return d.Free - d.Ample()
}

// makeSpace prepares a large save, as for a trim of the whole volume. The volume that causes it pays first: other
// volumes lose a named snapshot only for a held one or a rollback. It gives up the turn meanwhile.
func (p *Store) makeSpace(bytes int64) error {
	others := func(last reclaim.Class) bool {
		p.leave()
		defer func() { p.changeLock <- struct{}{} }()
		return p.o.Space.MakeSpace(bytes, last)
	}
	if bytes < largeSave || bytes <= p.FreeSpace() || others(reclaim.Automatic) {
		return nil
	}
	if len(p.snapshots.leading(notHeld)) == len(p.snapshots.List) {
		for bytes > p.FreeSpace() && p.evict(notHeld) {
		}
		return nil
	}
	if others(reclaim.Named) {
		return nil
	}
	if d := p.o.Space.Disk(); bytes > d.Free-d.Reserve {
		return ErrWaits
	}
	return nil
}
