package archive

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

// unreadableUntil is a Store whose reads fail until a time.
type unreadableUntil struct {
	Store
	end time.Time
}

func (s unreadableUntil) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	if time.Now().Before(s.end) {
		return nil, io.ErrUnexpectedEOF
	}
	return s.Store.Get(ctx, name, bytesMax)
}

func TestComparisonOutlastsARunOfFailedRequests(t *testing.T) {
	w, m := filledWorld(t, 1, blockBytes, false)
	b := w.nextBase(Keep{})
	p := w.planFrom(b, w.commit)
	synctest.Test(t, func(t *testing.T) {
		p.a.Store = WithRetries(unreadableUntil{m, time.Now().Add(4 * callPatience)}, callPatience, nil)
		if _, err := p.Compare(t.Context(), w.measure(), false); err != nil {
			t.Error(err)
		}
	})
}
