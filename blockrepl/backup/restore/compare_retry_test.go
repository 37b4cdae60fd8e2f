package restore_test

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
)

// unreadableUntil is a Store whose reads fail until a time.
type unreadableUntil struct {
	objstore.Store
	end time.Time
}

func (s unreadableUntil) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	if time.Now().Before(s.end) {
		return nil, io.ErrUnexpectedEOF
	}
	return s.Store.Get(ctx, name, bytesMax)
}

func TestComparisonOutlastsARunOfFailedRequests(t *testing.T) {
	w, m := modeltest.FilledWorld(t, 1, archive.BlockBytes, false)
	b := w.NextBase(retention.Keep{})
	p := w.PlanFrom(b, w.Commit)
	synctest.Test(t, func(t *testing.T) {
		p.Archive.Store = objstore.WithRetries(unreadableUntil{m, time.Now().Add(4 * objstore.CallPatience)}, objstore.CallPatience, nil)
		if _, err := p.Compare(t.Context(), w.Measure(), false); err != nil {
			t.Error(err)
		}
	})
}
