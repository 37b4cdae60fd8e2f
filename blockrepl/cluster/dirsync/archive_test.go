package dirsync

import (
	"errors"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

func archiveAt(url string) backupmeta.Archive {
	return backupmeta.Archive{Values: map[string]string{"url": url}, Address: url}
}

func (n *node) replaceArchive(was *backupmeta.Archive, next backupmeta.Archive) (uint64, error) {
	return Register[backupmeta.Archive]{Directory: n.Directory}.Replace(n.w.t.Context(), *was, next)
}

func TestArchiveSettingOfAMinorityNeverDisplacesALaterCommand(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		a := w.nodes[0]
		b := w.nodes[1]
		// The new setting of a reaches no other server, neither by the command nor by a later fetch.
		a.loses.Store(new(func(*Request) bool { return backupmeta.ArchiveIn(a.Metadata()).IsSet() }))
		if _, err := a.replaceArchive(backupmeta.ArchiveIn(a.Metadata()), archiveAt("file:///the-longer-one")); err == nil {
			t.Error("the command has succeeded without a majority")
		}
		a.connect(false, w.nodes...)
		if err := b.Refresh(w.t.Context(), []directory.Key{backupmeta.ArchiveKey}); err != nil { // as the command does
			t.Fatal(err)
		}
		if _, err := b.replaceArchive(backupmeta.ArchiveIn(b.Metadata()), archiveAt("file:///b")); err != nil {
			t.Fatal(err)
		}
		a.loses.Store(nil)
		a.connect(true, w.nodes...)
		for _, n := range w.nodes {
			if got := backupmeta.ArchiveIn(n.Metadata()); got.Address != "file:///b" {
				t.Errorf("%s has %+v", n.id, got)
			}
		}
	})
}

func TestArchiveSettingIsNotChangedFromAnOutdatedOne(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		was := backupmeta.ArchiveIn(w.nodes[0].Metadata())
		if _, err := w.nodes[1].replaceArchive(was, archiveAt("file:///b")); err != nil {
			t.Fatal(err)
		}
		_, err := w.nodes[0].replaceArchive(was, archiveAt("file:///a"))
		if got := backupmeta.ArchiveIn(w.nodes[0].Metadata()); !errors.Is(err, ErrOvertaken) || errors.Is(err, ErrStored) || got.Address != "file:///b" {
			t.Errorf("got %v and %+v", err, got)
		}
	})
}
