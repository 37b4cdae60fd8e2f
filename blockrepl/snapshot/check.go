package snapshot

import (
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the end of a scrub. Does: reads the old contents, which may otherwise lie unread for months. Goes to:
// the list of damaged records, and from there to package transfer, which fetches their snapshots again.

// checkBytes is about how much one call of Check reads.
const checkBytes = 1 << 20

// Check reads about checkBytes of the old contents that are saved for snapshots, beginning with the first record at or
// above from. It marks the snapshots that need a damaged record. It returns the record number to continue with, or 0 at
// the end. A pass from the first record that finds no damage removes the marks, which a read error that has passed may have left.
func (p *Store) Check(from record.Seq) (next record.Seq, err error) {
	defer p.PinLogs()()
	if from <= 1 {
		p.checkedClean.Store(true)
	}
	log, from := p.nextToCheck(from)
	if log == nil {
		p.unmarkDamaged(from)
		return 0, nil
	}
	var blanks []content
	next, err = log.Read(from, log.Last().Seq, checkBytes, func(rec *record.Record) error {
		defer rec.Free()
		if rec.Kind == record.KindTrim {
			blanks = append(blanks, content{piece{rec.Extent(), rec.Seq}, record.Seq(rec.Attachment)})
		}
		return nil
	})
	if seq := p.firstNeeded(blanks); seq != 0 {
		next = seq
		err = ErrLost
	}
	switch {
	case isDamage(err):
		p.suspect(next, err)
		p.changeLock <- struct{}{} // Mark the damaged snapshots now, because the list of suspect records holds only a few.
		defer p.unlockChanges()
		p.markDamaged()
		return next + 1, nil
	// The records are gone, because their snapshot was removed meanwhile.
	case errors.Is(err, journal.ErrTrimmed), errors.Is(err, journal.ErrNotYet):
		return max(next, from+1), nil
	case err != nil:
		return next, fmt.Errorf("read old content %d: %w", next, err)
	}
	return next, nil
}

// unmarkDamaged marks all snapshots as intact, if Check has read all records below end without meeting damage.
func (p *Store) unmarkDamaged(end record.Seq) {
	p.changeLock <- struct{}{}
	defer p.unlockChanges()
	if log, _ := p.nextToCheck(end); log != nil || p.snapshots.Incoming != nil || !p.checkedClean.Swap(false) {
		return
	}
	p.markDamaged() // so that earlier suspicions end too
	p.change(func() {
		p.snapshots.List = slices.Clone(p.snapshots.List)
		for i := range p.snapshots.List {
			b := &p.snapshots.List[i]
			p.unstored = p.unstored || b.Damaged
			b.Damaged = false
		}
	})
}

// firstNeeded returns the record number of the first of blanks that a snapshot may need, or 0. blanks are the old
// contents that could not be read when they were saved. Most are harmless: the redo after a crash saves a block again
// while the block is newer than its checksum, and snapshots read only the first saved content.
func (p *Store) firstNeeded(blanks []content) record.Seq {
	views := map[record.Seq]*View{}
	defer func() {
		for _, v := range views {
			v.Close()
		}
	}()
	list := p.Snapshots()
	for _, c := range blanks {
		if c.Seq >= fetchedBase {
			return c.Seq
		}
		for _, b := range readers(list, c) {
			if views[b.Seq] == nil {
				v, err := p.LookAt(b, b.Seq)
				if err != nil {
					continue // the snapshot is gone, or LookAt has noted the damage
				}
				views[b.Seq] = v
			}
			// An error is ignored, because it means that the snapshot is gone or the damage is noted.
			parts, _ := views[b.Seq].replaced(nil, c.Extent)
			if slices.ContainsFunc(parts, func(e piece) bool { return e.Seq == c.Seq }) {
				return c.Seq
			}
		}
	}
	return 0
}

// readers returns the snapshots that must be checked to learn whether any snapshot reads the old content c. It goes
// from newer to older ones, and stops at the first without a layer: whatever hides c from that snapshot also hides c
// from all older ones.
func readers(list []Snapshot, c content) (found []Snapshot) {
	for _, b := range slices.Backward(list) {
		if b.After < c.Seq && b.Seq < c.From {
			found = append(found, b)
			if b.Layer == 0 {
				break
			}
		}
	}
	return found
}

// nextToCheck returns the first stored record at or above from, and its log, or nil.
func (p *Store) nextToCheck(from record.Seq) (*journal.Log, record.Seq) {
	for _, log := range []*journal.Log{p.log.Load(), p.fetched.Load()} {
		if log != nil && max(from, log.First()) <= log.Last().Seq {
			return log, max(from, log.First())
		}
	}
	return nil, from
}
