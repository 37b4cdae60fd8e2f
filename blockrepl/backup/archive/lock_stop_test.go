package archive

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"
)

func TestStoppingServerReleasesItsLock(t *testing.T) {
	store, err := Open("file://" + t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	a := &Archive{Store: store, Volume: volumeID}
	running, stop := context.WithCancel(t.Context())
	lock, err := a.Lock(running, "b")
	stop()
	if err != nil {
		t.Fatal(err)
	}
	c := new(Copy)
	c.lock = lock
	if err := c.Cancel(running); err != nil {
		t.Errorf("release: %v", err)
	}
	if _, err := a.Lock(t.Context(), "c"); err != nil {
		t.Errorf("the next server: %v", err)
	}
}

// stopping is a store that interrupts its user at the first request for a chunk or a base that has the chosen verb.
type stopping struct {
	Store
	verb string
	stop context.CancelFunc
}

func (s stopping) request(ctx context.Context, verb, name string) error {
	if verb == s.verb && (strings.Contains(name, chunksDir) || strings.Contains(name, basesDir)) {
		s.stop()
	}
	return ctx.Err()
}

func (s stopping) List(ctx context.Context, dir, after string, visit func(Object) error) error {
	if err := s.request(ctx, "list", dir); err != nil {
		return err
	}
	return s.Store.List(ctx, dir, after, visit)
}

func (s stopping) Delete(ctx context.Context, name string) error {
	if err := s.request(ctx, "delete", name); err != nil {
		return err
	}
	return s.Store.Delete(ctx, name)
}

func TestInterruptedHolderKeepsItsLockOnlyIfItWasDeleting(t *testing.T) {
	holders := map[string]func(context.Context, *Archive) error{
		"pruner": func(ctx context.Context, a *Archive) error {
			return begun(&Pruner{Store: a.Store, Age: oneDay}).pruneBackups(ctx, a, new(Pruned))
		},
		"removal": func(ctx context.Context, a *Archive) error {
			_, err := a.RemoveUnneeded(ctx, "vol0", "b", Keep{}, false)
			return err
		},
		"snapshot": func(ctx context.Context, a *Archive) error { return a.CopySnapshot(ctx, SnapshotCopy{Server: "b"}) },
	}
	for _, c := range []struct {
		holder, verb string
		want         error
	}{{"pruner", "list", nil}, {"pruner", "delete", ErrLocked}, {"removal", "list", nil}, {"removal", "delete", ErrLocked}, {"snapshot", "list", nil}} {
		p := newPrunable(t)
		running, stop := context.WithCancel(t.Context())
		stopped := holders[c.holder](running, &Archive{Store: stopping{p.m, c.verb, stop}, Volume: volumeID})
		if _, err := p.a.Lock(t.Context(), "c"); !errors.Is(stopped, context.Canceled) || !errors.Is(err, c.want) {
			t.Errorf("%v: the holder got %v, and the next server %v", c, stopped, err)
		}
	}
}

// silentDeletions is a store that answers no deletion of a chunk.
type silentDeletions struct{ Store }

func (s silentDeletions) Delete(ctx context.Context, name string) error {
	if strings.Contains(name, chunksDir) {
		return ErrSilent
	}
	return s.Store.Delete(ctx, name)
}

func TestNoServerBeginsABaseSoonAfterAnUnansweredDeletion(t *testing.T) {
	ctx := t.Context()
	remove := func(a *Archive) error {
		_, err := a.RemoveUnneeded(ctx, "vol0", "b", Keep{}, false)
		return err
	}
	for name, deleter := range map[string]func(*Archive) error{
		"removal": remove,
		"repeated removal": func(a *Archive) error {
			_ = remove(a)
			return remove(a)
		},
		"pruning": func(a *Archive) error {
			l, err := a.Lock(ctx, "b")
			if err != nil {
				return err
			}
			_, err = a.Prune(ctx, l, Keep{Age: time.Second}, time.Now())
			return errors.Join(err, l.Release(ctx))
		},
	} {
		p := newPrunable(t)
		if err := deleter(&Archive{Store: silentDeletions{p.m}, Volume: volumeID}); !errors.Is(err, ErrSilent) {
			t.Fatalf("%s: got %v, want ErrSilent", name, err)
		}
		for _, server := range []string{"b", "c"} {
			if _, err := p.a.Lock(ctx, server); !errors.Is(err, ErrLocked) {
				t.Errorf("server %s after b's %s: got %v, want ErrLocked", server, name, err)
			}
		}
		p.m.age(lockFor)
		p.must(p.a.Lock(ctx, "b"))
	}
}

// Never change this text, because every later release must understand it.
func TestStoredLockKeepsItsFormat(t *testing.T) {
	if releasedSuffix != ".released" {
		t.Errorf("got the suffix %s", releasedSuffix)
	}
	var l lockJSON
	if err := decodeJSON([]byte(`{"server":"b","seconds":180,"deletes":true}`), &l); err != nil || l != (lockJSON{"b", 180, true}) {
		t.Errorf("got %+v, %v", l, err)
	}
}
