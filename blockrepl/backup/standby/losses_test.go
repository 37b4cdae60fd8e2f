package standby_test

import (
	"context"
	"io/fs"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

func rareAudits(_ *site, o *server.Options) { o.Archive.Audit, o.Archive.Bases = 0, 24*time.Hour }

// vouches reports whether `backup wait` would succeed.
func (s *site) vouches() bool { return s.vouchesFor(disk, time.Now()) }

func (s *site) vouchesFor(volume string, since time.Time) bool {
	current, err := s.operator().CheckedBackup(s.w.t.Context(), volume, since)
	st := current.Archive
	return err == nil && st != nil && !st.Unused && st.HasAll(current.Number) && !st.Unproven && st.UnprovenSnapshot == ""
}

func (w *world) loseAll(dirs ...string) {
	for _, dir := range dirs {
		w.bucket.Lose(dir, func(all []string) []string { return all })
	}
}

func TestBackupWaitVouchesOnlyAfterALossIsMended(t *testing.T) {
	for name, spoil := range map[string]func(w *world){
		"lost manifest and data": func(w *world) { w.loseAll("heads/", "chunks/") },
		"lost data":              func(w *world) { w.loseAll("chunks/") },
		"cold data":              func(w *world) { w.bucket.Freeze("volumes/" + w.a.volume(disk).UUID().String() + "/chunks/") },
		"lost base":              func(w *world) { w.loseAll("bases/") },
		"lost bucket":            func(w *world) { w.loseAll("") },
		"cold manifest":          func(w *world) { w.bucket.Freeze("heads/") },
		"cold description":       func(w *world) { w.bucket.Freeze("descriptions/") },
		"cold bucket":            func(w *world) { w.bucket.Freeze("") },
		"damaged manifest": func(w *world) {
			w.a.must(nil, w.bucket.At(0).Put(w.t.Context(), "heads/"+w.a.volume(disk).UUID().String(), []byte("rot"), false))
		},
	} {
		t.Run(name, func(t *testing.T) {
			(&world{tune: rareAudits}).begin(t, 1, 2, func(w *world) {
				a := w.a
				a.create(disk, 8*slotApart)
				a.put(disk, 1, 0)
				w.await("the backup", a.vouches)
				time.Sleep(2 * time.Minute) // virtual time, after which the servers no longer read the store
				spoil(w)
				w.await("the mended backup", a.vouches)
				stored := archive.Archive{Store: w.bucket.At(0), Volume: a.volume(disk).UUID()}
				a.must(stored.Manifest(w.t.Context()))
				a.wantRestored(disk, "", row(1))
			})
		})
	}
}

func TestBackupWaitVouchesForASnapshotFromBeforeALostManifest(t *testing.T) {
	(&world{tune: rareAudits}).begin(t, 1, 2, func(w *world) {
		a := w.a
		a.create(disk, 8*slotApart)
		a.put(disk, 1, 0)
		w.await("the backup", a.vouches)
		a.put(disk, 2, 0)
		a.snapshot(disk, client.SnapshotRequest{Name: "s"})
		a.put(disk, 3, 0)
		w.await("the backup of the snapshot", a.vouches)
		a.killAll()
		w.loseAll("heads/")
		a.startAll()
		w.await("the mended backup", a.vouches)
		a.wantRestored(disk, "s", row(2))
		a.wantRestored(disk, "", row(3))
	})
}

// On a busy volume, the wait ends with any proof of a later state than the one that it first found unproven.
func TestBackupWaitCountsOnlyAStoredProofAfterALostManifest(t *testing.T) {
	var noProofs atomic.Bool
	w := &world{tune: func(s *site, o *server.Options) {
		rareAudits(s, o)
		o.Archive.Store = guardedSums{o.Archive.Store, func(context.Context) error {
			if noProofs.Load() {
				return fs.ErrPermission
			}
			return nil
		}}
	}}
	w.begin(t, 1, 2, func(w *world) {
		a := w.a
		a.create(disk, 8*slotApart)
		a.put(disk, 1, 0)
		w.await("the backup", a.vouches)
		a.killAll()
		w.loseAll("heads/")
		noProofs.Store(true)
		a.startAll()
		var verdict *client.BackupVerdict
		poll := func() *client.ArchiveStatus {
			current, err := a.operator().PollBackup(w.t.Context(), disk, verdict, nil)
			if err != nil || current.Archive == nil {
				return new(client.ArchiveStatus)
			}
			verdict = current.Verdict
			return current.Archive
		}
		w.await("the unproven backup", func() bool { return poll().Unproven && verdict.UnprovenAt != 0 })
		a.put(disk, 2, 0)
		a.awaitArchived(disk)
		w.bucket.SetFaults(archivetest.Faults{Denies: "heads"}, 0, 1, 2)
		noProofs.Store(false)
		for range 60 {
			time.Sleep(10 * time.Second) // virtual time, in which the comparison ends, and the other server becomes the sender
			if poll(); verdict.Complete {
				w.t.Fatal("the wait has ended, although the manifest lacks the proof")
			}
		}
		w.bucket.SetFaults(archivetest.Faults{}, 0, 1, 2)
		w.await("the stored proof", func() bool { poll(); return verdict.Complete })
		a.wantRestored(disk, "", row(2))
	})
}

func TestSnapshotIsUnprovenUntilItsBaseIsCompared(t *testing.T) {
	var allowed atomic.Value // the only server that may read checksums
	w := &world{tune: func(s *site, o *server.Options) {
		rareAudits(s, o)
		o.Archive.Store = guardedSums{o.Archive.Store, func(context.Context) error {
			if allowed.Load() != o.ID {
				return fs.ErrPermission
			}
			return nil
		}}
	}}
	w.begin(t, 1, 2, func(w *world) {
		a := w.a
		a.create(disk, 8*slotApart)
		a.put(disk, 1, 0)
		a.snapshot(disk, client.SnapshotRequest{Name: "s"})
		a.put(disk, 2, 0)
		a.awaitArchived(disk)
		a.killAll()
		w.loseAll("") // no records lead to the snapshot, so it needs a base of its own
		a.startAll()
		w.await("the unproven snapshot", func() bool {
			st := a.volume(disk).Archived()
			return st != nil && st.UnprovenSnapshot == "s"
		})
		allowed.Store(a.Servers[a.masterOf(disk)].ID())
		w.await("the proofs", a.vouches)
	})
}

func TestActivationRefusesARebuiltManifestAfterARestart(t *testing.T) {
	withStandby(t, 1, func(a, b *site) {
		a.killAll()
		a.w.loseAll("heads/")
		a.w.await("the standby's note of the rebuilt manifest", func() bool {
			v := b.volume(disk)
			s := v.Standby()
			return s.Rebuilt.Includes(s.Has) && v.State().Committed >= s.Seq
		})
		b.killAll()
		b.faults(storeGone)
		b.startAll()
		b.volume(disk)
		q := client.ActivateRequest{All: true, IgnoreArchive: true}
		for _, q.DryRun = range []bool{true, false} {
			if r := b.activate(q)[0]; !strings.Contains(r.Failure, "had to be rebuilt") {
				b.w.t.Errorf("%+v: got %+v", q, r)
			}
		}
		q.AcceptLoss = true
		if r := b.activate(q)[0]; r.Failure != "" || !r.WrongBlocks {
			b.w.t.Errorf("with the loss accepted: got %+v", r)
		}
	})
}
