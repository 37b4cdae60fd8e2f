package retention_test

import (
	"context"
	"errors"
	"io/fs"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// stopping is a store that interrupts its user at the first request for a chunk or a base that has the chosen verb.
type stopping struct {
	objstore.Store
	verb string
	stop context.CancelFunc
}

func (s stopping) request(ctx context.Context, verb, name string) error {
	if verb == s.verb && (strings.Contains(name, objstore.ChunksDir) || strings.Contains(name, objstore.BasesDir)) {
		s.stop()
	}
	return ctx.Err()
}

func (s stopping) List(ctx context.Context, dir, after string, visit func(objstore.Object) error) error {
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
	holders := map[string]func(context.Context, *archive.Archive) error{
		"pruner": func(ctx context.Context, a *archive.Archive) error {
			return retention.Begun(&retention.Pruner{Store: a.Store, Age: modeltest.OneDay}).PruneBackups(ctx, a, new(retention.Pruned))
		},
		"removal": func(ctx context.Context, a *archive.Archive) error {
			_, err := retention.RemoveUnneeded(ctx, a, "vol0", "b", retention.Keep{}, false)
			return err
		},
		"snapshot": func(ctx context.Context, a *archive.Archive) error {
			return a.CopySnapshot(ctx, archive.SnapshotCopy{Server: "b"})
		},
	}
	for _, c := range []struct {
		holder, verb string
		want         error
	}{{"pruner", "list", nil}, {"pruner", "delete", archive.ErrLocked}, {"removal", "list", nil}, {"removal", "delete", archive.ErrLocked}, {"snapshot", "list", nil}} {
		p := modeltest.NewPrunable(t)
		running, stop := context.WithCancel(t.Context())
		stopped := holders[c.holder](running, &archive.Archive{Store: stopping{p.Memory, c.verb, stop}, Volume: modeltest.VolumeID})
		if _, err := p.Archive.Lock(t.Context(), "c"); !errors.Is(stopped, context.Canceled) || !errors.Is(err, c.want) {
			t.Errorf("%v: the holder got %v, and the next server %v", c, stopped, err)
		}
	}
}

// silentDeletions is a store that answers no deletion of a chunk.
type silentDeletions struct{ objstore.Store }

func (s silentDeletions) Delete(ctx context.Context, name string) error {
	if strings.Contains(name, objstore.ChunksDir) {
		return objstore.ErrSilent
	}
	return s.Store.Delete(ctx, name)
}

func TestNoServerBeginsABaseSoonAfterAnUnansweredDeletion(t *testing.T) {
	ctx := t.Context()
	remove := func(a *archive.Archive) error {
		_, err := retention.RemoveUnneeded(ctx, a, "vol0", "b", retention.Keep{}, false)
		return err
	}
	for name, deleter := range map[string]func(*archive.Archive) error{
		"removal": remove,
		"repeated removal": func(a *archive.Archive) error {
			_ = remove(a)
			return remove(a)
		},
		"pruning": func(a *archive.Archive) error {
			l, err := a.Lock(ctx, "b")
			if err != nil {
				return err
			}
			_, err = retention.Prune(ctx, a, l, retention.Keep{Age: time.Second}, time.Now())
			return errors.Join(err, l.Release(ctx))
		},
	} {
		p := modeltest.NewPrunable(t)
		if err := deleter(&archive.Archive{Store: silentDeletions{p.Memory}, Volume: modeltest.VolumeID}); !errors.Is(err, objstore.ErrSilent) {
			t.Fatalf("%s: got %v, want ErrSilent", name, err)
		}
		for _, server := range []string{"b", "c"} {
			if _, err := p.Archive.Lock(ctx, server); !errors.Is(err, archive.ErrLocked) {
				t.Errorf("server %s after b's %s: got %v, want ErrLocked", server, name, err)
			}
		}
		p.Memory.Age(archive.LockFor)
		p.Must(p.Archive.Lock(ctx, "b"))
	}
}

// failingDeletions is a store that fails to delete the objects whose names contain part.
type failingDeletions struct {
	objstore.Store
	part string
	err  error
}

func (s failingDeletions) Delete(ctx context.Context, name string) error {
	if strings.Contains(name, s.part) {
		return s.err
	}
	return s.Store.Delete(ctx, name)
}

// Bug: a removal that had counted no object was reported as refused.
func TestRemovalIsRefusedOnlyIfNothingWasDeleted(t *testing.T) {
	p := modeltest.NewPrunable(t)
	for _, step := range []struct {
		part string
		err  error
		want client.Outcome
	}{
		{objstore.BasesDir, fs.ErrPermission, client.OutcomeRefused},
		{objstore.BasesDir, objstore.ErrSilent, client.OutcomeUnknown},
		{p.Archive.ManifestName(), fs.ErrPermission, client.OutcomeIncomplete},
		{p.Archive.DescriptionName(), fs.ErrPermission, client.OutcomeUnknown}, // deletes only the manifest
	} {
		a := &archive.Archive{Store: failingDeletions{p.Memory, step.part, step.err}, Volume: modeltest.VolumeID}
		u, err := retention.RemoveUnneeded(t.Context(), a, "vol0", "b", retention.Keep{}, false)
		got := client.OutcomeOf(err)
		if u.Objects > 0 {
			got = client.OutcomeIncomplete
		}
		if got != step.want || !errors.Is(err, step.err) {
			t.Errorf("%v: got %s: %v", step, got, err)
		}
		p.Memory.Age(archive.LockFor)
	}
}
