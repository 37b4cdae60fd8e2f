package snapshot

import (
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the estimate of a compaction (waste.go). Does: tracks which snapshots may have saved a block more than
// once, and how much of their contents they need. Goes to: the estimate, which reads the index only of those snapshots.
//
// The contents saved between a snapshot and the next normally have each block once, so the snapshot needs them all.
// They overlap only if a snapshot in between was removed, or the set of saved blocks was lost, as in a restart.

// remeasureParts sets when a snapshot's overlap is measured again: once its old contents have grown by more than
// 1/remeasureParts.
const remeasureParts = 2 * partsMost

// overlap is the last measurement of a snapshot whose old contents may hold a block more than once. Stored, Needed and
// Most are in bytes, as in waste. It is zero until the contents are measured.
type overlap struct {
	// After and Layer are the snapshot's fields at the time of the measurement, which is out of date once they change.
	After  record.Seq `json:"after,omitempty"`
	Layer  record.Seq `json:"layer,omitempty"`
	Stored int64      `json:"stored,omitempty"`
	Needed int64      `json:"needed,omitempty"`
	Most   int64      `json:"most,omitempty"`
}

// wasteAt estimates from the measurement o how much a compaction of snapshot b would free, now that b's old contents
// take stored bytes. Contents that were added since the measurement count as needed. It returns false if b must be
// measured again.
func (o overlap) wasteAt(b Snapshot, stored int64) (waste, bool) {
	added := stored - o.Stored
	valid := o.After == b.After && o.Layer == b.Layer && added >= 0 && added <= o.Stored/remeasureParts
	return waste{stored, o.Needed + added, o.Most + added}, valid
}

// setOverlap stores the measurement o for the snapshot with sequence number seq.
func (s *snapshots) setOverlap(seq record.Seq, o overlap) {
	if s.Overlaps == nil {
		s.Overlaps = map[record.Seq]overlap{}
	}
	s.Overlaps[seq] = o
}

// noteOverlap notes that the old contents of the snapshot at seq may hold a block more than once. It keeps an earlier
// measurement.
func (s *snapshots) noteOverlap(seq record.Seq) { s.setOverlap(seq, s.Overlaps[seq]) }

// noteRemovals finds the snapshots of the list earlier that have been removed since. The old contents of each now
// belong to the snapshot before it, so it notes that this snapshot may hold a block more than once.
func (s *snapshots) noteRemovals(earlier []Snapshot) {
	there := make(map[record.Seq]bool, len(s.List))
	for _, b := range s.List {
		there[b.Seq] = true
	}
	for _, b := range earlier {
		if there[b.Seq] {
			continue
		}
		if before, ok := s.newest(b.Seq); ok {
			s.noteOverlap(before.Seq)
		}
	}
	maps.DeleteFunc(s.Overlaps, func(seq record.Seq, _ overlap) bool { return !there[seq] })
}

// noteSavingAgain notes that the newest snapshot may hold a block more than once, if it has old contents but the set of
// saved blocks is empty, as after a restart. Keep calls it before it saves blocks.
func (p *Store) noteSavingAgain() {
	newest := p.snapshots.List[len(p.snapshots.List)-1]
	if _, noted := p.snapshots.Overlaps[newest.Seq]; noted || !p.since.empty() || p.log.Load().Last().Seq <= newest.After {
		return
	}
	p.change(func() { p.snapshots.noteOverlap(newest.Seq) })
	p.unstored = true
}

// mayWaste reports whether any stored contents may be unneeded.
func (p *Store) mayWaste() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.snapshots.Overlaps)+len(p.snapshots.Layers) > 0
}

// wasteOf estimates how much a compaction would copy and free of the old contents that were saved between snapshot b
// and snapshot next.
func (p *Store) wasteOf(b, next Snapshot) (waste, error) {
	p.mu.Lock()
	known, noted := p.snapshots.Overlaps[b.Seq]
	own := p.snapshots.chainBefore(b.Layer, next.Seq)
	p.mu.Unlock()
	saved := span{b.After, next.After}
	if next == present {
		saved[1] = p.log.Load().Last().Seq
	}
	stored, err := p.spanBytes(p.log.Load(), saved)
	for i := 0; i < len(own) && err == nil; i++ {
		var n int64
		n, err = p.spanBytes(p.fetched.Load(), span{own[i].First - 1, own[i].Last})
		stored += n
	}
	if err != nil {
		return waste{}, err
	}
	onlySaved := b.Layer == 0 && next.Layer == 0 && !noted
	onlyOneLayer := len(own) == 1 && saved[1] <= saved[0]
	if onlySaved || onlyOneLayer {
		return waste{stored, stored + layerBytes, stored + layerBytes}, nil
	}
	if w, valid := known.wasteAt(b, stored); valid {
		return w, nil
	}
	return p.measureOverlap(b, next)
}

// measureOverlap reads the index of the old contents between snapshot b and snapshot next, to estimate how much of them
// b needs. It remembers the result for later estimates.
func (p *Store) measureOverlap(b, next Snapshot) (waste, error) {
	delta, err := p.localDelta(b, next.Seq)
	if err != nil {
		return waste{}, err
	}
	delta.Close()
	w := waste{delta.stored, delta.likely + layerBytes, delta.Bytes + layerBytes}
	p.changeLock <- struct{}{}
	defer p.unlockChanges()
	if slices.ContainsFunc(p.snapshots.List, b.storedAs) {
		p.change(func() { p.snapshots.setOverlap(b.Seq, overlap{b.After, b.Layer, w.stored, w.needed, w.most}) })
		p.unstored = true
	}
	return w, nil
}

// spanBytes returns the size of the records of log in s. It reads nothing if the last call of measure has cached the
// size of that span.
func (p *Store) spanBytes(log *journal.Log, s span) (int64, error) {
	p.mu.Lock()
	n, known := p.usage.spans[s]
	p.mu.Unlock()
	if known || s[0] >= s[1] {
		return n, nil
	}
	lo, err := log.BytesThrough(s[0])
	if err != nil {
		return 0, err
	}
	hi, err := log.BytesThrough(s[1])
	return max(0, hi-lo), err
}
