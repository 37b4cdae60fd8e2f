package dirsync

import (
	"errors"
	"os"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// removedOnce returns the entry of the samples' volume after its first removal.
func removedOnce(change uint64, state directory.VolumeState) directory.Entry {
	return directory.Volume{ID: record.VolumeID{1}, Removal: 1, Naming: directory.Naming{Change: change, Name: "v", State: state}}.Entry()
}

func TestAbsentServerBringsNoDeletedEntryBack(t *testing.T) {
	row := func(row int, run uint64) directory.Entry {
		return backupmeta.Restore{Row: row, Run: run, Job: "1", Body: []byte("{}")}.Entry()
	}
	for name, c := range map[string]struct{ entry, keeps, deletes directory.Entry }{
		"share":       {samples()["share"].entry(3, 0), removedOnce(1, directory.Removed), removedOnce(1, directory.Gone)},
		"share_state": {samples()["share_state"].entry(3, 0), removedOnce(1, directory.Removed), removedOnce(1, directory.Gone)},
		"restore":     {row(7, 1), row(0, 1), row(0, 2)},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 3, func(w *world) {
				a, absent := w.nodes[0], w.nodes[2]
				w.must(a.Put(c.entry, c.keeps))
				w.heal(c.entry)
				before := a.Metadata()
				absent.connect(false, a)
				w.must(a.Commit(w.t.Context(), false, c.deletes))
				if err := absent.Commit(w.t.Context(), false, c.entry); !errors.Is(err, ErrOvertaken) {
					t.Errorf("storing the deleted entry: %v", err)
				}
				w.heal(c.deletes)
				want, _ := new(directory.Metadata).Merge(c.deletes)
				if got := a.Metadata(); got.Len() != 1 || got.Digest() != want.Digest() {
					t.Errorf("%d entries are left, or the digest is wrong", got.Len())
				}
				if _, kept := before.Get(c.entry.Key()); !kept {
					t.Error("the earlier metadata has changed")
				}
			})
		})
	}
}

func TestEntryIsDeletedBeforeItIsSavedOrSent(t *testing.T) {
	inWorld(t, 2, func(w *world) {
		w.must(w.nodes[0].Commit(w.t.Context(), false, removedOnce(1, directory.Removed)))
		old := backupmeta.Restore{Row: 7, Run: 1, Job: "1", Body: []byte("{}")}.Entry()
		next := backupmeta.Restore{Run: 2, Job: "2", Body: []byte("{}")}.Entry()
		w.must(w.nodes[0].Put(samples()["share"].entry(1, 0), removedOnce(1, directory.Gone), old, next))
		w.heal(removedOnce(1, directory.Gone))
	})
}

func TestShareOfAnUndeletedVolumeOutranksTheDeletedEntry(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		a, b, absent := w.nodes[0], w.nodes[1], w.nodes[2]
		share := samples()["share"]
		w.must(a.Put(share.entry(9, 2)))
		w.heal(share.entry(9, 2))
		absent.connect(false, a, b)
		w.must(a.Commit(w.t.Context(), false, removedOnce(1, directory.Gone)))
		w.must(a.Merge(a.id, []directory.Entry{removedOnce(2, directory.Living)})) // b misses the undeletion
		want, err := share.change(a, 0, func() {})
		w.must(err)
		if _, stored := b.Metadata().Get(want.Key()); !stored {
			t.Error("b has acknowledged the share, but lacks it")
		}
		w.heal(want)
	})
}

// Bug: a restart lost an acknowledged share, if the file listed it before the undeletion of its volume.
func TestShareOfAnUndeletedVolumeIsReadFromAnyLine(t *testing.T) {
	share := samples()["share"].entry(1, 0)
	text := appendLine(nil, line{Format: format})
	for _, e := range []directory.Entry{removedOnce(1, directory.Gone), share, removedOnce(2, directory.Living)} {
		text = appendLine(text, line{Entry: e})
	}
	data := t.TempDir()
	if err := os.WriteFile(Path(data), text, 0o600); err != nil {
		t.Fatal(err)
	}
	stored, err := Read(data, datadir.OSFiles{})
	if err != nil {
		t.Fatal(err)
	}
	if _, kept := stored.Get(share.Key()); !kept {
		t.Error("the share is lost")
	}
}
