package dirsync

import (
	"errors"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

func archiveAt(url string) directory.Archive {
	return directory.Archive{Values: map[string]string{"url": url}, Address: url}
}

func (n *node) replaceArchive(was *directory.Archive, next directory.Archive) (uint64, error) {
	return Register[directory.Archive]{Directory: n.Directory}.Replace(n.w.t.Context(), *was, next)
}

func TestArchiveSettingOfAMinorityNeverDisplacesALaterCommand(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		a := w.nodes[0]
		b := w.nodes[1]
		// The new setting of a reaches no other server, neither by the command nor by a later fetch.
		a.loses.Store(new(func(*Request) bool { return a.Metadata().Archive().IsSet() }))
		if _, err := a.replaceArchive(a.Metadata().Archive(), archiveAt("file:///the-longer-one")); err == nil {
			t.Error("the command has succeeded without a majority")
		}
		a.connect(false, w.nodes...)
		if err := b.Refresh(w.t.Context(), []directory.Key{directory.ArchiveKey}); err != nil { // as the command does
			t.Fatal(err)
		}
		if _, err := b.replaceArchive(b.Metadata().Archive(), archiveAt("file:///b")); err != nil {
			t.Fatal(err)
		}
		a.loses.Store(nil)
		a.connect(true, w.nodes...)
		for _, n := range w.nodes {
			if got := n.Metadata().Archive(); got.Address != "file:///b" {
				t.Errorf("%s has %+v", n.id, got)
			}
		}
	})
}

func TestArchiveSettingIsNotChangedFromAnOutdatedOne(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		was := w.nodes[0].Metadata().Archive()
		if _, err := w.nodes[1].replaceArchive(was, archiveAt("file:///b")); err != nil {
			t.Fatal(err)
		}
		_, err := w.nodes[0].replaceArchive(was, archiveAt("file:///a"))
		if got := w.nodes[0].Metadata().Archive(); !errors.Is(err, ErrOvertaken) || errors.Is(err, ErrStored) || got.Address != "file:///b" {
			t.Errorf("got %v and %+v", err, got)
		}
	})
}
