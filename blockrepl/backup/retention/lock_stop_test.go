package retention_test

import (
	"context"
	"errors"
	"io/fs"
	"strings"
	"testing"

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

func TestInterruptedHolderReleasesItsLock(t *testing.T) {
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
	for _, c := range []struct{ holder, verb string }{{"pruner", "list"}, {"pruner", "delete"}, {"removal", "list"}, {"removal", "delete"}, {"snapshot", "list"}} {
		p := modeltest.NewPrunable(t)
		running, stop := context.WithCancel(t.Context())
		stopped := holders[c.holder](running, &archive.Archive{Store: stopping{p.Memory, c.verb, stop}, Volume: modeltest.VolumeID})
		if _, err := p.Archive.Lock(t.Context(), "c"); !errors.Is(stopped, context.Canceled) || err != nil {
			t.Errorf("%v: the holder got %v, and the next server %v", c, stopped, err)
		}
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
