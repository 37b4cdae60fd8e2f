package past

import (
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the end of a scrub. Does: reads the old contents, which may otherwise lie unread for months. Goes to:
// the list of damaged records, and from there to package travel, which fetches their snapshots again.

// checkBytes is about how much one call of Check reads.
const checkBytes = 1 << 20

// Check reads some old contents, beginning with the first at or above number from, and notes those that are damaged.
// It returns the number to continue with, or 0 at the end.
func (p *Past) Check(from record.Seq) (next record.Seq, err error) {
	log, from := p.nextToCheck(from)
	if log == nil {
		return 0, nil
	}
	next, err = log.Read(from, log.Last().Seq, checkBytes, func(rec *record.Record) error {
		defer rec.Free()
		if rec.Kind == record.KindTrim {
			return ErrLost
		}
		return nil
	})
	switch {
	case isDamage(err):
		p.suspect(next, err)
		p.turn <- struct{}{} // at once, since the list of suspects is short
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

// nextToCheck returns the first stored record at or above from, and its log, or nil.
func (p *Past) nextToCheck(from record.Seq) (*journal.Log, record.Seq) {
	for _, log := range []*journal.Log{p.log.Load(), p.fetched.Load()} {
		if log != nil && max(from, log.First()) <= log.Last().Seq {
			return log, max(from, log.First())
		}
	}
	return nil, 0
}
