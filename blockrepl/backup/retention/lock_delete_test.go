package retention_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
)

// pausing is a store that calls pause ahead of each listing of a directory, or each deletion in it.
type pausing struct {
	objstore.Store
	verb, dir string
	pause     func()
}

func (s pausing) List(ctx context.Context, dir, after string, visit func(objstore.Object) error) error {
	if s.verb == "list" && strings.HasSuffix(dir, s.dir) {
		s.pause()
	}
	return s.Store.List(ctx, dir, after, visit)
}

func (s pausing) Delete(ctx context.Context, name string) error {
	if s.verb == "delete" && strings.Contains(name, s.dir) {
		s.pause()
	}
	return s.Store.Delete(ctx, name)
}

// overtake waits until all locks have lapsed. Another server then stores a base with the chunks of the oldest base.
func overtake(p *modeltest.Prunable) {
	time.Sleep(archive.LockFor) // virtual time
	l, err := p.Archive.Lock(p.T.Context(), "c")
	if err == nil {
		b := *p.Bases[0]
		b.BaseName = archive.BaseName{At: p.Last(), From: p.Last(), Time: time.Now().UnixNano()}
		err = errors.Join(p.Archive.PutBase(p.T.Context(), &b), l.Release(p.T.Context()))
	}
	if err != nil {
		p.T.Error(err)
	}
}

// Bug: a deleter acquired its lapsed lock again, and went on with its old list of garbage.
func TestPausedDeleterStopsOnlyIfABaseWasStoredMeanwhile(t *testing.T) {
	deleters := map[string]func(context.Context, *archive.Archive) error{
		"server": func(ctx context.Context, a *archive.Archive) error {
			l, err := a.Lock(ctx, "b")
			if err == nil {
				_, err = retention.Prune(ctx, a, l, retention.Keep{Age: time.Second}, time.Now())
			}
			return err
		},
		"pruner": func(ctx context.Context, a *archive.Archive) error {
			return retention.Begun(&retention.Pruner{Store: a.Store, Age: modeltest.OneDay}).PruneBackups(ctx, a, new(retention.Pruned))
		},
		"removal": func(ctx context.Context, a *archive.Archive) error {
			_, err := retention.RemoveUnneeded(ctx, a, "vol0", "b", retention.Keep{}, false)
			return err
		},
	}
	for _, c := range []struct{ deleter, verb, dir string }{
		{"server", "delete", objstore.BasesDir}, {"server", "list", objstore.ChunksDir}, {"pruner", "delete", objstore.BasesDir}, {"removal", "list", objstore.ChunksDir},
	} {
		for _, want := range []error{nil, archive.ErrOvertaken} {
			modeltest.InPrunable(t, func(t *testing.T, p *modeltest.Prunable) {
				pause := func() { overtake(p) }
				if want == nil {
					pause = func() { time.Sleep(archive.LockFor) } // virtual time
				}
				err := deleters[c.deleter](t.Context(), &archive.Archive{Store: pausing{p.Memory, c.verb, c.dir, sync.OnceFunc(pause)}, Volume: modeltest.VolumeID})
				if !errors.Is(err, want) || p.HasOldest() != (want != nil) {
					t.Errorf("%v: got %v, want %v; the reused chunk stays: %v", c, err, want, p.HasOldest())
				}
			})
		}
	}
}

// Bug: a base that had lost a chunk took the place of the older one, from which its moments were still restored.
func TestIncompleteBaseTakesNoPlaceOfAnOlderOne(t *testing.T) {
	modeltest.InPrunable(t, func(t *testing.T, p *modeltest.Prunable) {
		hit := p.Bases[1]
		p.Must(nil, p.Memory.Delete(t.Context(), p.Archive.ChunkName(hit.Chunks[0].Sum)))
		l, err := p.Archive.Lock(t.Context(), "b")
		p.Must(nil, err)
		keep := retention.Keep{Age: time.Second}
		p.Must(retention.Prune(t.Context(), p.Archive, l, keep, time.Unix(0, hit.Time).Add(keep.Age)))
		p.WantRestorable(hit.At.Seq)
		p.Must(retention.Prune(t.Context(), p.Archive, l, keep, time.Now()))
		if left, err := p.Archive.Bases(t.Context()); err != nil || left[0] != p.Bases[2].BaseName {
			t.Errorf("got %v, %v; want that the incomplete base expires with the older one", left, err)
		}
	})
}

func TestLapseBeforeAPruningDoesNotStopIt(t *testing.T) {
	modeltest.InPrunable(t, func(t *testing.T, p *modeltest.Prunable) {
		l, err := p.Archive.Lock(t.Context(), "b")
		p.Must(nil, err)
		overtake(p)
		if deleted, err := retention.Prune(t.Context(), p.Archive, l, retention.Keep{Age: time.Second}, time.Now()); err != nil || deleted == 0 || !p.HasOldest() {
			t.Errorf("got %d deletions, %v; the reused chunk stays: %v", deleted, err, p.HasOldest())
		}
	})
}

// Bug: the lock lapsed during long listings, so a daily base could stop every run of backup prune.
func TestPrunerKeepsItsLockWhileItPlans(t *testing.T) {
	modeltest.InPrunable(t, func(t *testing.T, p *modeltest.Prunable) {
		var other error
		a := &archive.Archive{Volume: modeltest.VolumeID, Store: pausing{p.Memory, "list", objstore.ChunksDir, sync.OnceFunc(func() {
			time.Sleep(2*archive.LockFor + time.Second) // virtual time
			_, other = p.Archive.Lock(t.Context(), "c")
		})}}
		err := retention.Begun(&retention.Pruner{Store: a.Store, Age: modeltest.OneDay}).PruneBackups(t.Context(), a, new(retention.Pruned))
		if err != nil || !errors.Is(other, archive.ErrLocked) {
			t.Errorf("the pruner gets %v, and a server %v; want that the server waits", err, other)
		}
	})
}
