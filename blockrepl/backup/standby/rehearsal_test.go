package standby_test

import (
	"errors"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// rehearsed runs f on two clusters of one name. The second has restored db and idle, and has written to db.
func rehearsed(t *testing.T, f func(w *world, a, b *site)) {
	w := &world{tune: func(_ *site, o *server.Options) { o.Cluster, o.Archive.Bases = "lab", 24*time.Hour }}
	w.begin(t, 1, 1, func(w *world) {
		for _, name := range []string{"db", "idle"} {
			w.a.create(name, 1<<20)
			w.a.put(name, 1, 0)
			w.a.awaitArchived(name)
			w.b.create(name, 1<<20)
			w.b.must(w.b.operator().FromArchive(w.t.Context(), name, client.FromArchiveRequest{Volume: w.a.volume(name).UUID().String()}))
			w.b.awaitArchived(name)
		}
		w.b.put("db", 2, 0)
		w.b.awaitArchived("db")
		time.Sleep(3 * time.Minute) // virtual time, in which both clusters store descriptions and heartbeats
		f(w, w.a, w.b)
	})
}

// findInArchive resolves a name as a third cluster does.
func (w *world) findInArchive(name string) (*inventory.Entry, error) {
	c, err := inventory.ReadCatalog(w.t.Context(), w.bucket.At(2), nil)
	w.a.must(c, err)
	return c.Find(name)
}

func TestRestoredCopyHasTheNameOnlyInItsOwnCluster(t *testing.T) {
	rehearsed(t, func(w *world, a, b *site) {
		if _, err := w.findInArchive("db"); !errors.Is(err, terms.ErrSeveral) {
			w.t.Errorf("while both clusters run: got %v, want a refusal", err)
		}
		b.wantRestored("db", "", row(2))
		a.killAll()
		time.Sleep(time.Hour) // virtual time
		b.put("db", 3, 0)
		b.awaitArchived("db")
		for _, name := range []string{"db", "idle"} {
			if e, err := w.findInArchive(name); !errors.Is(err, terms.ErrSeveral) {
				w.t.Errorf("%s after the move: got %+v, %v; want a refusal", name, e, err)
			}
		}
	})
}

// Bug: the restore of a volume that was removed by mistake gave the data of a rehearsal.
func TestRemovedVolumeIsNotRestoredFromItsRehearsal(t *testing.T) {
	rehearsed(t, func(w *world, a, _ *site) {
		id := a.volume("db").UUID().String()
		a.remove("db")
		w.await("the removal in the archive", func() bool { e, err := w.findInArchive(id); return err == nil && !e.Removed.IsZero() })
		time.Sleep(3 * time.Minute) // virtual time, in which the rehearsal outlives the original
		_, _, err := a.restore("db", "")
		wantRefusal(w.t, "the restore by name", err, id[:8])
		a.wantRestored(id[:8], "", row(1))
	})
}
