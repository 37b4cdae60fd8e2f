package lifecycle

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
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
		w.locked(func() { w.at(5).hung = true })
		w.at(0).manager().Directory.Put((&directory.Server{ID: w.at(5).id, Profile: directory.Profile{Addr: "f:1", Door: true}}).Entry())
		w.settle()
		want("it runs", "vol0", e.UUID, false)
		want("it runs, by name", "vol0", record.VolumeID{}, false)
		want("only a door is silent", "vol0", unknown, true)
		want("only a door is silent, by name", "other", record.VolumeID{}, true)
		bystander.manager().Lose(unknown, "lost", errors.New("damaged"))
		want("its entry is damaged", "lost", unknown, false)

		w.locked(func() { bystander.hung, w.at(2).hung, w.at(3).hung = true, true, true })
		former := w.at(1).manager()
		if err := former.Evict(t.Context(), former.Server.Volume("vol0")); err != nil {
			t.Fatal(err)
		}
		want("only a former member answers", "vol0", e.UUID, false)
		want("servers are silent, by name", "other", record.VolumeID{}, false)

		w.locked(func() { w.at(2).hung, w.at(3).hung = false, false })
		if _, err := w.at(2).manager().Remove(t.Context(), "vol0", Forced); err != nil {
			t.Fatal(err)
		}
		want("it was removed", "vol0", e.UUID, true)
		want("it was renamed, and removed", "old-name", e.UUID, true)
		want("a namesake was removed", "vol0", record.VolumeID{8}, false)
	})
}

func TestOldNameIsFreeOnlyOnceEveryMasterKnows(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		e, err := w.createAt(0)
		w.frozen = true
		if err = errors.Join(err, rename(t.Context(), w.at(1).manager(), "vol0", "vol9")); err != nil {
			t.Fatal(err)
		}
		if err := w.at(2).manager().Available(t.Context(), "vol0"); err == nil {
			t.Error("the old name is free, although a later master could still confirm it")
		}
		w.mu.Lock()
		w.settings[e.UUID] = "names=2:vol9" // as if the master had died after this step
		w.mu.Unlock()
		w.settle()
		if err := w.at(2).manager().Available(t.Context(), "vol0"); err != nil {
			t.Errorf("the roster has freed the name: %v", err)
		}
	})
}

func TestRemovedVolumeKeepsItsNameUntilHalfOfItsMembersStop(t *testing.T) {
	inWorld(t, 1, 5, func(t *testing.T, w *world) {
		if _, err := w.createAt(0); err != nil {
			t.Fatal(err)
		}
		w.at(1).kill()
		w.at(2).kill()
		if _, err := w.at(0).manager().Remove(t.Context(), "vol0", Override{}); err == nil || w.at(3).manager().Available(t.Context(), "vol0") == nil {
			t.Errorf("the name is free while two of three members could serve it: %v", err)
		}
		w.settle()
		if err := w.at(3).manager().Available(t.Context(), "vol0"); err != nil || len(w.names()) > 0 {
			t.Errorf("after their return: %v", err)
		}
	})
}

func TestOldNameWaitsForTheClientOfADeadMember(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		_, err := w.createAt(0)
		w.at(2).run.Volume("vol0").(*fakeVolume).clients["vol0"] = true
		if err = errors.Join(err, rename(t.Context(), w.at(0).manager(), "vol0", "vol9")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(volume.OldNameKept)
		w.at(2).kill()
		for _, wantFree := range []bool{false, true} {
			if time.Sleep(volume.OldNameKept * 2 / 3); (w.at(1).manager().Available(t.Context(), "vol0") == nil) != wantFree {
				t.Errorf("the old name is free: %v", !wantFree)
			}
		}
	})
}

func TestStartedServerHearsItsPeersBeforeItsOwnMasterConfirmsAName(t *testing.T) {
	inWorld(t, 1, 7, func(t *testing.T, w *world) {
		if _, err := w.createAt(0); err != nil {
			t.Fatal(err)
		}
		w.settle()
		for i := range 3 {
			w.at(i).kill()
		}
		_, err := w.at(3).manager().Remove(t.Context(), "vol0", Forced)
		now, again := w.createAt(3)
		if err = errors.Join(err, again); err != nil {
			t.Fatal(err)
		}
		for i := 3; i < 7; i++ {
			w.at(i).kill()
		}
		w.at(0).start()
		var links sync.WaitGroup
		defer links.Wait()
		links.Go(func() {
			time.Sleep(100 * time.Millisecond)
			for i := 3; i < 7; i++ {
				w.at(i).start()
			}
		})
		if id, err := w.at(0).manager().Resolve(t.Context(), "vol0", record.VolumeID{}, false); id != now.UUID {
			t.Errorf("the name opens %v, want %v: %v", id, now.UUID, err)
		}
	})
}

func TestServerThatStartsAloneOpensTheVolumeThatItLeads(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		e, _ := w.createAt(0)
		w.settle()
		for i := range 3 {
			w.at(i).kill()
		}
		w.at(0).start()
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		if id, err := w.at(0).manager().Resolve(ctx, "vol0", record.VolumeID{}, false); id != e.UUID {
			t.Errorf("the name opens %v: %v", id, err)
		}
	})
}

// Server a removed its outdated copy with 0.2.0, after the volume had left d and e as well. It is a member again.
func TestRemovalByAStaleRosterDoesNotSpread(t *testing.T) {
	inWorld(t, 1, 5, func(t *testing.T, w *world) {
		e, _ := w.createAt(0)
		w.settle()
		a := w.at(0).manager()
		own, _ := a.Entry(e.UUID)
		own.Change, own.Members = 1, []record.ServerID{a.ID, w.at(3).id, w.at(4).id}
		if err := a.removeHere(a.Server.ByID(e.UUID), &own); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		if w.at(1).run.ByID(e.UUID) == nil {
			t.Error("the volume is removed on its other members")
		}
	})
}
