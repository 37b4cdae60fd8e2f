package retention_test

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
)

// lockingStore has object lock, and locks nothing when it stores it.
type lockingStore struct {
	*storetest.MemoryStore
	until map[string]time.Time
}

func (s *lockingStore) WithRetention(objstore.Retention) objstore.Store { return s }
func (s *lockingStore) CheckLock(context.Context) error                 { return nil }

func (s *lockingStore) Retain(_ context.Context, name string, want objstore.ObjectLock) (objstore.LockMode, error) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.until[name] = want.Until
	return want.Mode, nil
}

func (s *lockingStore) LockOf(_ context.Context, name string) (objstore.ObjectLock, error) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return objstore.ObjectLock{Mode: objstore.Compliance, Until: s.until[name]}, nil
}

func TestRetentionCostsOneRequestForEachObjectAndPeriod(t *testing.T) {
	w, m := modeltest.FilledWorld(t, 11, 1<<20, false)
	s := &lockingStore{m.MemoryStore, map[string]time.Time{}}
	a := &archive.Archive{Store: s, Volume: modeltest.VolumeID}
	want := objstore.Retention{For: 30 * modeltest.OneDay, Mode: objstore.Compliance}
	now := time.Now()
	extend := func(b *archive.Base) uint64 {
		t.Helper()
		r := &retention.Retainer{Retention: want} // as after a restart
		has, err := r.Extend(t.Context(), a, retention.Living{Base: &b.BaseName}, now)
		until := has.Until
		sums, unread := a.EmptyPlan().Add(t.Context(), b.BaseName)
		if err != nil || unread != nil || until.Before(now.Add(want.For+want.Period())) {
			t.Fatalf("locked until %v: %v, %v", until, err, unread)
		}
		for _, sum := range sums {
			if got := s.until[a.ChunkName(sum)]; !got.Equal(until) {
				t.Errorf("chunk %s is locked until %v, want %v", sum, got, until)
			}
		}
		return r.Requests.Load()
	}
	nextBase := func() *archive.Base {
		w.Scatter(3, 1<<20)
		return w.NextBase(retention.Keep{})
	}
	// A layer has a pack, a page, a directory and a list of objects.
	const layer, base, headAndDescription = 4, 1, 2
	second := nextBase()
	m.Age(time.Hour)
	if first, again := extend(second), extend(second); first != 2*layer+base+headAndDescription || again != 0 {
		t.Errorf("the first pass makes %d requests, and the second %d", first, again)
	}
	third := nextBase()
	if got := extend(third); got != layer+base {
		t.Errorf("a new base costs %d requests, want only those for its own objects", got)
	}
	now = now.Add(want.Period())
	if got := extend(third); got != 3*layer+base+headAndDescription {
		t.Errorf("the next period costs %d requests", got)
	}
	clear(s.until) // the notes lie, as if a thief had written them
	if got := extend(third); got != 3*layer+base+headAndDescription {
		t.Errorf("%d requests restore the retention", got)
	}

	sum := third.Layers[0].Directory
	_ = m.Put(t.Context(), a.ChunkName(sum), []byte("pay"), false)
	now = now.Add(want.Period())
	extend(third)
	if marks, err := archive.ListParsed(t.Context(), a, objstore.DamagedDir, archive.ParseSum); err != nil || !slices.Contains(marks, sum) {
		t.Errorf("an overwritten chunk is not marked for repair: %v, %v", marks, err)
	}
}

func TestRetentionFindsAnOverwrittenChunkUnderALaterBase(t *testing.T) {
	w, m := modeltest.FilledWorld(t, 11, 1<<20, false)
	a := &archive.Archive{Store: &lockingStore{m.MemoryStore, map[string]time.Time{}}, Volume: modeltest.VolumeID}
	w.Scatter(3, 1<<20)
	sum := w.NextBase(retention.Keep{}).Layers[0].Directory
	m.Age(time.Hour)
	w.Scatter(3, 1<<20)
	later := w.NextBase(retention.Keep{})
	_ = m.Put(t.Context(), a.ChunkName(sum), make([]byte, 160), false)
	m.Times[a.ChunkName(sum)] = m.Times[objstore.Join(a.Dir(objstore.BasesDir), later.ObjectName())].Add(-time.Minute) // the thief came between the bases

	r := &retention.Retainer{Retention: objstore.Retention{For: 30 * modeltest.OneDay, Mode: objstore.Compliance}}
	if _, err := r.Extend(t.Context(), a, retention.Living{Base: &later.BaseName}, time.Now()); err != nil {
		t.Fatal(err)
	}
	if marks, err := archive.ListParsed(t.Context(), a, objstore.DamagedDir, archive.ParseSum); err != nil || len(marks) != 1 || !slices.Contains(marks, sum) {
		t.Errorf("got the marks %v, %v; want one for the overwritten chunk", marks, err)
	}
}

func TestBackupsGoOnInABucketWithoutLock(t *testing.T) {
	plain := storetest.Open(t, storetest.QuirkyServer(t, func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Query().Has("retention") {
			t.Error("a store that may not know retention was sent one")
		}
		return storetest.Answers(400, "InvalidRequest", storetest.Has("X-Amz-Object-Lock-Mode"))(w, r) ||
			storetest.Answers(404, "ObjectLockConfigurationNotFoundError", func(r *http.Request) bool { return r.URL.Query().Has("object-lock") })(w, r)
	}))
	r := &retention.Retainer{Retention: objstore.Retention{For: modeltest.OneDay, Mode: objstore.Governance}}
	s, err := objstore.WithRetention(plain, r.Retention)
	if err != nil {
		t.Fatal(err)
	}
	a := &archive.Archive{Store: s, Volume: modeltest.VolumeID}
	modeltest.Small(t, a)
	if _, err := r.Extend(t.Context(), a, retention.Living{}, time.Now()); !errors.Is(err, objstore.ErrNoLock) || !objstore.IsRefusal(err) {
		t.Errorf("got %v, want ErrNoLock", err)
	}
}
