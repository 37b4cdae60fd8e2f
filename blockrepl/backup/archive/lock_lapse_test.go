package archive_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestLostLockStaysLostWhileAnotherServerHoldsIt(t *testing.T) {
	modeltest.InPrunable(t, func(t *testing.T, p *modeltest.Prunable) {
		l, err := p.Archive.Lock(t.Context(), "b")
		p.Must(nil, err)
		time.Sleep(archive.LockFor) // virtual time
		p.Must(p.Archive.Lock(t.Context(), "c"))
		for try := range 2 {
			if err := l.Renew(t.Context()); !errors.Is(err, archive.ErrLocked) {
				t.Errorf("renewal %d: got %v, want ErrLocked", try, err)
			}
		}
	})
}

func TestPausedServerPublishesABaseOnlyIfItsChunksAreLeft(t *testing.T) {
	for _, want := range []error{nil, objstore.ErrMissing} {
		synctest.Test(t, func(t *testing.T) {
			ctx := t.Context()
			m := storetest.NewMemoryStore()
			w := modeltest.NewWorld(t, 5, nil, m)
			w.Busy = 0
			w.Put(0, archive.BlockBytes)
			w.Send(0, true)
			c, err := w.Up[0].BeginCopy(ctx, nil)
			if err == nil {
				err = c.Run(ctx, w, archive.CopyOptions{}, func() (record.Seq, error) { return w.Commit, nil })
			}
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(archive.LockFor) // virtual time
			if want != nil {
				delete(m.Objects, c.Archive().ChunkName(c.Base().Layers[0].Objects))
			}
			if b, _, err := c.Finish(ctx, retention.Keep{}); !errors.Is(err, want) || (b == nil) != (want != nil) {
				t.Errorf("got %v, %v; want %v", b, err, want)
			}
		})
	}
}

func TestStoppingServerReleasesItsLock(t *testing.T) {
	store, err := objstore.Open("file://" + t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	a := &archive.Archive{Store: store, Volume: modeltest.VolumeID}
	running, stop := context.WithCancel(t.Context())
	lock, err := a.Lock(running, "b")
	stop()
	if err != nil {
		t.Fatal(err)
	}
	c := new(archive.Copy)
	c.SetLock(lock)
	if err := c.Cancel(running); err != nil {
		t.Errorf("release: %v", err)
	}
	if _, err := a.Lock(t.Context(), "c"); err != nil {
		t.Errorf("the next server: %v", err)
	}
}
