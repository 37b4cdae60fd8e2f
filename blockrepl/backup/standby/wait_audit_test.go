package standby_test

import (
	"context"
	"io/fs"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// chunkListings counts, delays and refuses the listings of chunks.
type chunkListings struct {
	count   atomic.Int64
	slow    atomic.Bool
	refused atomic.Value // the server that may not list
}

type listedStore struct {
	objstore.Store
	*chunkListings
	server any
}

func (s listedStore) List(ctx context.Context, dir, after string, visit func(objstore.Object) error) error {
	if strings.HasSuffix(dir, "/chunks") {
		s.count.Add(1)
		if s.refused.Load() == s.server {
			return fs.ErrPermission
		}
		if s.slow.Load() && !clock.Sleep(ctx, 2*time.Minute) {
			return ctx.Err()
		}
	}
	return s.Store.List(ctx, dir, after, visit)
}

// withBackup runs f on n servers with a volume whose content, row(2), needs a base and a record.
func withBackup(t *testing.T, n int, f func(*site, *chunkListings)) {
	listings := new(chunkListings)
	w := &world{tune: func(s *site, o *server.Options) {
		rareAudits(s, o)
		o.Archive.Store = listedStore{o.Archive.Store, listings, o.ID}
	}}
	w.begin(t, 1, n, func(w *world) {
		w.a.create(disk, 8*slotApart)
		w.a.put(disk, 1, 0)
		w.a.backupWait(disk)
		w.a.put(disk, 2, 0)
		w.a.backupWait(disk)
		time.Sleep(2 * time.Minute) // virtual time, after which the servers no longer read the store
		f(w.a, listings)
	})
}

// backupWait polls as one run of `backup wait` does.
func (s *site) backupWait(volumes ...string) {
	s.w.t.Helper()
	since := time.Now()
	time.Sleep(time.Millisecond) // virtual time, which a request would otherwise not take
	for _, name := range volumes {
		s.w.await("the backup of "+name, func() bool { return s.vouchesFor(name, since) })
	}
}

func TestBackupWaitOutlastsOneLongAudit(t *testing.T) {
	withBackup(t, 2, func(a *site, listings *chunkListings) {
		listings.slow.Store(true)
		listings.count.Store(0)
		a.backupWait(disk)
		if got := listings.count.Load(); got != 1 {
			a.w.t.Errorf("got %d listings of the chunks, want 1", got)
		}
	})
}

// Bug: the audits of `backup wait --all` took the slots of the uploads.
func TestUploadsGoOnWhileOtherVolumesAreAudited(t *testing.T) {
	withBackup(t, 1, func(a *site, listings *chunkListings) {
		all := []string{"v1", "v2", disk}
		for _, name := range all[:2] {
			a.create(name, 8*slotApart)
			a.put(name, 1, 0)
		}
		a.backupWait(all...)
		time.Sleep(2 * time.Minute) // virtual time, after which the server no longer reads the store
		listings.slow.Store(true)
		listings.count.Store(0)
		since := time.Now()
		time.Sleep(time.Millisecond) // virtual time, which a request would otherwise not take
		for _, name := range all {
			if a.vouchesFor(name, since) {
				a.w.t.Errorf("the server vouches for %s before its audit has ended", name)
			}
		}
		if got := listings.count.Load(); got != 2 {
			a.w.t.Errorf("got %d audits at once, want 2", got)
		}
		a.put(disk, 3, 0)
		a.awaitArchived(disk)
		if took := time.Since(since); took > time.Minute {
			a.w.t.Errorf("the write was archived after %v, want at most a minute", took)
		}
		listings.slow.Store(false)
		a.backupWait(all...)
	})
}

// Every new audit misses the newest records here, so only the second audit of the same records can pass.
func TestBackupWaitEndsOnABusyVolumeWhoseListingsLag(t *testing.T) {
	withBackup(t, 1, func(a *site, _ *chunkListings) {
		a.faults(archivetest.Faults{ListLag: 30 * time.Second})
		since := time.Now()
		time.Sleep(time.Millisecond) // virtual time, which a request would otherwise not take
		a.w.await("a passed audit", func() bool {
			a.put(disk, 3, 0)
			current, err := a.operator().CheckedBackup(a.w.t.Context(), disk, since)
			return err == nil && current.Audited
		})
	})
}

func TestBackupWaitGoesByASlaveIfTheMasterCannotList(t *testing.T) {
	withBackup(t, 2, func(a *site, listings *chunkListings) {
		listings.refused.Store(a.Servers[a.masterOf(disk)].ID())
		a.backupWait(disk)
	})
}

func TestBackupWaitNoticesLostRecordsAndASnapshotsLostBase(t *testing.T) {
	withBackup(t, 2, func(a *site, _ *chunkListings) {
		a.snapshot(disk, client.SnapshotRequest{Name: "s"})
		a.put(disk, 3, 0)
		time.Sleep(2 * time.Minute) // virtual time, for the record that detaches the client
		a.backupWait(disk)
		for _, dir := range []string{"records/", "bases/ffff"} { // the first loss gives the snapshot a base, whose name begins so
			a.w.loseAll(dir)
			a.backupWait(disk)
			a.wantRestored(disk, "", row(3))
			a.wantRestored(disk, "s", row(2))
		}
	})
}

func TestBackupWaitAuditsTheOriginOnceForAllClones(t *testing.T) {
	withBackup(t, 1, func(a *site, listings *chunkListings) {
		a.snapshot(disk, client.SnapshotRequest{Name: "s"})
		a.backupWait(disk)
		clones := []string{"c1", "c2", "c3"}
		for _, name := range clones {
			a.must(a.operator().Clone(a.w.t.Context(), disk, client.CloneRequest{At: "s", To: name}, func(client.WorkStatus) {}))
		}
		a.backupWait(clones...)
		time.Sleep(7 * time.Minute) // virtual time, for the second check of each new clone
		listings.count.Store(0)
		a.backupWait(clones...)
		if got := listings.count.Load(); got != 1 {
			a.w.t.Errorf("got %d listings of the chunks, want 1", got)
		}
		a.w.loseAll("chunks/")
		a.backupWait("c1")
		a.wantRestored("c1", "", row(2))
	})
}
