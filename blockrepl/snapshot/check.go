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

// Check reads some old contents, beginning with the first at or above number from, and notes those that are damaged.
// It returns the number to continue with, or 0 at the end.
func (p *Store) Check(from record.Seq) (next record.Seq, err error) {
	log, from := p.nextToCheck(from)
	if log == nil {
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
		p.changeLock <- struct{}{} // at once, since the list of suspects is short
		defer p.leave()
		p.markDamaged()
		return next + 1, nil
	case errors.Is(err, journal.ErrTrimmed), errors.Is(err, journal.ErrNotYet): // their snapshot was removed meanwhile
		return max(next, from+1), nil
	case err != nil:
		return next, fmt.Errorf("read old content %d: %w", next, err)
	}
	return next, nil
}

// firstNeeded returns the number of the first of these unreadable contents that a snapshot may need, or 0. Most are
// harmless: a redo saves a block again while that is ahead of its sum, and the first entry wins.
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
					continue // it is gone, or the attempt has noted the damage
				}
				views[b.Seq] = v
			}
			parts, _ := views[b.Seq].replaced(nil, c.Extent) // likewise
			if slices.ContainsFunc(parts, func(e piece) bool { return e.Seq == c.Seq }) {
				return c.Seq
			}
		}
	}
	return 0
}

// readers returns the snapshots that decide whether any reads c. An older one has all that hides c from the newest
// one without a layer.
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
	return nil, 0
}
