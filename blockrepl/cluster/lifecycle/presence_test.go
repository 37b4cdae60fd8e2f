package lifecycle

import (
	"errors"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestVolumeIsGoneOnlyIfRemovedOrIfEveryServerDeniesIt(t *testing.T) {
	inWorld(t, 1, 6, func(t *testing.T, w *world) {
		e, err := w.createAt(1)
		if err != nil {
			t.Fatal(err)
		}
		want := func(when, name string, id record.VolumeID, gone bool) {
			t.Helper()
			if got := w.at(0).manager().Presence(t.Context(), name, id); got.Gone != gone {
				t.Errorf("%s: got %+v, want gone %v", when, got, gone)
			}
		}
		unknown, bystander := record.VolumeID{9}, w.at(4)
		w.at(5).door, w.at(5).hung = true, true
		want("it runs", "vol0", e.UUID, false)
		want("it runs, by name", "vol0", record.VolumeID{}, false)
		want("only a door is silent", "vol0", unknown, true)
		want("only a door is silent, by name", "other", record.VolumeID{}, true)
		bystander.manager().Lose(unknown, "lost", errors.New("damaged"))
		want("its entry is damaged", "lost", unknown, false)

		bystander.hung, w.at(2).hung, w.at(3).hung = true, true, true
		former := w.at(1).manager()
		if err := former.Evict(t.Context(), former.Server.Volume("vol0")); err != nil {
			t.Fatal(err)
		}
		want("only a former member answers", "vol0", e.UUID, false)
		want("servers are silent, by name", "other", record.VolumeID{}, false)

		w.at(2).hung, w.at(3).hung = false, false
		if _, err := w.at(2).manager().Remove(t.Context(), "vol0", true); err != nil {
			t.Fatal(err)
		}
		want("it was removed", "vol0", e.UUID, true)
		want("it was renamed, and removed", "old-name", e.UUID, true)
		want("a namesake was removed", "vol0", record.VolumeID{8}, false)
	})
}
