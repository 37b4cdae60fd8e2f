package snapshot

import (
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: automatic snapshots, which one of the volume's servers takes periodically. Does: tracks their retention,
// and retains the volume's records since the oldest of them, so that the volume can be read at every point in time
// since then (its history). Goes to: Store.Trim. When space is short, space.go offers to drop the oldest records, then
// the oldest snapshots.
//
// The history setting needs no storage of its own. Each automatic snapshot carries the retention and is a record, so
// all servers learn the setting at the same sequence number. A resynced server learns it from the next automatic
// snapshot.

const (
	autoPrefix = "auto-"
	autoForm   = "20060102-150405"
)

// NoHistory is a reserved snapshot name. A record that removes this name removes all automatic snapshots and disables
// history. It is not a valid name for an operator's snapshot.
const NoHistory = "all automatic"

// AutomaticName returns the name of an automatic snapshot taken at t.
func AutomaticName(t time.Time) string { return autoPrefix + t.UTC().Format(autoForm) }

// IsAutomaticName reports whether name has the form of an automatic snapshot's.
func IsAutomaticName(name string) bool {
	text, ok := strings.CutPrefix(name, autoPrefix)
	_, err := time.Parse(autoForm, text)
	return ok && err == nil
}

// Automatic reports whether b was taken for history rather than by an operator.
func (b Snapshot) Automatic() bool { return b.Left > 0 && IsAutomaticName(b.Name) }

// setRetention adopts the retention of an automatic snapshot that is about to be taken, and applies it to the
// existing ones.
func (s *snapshots) setRetention(b *Snapshot) {
	if !b.Automatic() || b.Seq <= s.Passed {
		return
	}
	if more := b.Left - s.History; s.History > 0 && more != 0 {
		s.List = slices.Clone(s.List)
		for i := range s.List {
			if o := &s.List[i]; o.Automatic() {
				o.Left = max(1, o.Left+more)
			}
		}
	}
	s.History = b.Left
}

// disableHistory removes all automatic snapshots, as record seq commands. It returns false and does nothing if that
// record is a replay.
func (s *snapshots) disableHistory(seq record.Seq) bool {
	if seq <= s.Passed {
		return false
	}
	s.Passed = seq
	s.History = -1
	s.List = slices.DeleteFunc(slices.Clone(s.List), Snapshot.Automatic)
	return true
}

// automatic returns the oldest automatic snapshot at or above seq.
func (s *snapshots) automatic(seq record.Seq) (Snapshot, bool) {
	for _, b := range s.List {
		if b.Seq >= seq && b.Automatic() {
			return b, true
		}
	}
	return Snapshot{}, false
}

// Forgo removes all automatic snapshots and turns off the history (the ability to read any recent point in time). seq
// is the number of the journal record that asks for this.
func (p *Store) Forgo(seq record.Seq) error {
	p.changeLock <- struct{}{}
	defer p.unlockChanges()
	if err := p.makeLog(); err != nil {
		return err
	}
	return p.edit(func() bool { return p.snapshots.disableHistory(seq) })
}

// History describes the automatic snapshots.
type History struct {
	// Wanted is how long automatic snapshots are kept. It is 0 if there never was one, and negative if the operator
	// disabled them.
	Wanted time.Duration
	// Newest is the sequence number of the latest automatic snapshot, even if this server could not keep it. Taken is
	// when its record was applied here, on the monotonic clock.
	Newest record.Seq
	Taken  time.Time
	// Oldest is the oldest automatic snapshot that is kept. Exact is the one after which the volume can be read at
	// every point in time, because all records since are kept. An empty name means that there is none.
	Oldest, Exact Snapshot
}

// History returns the state of the automatic snapshots.
func (p *Store) History() History {
	p.mu.Lock()
	defer p.mu.Unlock()
	h := History{Wanted: p.snapshots.History, Newest: p.auto.seq, Taken: p.auto.at}
	h.Oldest, _ = p.snapshots.automatic(0)
	if p.exact != 0 {
		h.Exact, _ = p.snapshots.automatic(p.exact)
	}
	return h
}

// noteAutomatic remembers the sequence number of b and the current time, if b is a new automatic snapshot. The caller
// holds mu.
func (p *Store) noteAutomatic(b *Snapshot) {
	if !b.Automatic() || b.Seq <= p.auto.seq {
		return
	}
	p.auto.seq = b.Seq
	p.auto.at = time.Now()
}

// loadHistory restores the history state from the snapshots and records of the last run. The caller holds mu.
func (p *Store) loadHistory() {
	for _, b := range p.snapshots.List {
		if b.Automatic() {
			p.auto.seq = b.Seq
			p.auto.at = time.Now().Add(min(0, b.Left-p.snapshots.History))
		}
	}
	if log := p.o.Records(); log != nil {
		first, _ := p.snapshots.automatic(log.First() - 1)
		p.exact = first.Seq
	}
}

// advanceExact moves p.exact, the start of the retained records, up to the next automatic snapshot that still exists.
// The volume's records below that snapshot may then be trimmed. The caller holds mu.
func (p *Store) advanceExact() {
	if p.exact != 0 {
		b, _ := p.snapshots.automatic(p.exact)
		p.exact = b.Seq
	}
}

// shortenHistory frees space by releasing the oldest of the volume's records that are retained for history or views, up to the
// next automatic snapshot. It ends the views that need those records. It returns false if no records are retained only
// for history or views, or if a rollback is running.
func (p *Store) shortenHistory() bool {
	log := p.o.Records()
	p.mu.Lock()
	from := p.retained()
	upto := p.spared
	_, goes := p.snapshots.back()
	next, more := p.snapshots.automatic(from + 1)
	p.mu.Unlock()
	if goes || from >= upto || log == nil {
		return false
	}
	if more {
		upto = min(upto, next.Seq)
	}
	for _, v := range p.openViews() {
		if v.Seq > v.below.Seq && v.below.Seq < upto {
			v.end(noSpace)
			p.change(func() { delete(p.views, v) })
		}
	}
	p.change(func() { p.exact = next.Seq })
	lo, _ := log.BytesThrough(max(from, log.First()-1))
	if hi, err := log.BytesThrough(upto); err == nil { // After an error, the next measurement of the disk shows the freed space instead.
		p.space.Load().Log().Freed(hi - lo)
	}
	p.release()
	return true
}
