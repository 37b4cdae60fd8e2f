package resync

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// ErrNotKept means that a peer does not have the record.
var ErrNotKept = errors.New("that server does not keep the record")

// Borrow fetches records from..to, which this journal has trimmed, from a peer: at least one, and up to about
// bytesMax. It does not store them. The caller must check that they belong to the volume's history.
func (m *Mender) Borrow(ctx context.Context, l Transport, from, to record.Seq, bytesMax int64) (recs []*record.Record, err error) {
	for bytes := int64(0); from <= to && (len(recs) == 0 || bytes < bytesMax); {
		some, err := m.borrow(ctx, l, from, min(to, from+borrowedAtOnce-1))
		if len(some) == 0 && len(recs) == 0 {
			return nil, fmt.Errorf("record %d of server %s: %w", from, l.Peer(), err)
		}
		for _, r := range some {
			recs = append(recs, r)
			bytes += int64(len(r.Raw))
		}
		if err != nil {
			break
		}
		from += record.Seq(len(some))
	}
	return recs, nil
}

// borrow requests all the records at once, and returns those before the first missing one.
func (m *Mender) borrow(ctx context.Context, l Transport, from, to record.Seq) (recs []*record.Record, err error) {
	var answers []<-chan *record.Record
	for seq := from; seq <= to; seq++ {
		answers = append(answers, m.answers.AskFor(uint64(seq)))
		defer m.answers.Drop(uint64(seq))
		l.Send(m.tag, &wire.Fetch{Seq: seq})
	}
	timer := time.NewTimer(fetchTimeout)
	defer timer.Stop()
	for len(recs) < len(answers) {
		select {
		case rec := <-answers[len(recs)]:
			if rec == nil {
				return recs, ErrNotKept
			}
			recs = append(recs, rec)
			timer.Reset(fetchTimeout)
		case <-timer.C:
			if !l.Expects(m.tag) {
				return recs, errors.New("it does not answer")
			}
			timer.Reset(fetchTimeout)
		case <-l.Done():
			return recs, errors.New("the link has ended")
		case <-m.ctx.Done():
			return recs, m.ctx.Err()
		case <-ctx.Done():
			return recs, ctx.Err()
		}
	}
	return recs, nil
}
