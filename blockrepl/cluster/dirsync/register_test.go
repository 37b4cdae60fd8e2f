package dirsync

import (
	"errors"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

func promise[T any](n *node, setting T) (*Round[T], error) {
	return Register[T]{Directory: n.Directory}.Promise(n.w.t.Context(), setting)
}

func TestChangeBuildsOnWhatAServerOf050StoredWithoutAPromise(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		old := backupmeta.Follow{ID: "x", URL: "u", Version: 5, Copies: 2}
		for _, n := range w.nodes[1:] {
			w.must(n.Merge(n.id, []directory.Entry{old.Entry()}))
		}
		_, err := Register[backupmeta.Follow]{Directory: w.nodes[0].Directory}.Change(w.t.Context(), func(t *directory.Metadata) (backupmeta.Follow, error) {
			was, _ := backupmeta.FollowIn(t, "x")
			return backupmeta.Follow{ID: "x", URL: "u", Copies: was.Copies + 1}, nil
		})
		w.must(err)
		w.heal(parseEntry(t, `{"follow":{"id":"x","version":6,"url":"u","copies":3}}`))
	})
}

func TestSettingIsNotStoredUnderThePromiseForAnother(t *testing.T) {
	inWorld(t, 1, func(w *world) {
		round, err := promise(w.nodes[0], backupmeta.Follow{ID: "x"})
		w.must(err)
		if err := round.Store(w.t.Context(), backupmeta.Follow{ID: "y", URL: "u"}); !errors.Is(err, ErrOvertaken) || w.nodes[0].Metadata().Len() != 1 {
			t.Errorf("got %v and %d entries", err, w.nodes[0].Metadata().Len())
		}
	})
}

func TestStoredPromiseIsRead(t *testing.T) {
	metadata, err := Read("testdata/promise", datadir.OSFiles{})
	if err != nil {
		t.Fatal(err)
	}
	want := directory.Promise{Setting: "server b", Number: 4, Token: 9}
	if got, _ := directory.Lookup[directory.Promise](metadata, "promise/server b"); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
