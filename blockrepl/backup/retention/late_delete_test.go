package retention_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/journal/record"
)

// delaying is a store in which the first deletion of each chunk fails, and takes effect only when arrive is called.
type delaying struct {
	objstore.Store
	mu      sync.Mutex
	pending []string
}

func (s *delaying) Delete(ctx context.Context, name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if strings.Contains(name, objstore.ChunksDir) && !slices.Contains(s.pending, name) {
		s.pending = append(s.pending, name)
		return objstore.ErrSilent
	}
	return s.Store.Delete(ctx, name)
}

func (s *delaying) arrive(t *testing.T) {
	if len(s.pending) == 0 {
		t.Fatal("no chunk was to be deleted")
	}
	for _, name := range s.pending {
		if err := s.Store.Delete(t.Context(), name); err != nil {
			t.Fatal(err)
		}
	}
}

// alternating is a volume whose bases each replace all data.
type alternating struct {
	*modeltest.World
	memory *storetest.MemoryStore
}

// newAlternating stores a base of "old.", and one of "new.".
func newAlternating(t *testing.T) alternating {
	time.Sleep(time.Until(modeltest.Noon)) // virtual time, until after the times of the records
	m := storetest.NewMemoryStore()
	w := alternating{modeltest.NewWorld(t, 5, nil, m), m}
	w.Busy = 0
	w.baseOf("old.")
	w.baseOf("new.")
	return w
}

func (w alternating) baseOf(word string) *archive.Base {
	w.Add(record.NewWrite(0, bytes.Repeat([]byte(word), archive.BlockBytes/len(word))))
	w.CommitTo(w.Last().Seq)
	time.Sleep(time.Second) // virtual time
	return w.NextBase(retention.Keep{})
}

// wantComplete fails unless the store has all objects of b. A restore alone would fall back to an older base.
func (w alternating) wantComplete(b *archive.Base) {
	w.T.Helper()
	a := w.Up[0].Archive
	present, err := a.StoredChunks(w.T.Context())
	if err == nil {
		err = present.Missing(w.T.Context(), a, b)
	}
	if err != nil {
		w.T.Fatal(err)
	}
	w.Newest()
}

func pruneIn(ctx context.Context, s objstore.Store) error {
	a := &archive.Archive{Store: s, Volume: modeltest.VolumeID}
	l, err := a.Lock(ctx, "b")
	if err != nil {
		return err
	}
	_, err = retention.Prune(ctx, a, l, retention.Keep{Age: time.Second}, time.Now())
	return errors.Join(err, l.Release(ctx))
}

func removeIn(ctx context.Context, s objstore.Store) error {
	_, err := retention.RemoveUnneeded(ctx, &archive.Archive{Store: s, Volume: modeltest.VolumeID}, "vol0", "b", retention.Keep{}, false)
	return err
}

// Bug: a deletion that had outlived its lock hit a later base with the same content.
func TestLateDeletionHitsNoLaterBase(t *testing.T) {
	for name, c := range map[string]struct {
		deleter  func(context.Context, objstore.Store) error
		patience time.Duration
		want     error
	}{
		"failed pruning":  {pruneIn, 0, objstore.ErrSilent},
		"retried pruning": {pruneIn, time.Minute, nil},
		"retried removal": {removeIn, time.Minute, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newAlternating(t)
				late := &delaying{Store: w.memory}
				s := objstore.Store(late)
				if c.patience > 0 {
					s = objstore.WithRetries(s, c.patience, nil)
				}
				if err := c.deleter(t.Context(), s); !errors.Is(err, c.want) {
					t.Fatalf("got %v, want %v", err, c.want)
				}
				time.Sleep(archive.LockFor) // virtual time
				b := w.baseOf("old.")
				late.arrive(t)
				w.wantComplete(b)
			})
		})
	}
}

func TestRetiredNamesAreNoBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newAlternating(t)
		if err := removeIn(t.Context(), objstore.WithRetries(&delaying{Store: w.memory}, time.Minute, nil)); err != nil {
			t.Fatal(err)
		}
		if c, err := inventory.ReadCatalog(t.Context(), w.memory, nil); err != nil || len(c.Entries)+len(c.Unreadable) > 0 {
			t.Errorf("got %+v, %v; want an empty catalog", c, err)
		}
	})
}

func TestFrozenPrunerHitsNoLaterBase(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newAlternating(t)
		thaw := make(chan struct{})
		var pruner sync.WaitGroup
		pruner.Go(func() { _ = pruneIn(t.Context(), pausing{w.memory, "delete", objstore.ChunksDir, func() { <-thaw }}) })
		time.Sleep(archive.LockFor) // virtual time
		b := w.baseOf("old.")
		close(thaw)
		pruner.Wait()
		w.wantComplete(b)
	})
}
