package archive

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// pausing is a store that calls pause ahead of each listing of a directory, or each deletion in it.
type pausing struct {
	Store
	verb, dir string
	pause     func()
}

func (s pausing) List(ctx context.Context, dir, after string, visit func(Object) error) error {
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

// inPrunable runs a test in virtual time.
func inPrunable(t *testing.T, test func(*testing.T, *prunable)) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(noon.Add(30 * oneDay))) // until after the times of the records
		test(t, newPrunable(t))
	})
}

// overtake waits until all locks have lapsed. Another server then stores a base with the chunks of the oldest base.
func (p *prunable) overtake() {
	time.Sleep(lockFor) // virtual time
	l, err := p.a.Lock(p.t.Context(), "c")
	if err == nil {
		b := *p.bases[0]
		b.BaseName = BaseName{At: p.last(), From: p.last(), Time: time.Now().UnixNano()}
		err = errors.Join(p.a.PutBase(p.t.Context(), &b), l.Release(p.t.Context()))
	}
	if err != nil {
		p.t.Error(err)
	}
}

// Bug: a deleter acquired its lapsed lock again, and went on with its old list of garbage.
func TestPausedDeleterStopsOnlyIfABaseWasStoredMeanwhile(t *testing.T) {
	deleters := map[string]func(context.Context, *Archive) error{
		"server": func(ctx context.Context, a *Archive) error {
			l, err := a.Lock(ctx, "b")
			if err == nil {
				_, err = a.Prune(ctx, l, Keep{Age: time.Second}, time.Now())
			}
			return err
		},
		"pruner": func(ctx context.Context, a *Archive) error {
			return begun(&Pruner{Store: a.Store, Age: oneDay}).pruneBackups(ctx, a, new(Pruned))
		},
		"removal": func(ctx context.Context, a *Archive) error {
			_, err := a.RemoveUnneeded(ctx, "vol0", "b", Keep{}, false)
			return err
		},
	}
	for _, c := range []struct{ deleter, verb, dir string }{
		{"server", "delete", basesDir}, {"server", "list", chunksDir}, {"pruner", "delete", basesDir}, {"removal", "list", chunksDir},
	} {
		for _, want := range []error{nil, errOvertaken} {
			inPrunable(t, func(t *testing.T, p *prunable) {
				pause := func() { p.overtake() }
				if want == nil {
					pause = func() { time.Sleep(lockFor) } // virtual time
				}
				err := deleters[c.deleter](t.Context(), &Archive{Store: pausing{p.m, c.verb, c.dir, sync.OnceFunc(pause)}, Volume: volumeID})
				if !errors.Is(err, want) || p.hasOldest() != (want != nil) {
					t.Errorf("%v: got %v, want %v; the reused chunk stays: %v", c, err, want, p.hasOldest())
				}
			})
		}
	}
}

func TestDeletionThatArrivesAfterANewBaseIsReported(t *testing.T) {
	inPrunable(t, func(t *testing.T, p *prunable) {
		l, err := (&Archive{Store: pausing{p.m, "delete", chunksDir, func() { p.overtake() }}, Volume: volumeID}).Lock(t.Context(), "b")
		p.must(nil, err)
		if err := l.delete(t.Context(), p.a.chunkName(p.bases[0].chunks[0].sum)); !errors.Is(err, errOvertaken) {
			t.Errorf("got %v, want errOvertaken", err)
		}
	})
}

func TestLostLockStaysLostWhileAnotherServerHoldsIt(t *testing.T) {
	inPrunable(t, func(t *testing.T, p *prunable) {
		l, err := p.a.Lock(t.Context(), "b")
		p.must(nil, err)
		time.Sleep(lockFor) // virtual time
		p.must(p.a.Lock(t.Context(), "c"))
		for try := range 2 {
			if err := l.Renew(t.Context()); !errors.Is(err, ErrLocked) {
				t.Errorf("renewal %d: got %v, want ErrLocked", try, err)
			}
		}
	})
}

func TestPausedServerPublishesABaseOnlyIfItsChunksAreLeft(t *testing.T) {
	for _, want := range []error{nil, ErrMissing} {
		synctest.Test(t, func(t *testing.T) {
			ctx := t.Context()
			m := newMemoryStore()
			w := newWorld(t, 5, nil, m)
			w.busy = 0
			w.put(0, blockBytes)
			w.send(0, true)
			c, err := w.up[0].BeginCopy(ctx, nil)
			if err == nil {
				err = c.Run(ctx, w, CopyOptions{Version1: true}, func() (record.Seq, error) { return w.commit, nil })
			}
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(lockFor) // virtual time
			if want != nil {
				delete(m.list, c.a.chunkName(c.base.chunks[0].sum))
			}
			if b, _, err := c.Finish(ctx, Keep{}); !errors.Is(err, want) || (b == nil) != (want != nil) {
				t.Errorf("got %v, %v; want %v", b, err, want)
			}
		})
	}
}

func TestLapseBeforeAPruningDoesNotStopIt(t *testing.T) {
	inPrunable(t, func(t *testing.T, p *prunable) {
		l, err := p.a.Lock(t.Context(), "b")
		p.must(nil, err)
		p.overtake()
		if deleted, err := p.a.Prune(t.Context(), l, Keep{Age: time.Second}, time.Now()); err != nil || deleted == 0 || !p.hasOldest() {
			t.Errorf("got %d deletions, %v; the reused chunk stays: %v", deleted, err, p.hasOldest())
		}
	})
}
