package archive_test

import (
	"context"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
)

// bulkyStore lists every object as large, reads log segments slowly, and fails the test if reading overflows.
type bulkyStore struct {
	objstore.Store
	t       *testing.T
	reading chan struct{}
}

func (s bulkyStore) List(ctx context.Context, dir, after string, visit func(objstore.Object) error) error {
	return s.Store.List(ctx, dir, after, func(o objstore.Object) error {
		o.Bytes = archive.LargeSegmentBytes
		return visit(o)
	})
}

func (s bulkyStore) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	if strings.Contains(name, "/"+objstore.SegmentsDir+"/") {
		select {
		case s.reading <- struct{}{}:
			time.Sleep(time.Second)
			<-s.reading
		default:
			s.t.Errorf("%s is read beside %d other segments", name, cap(s.reading))
		}
	}
	return s.Store.Get(ctx, name, bytesMax)
}

func TestComparisonsAndViewsHoldFewLargeSegments(t *testing.T) {
	w, m := modeltest.FilledWorld(t, 1, archive.BlockBytes, false)
	b := w.NextBase(retention.Keep{})
	for range 100 {
		w.Put(0, archive.BlockBytes)
		w.Send(0, false)
	}
	p := w.PlanFrom(b, w.Commit)
	m.DropSums()
	maps.DeleteFunc(m.Objects, func(name string, _ []byte) bool { return strings.HasPrefix(name, p.Archive.Dir(objstore.IndexDir)) })
	synctest.Test(t, func(t *testing.T) {
		p.Archive.Store = bulkyStore{m, t, make(chan struct{}, objstore.ChunksInFlight)}
		if _, err := p.Compare(t.Context(), w.Measure(), false); err != nil {
			t.Fatal(err)
		}
		view, err := p.OpenAlone(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		view.Close()
	})
}
