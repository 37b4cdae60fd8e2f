package lifecycle

import (
	"errors"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// withRemoved calls f with three servers that keep the removed volume db.
func withRemoved(t *testing.T, f func(t *testing.T, w *world, e *datadir.Entry)) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		if err := w.create(t.Context(), 0, "db"); err != nil {
			t.Fatal(err)
		}
		w.settle()
		if _, err := w.at(0).manager().Remove(t.Context(), "db", Override{}); err != nil {
			t.Fatal(err)
		}
		w.settle()
		w.locked(func() { w.ending = true })
		w.storeRoster("abc", 1, "abc")
		f(t, w, &w.at(0).manager().Removed()[0])
	})
}

// storeRoster sets the last roster of some servers. Each letter of at and inSync is a server.
func (w *world) storeRoster(at string, number uint64, inSync string) {
	r := &roster.Roster{Epoch: record.Epoch{Counter: 1, Server: record.MustServerID(inSync[:1])}, Number: number}
	for _, id := range inSync {
		r.InSync = append(r.InSync, roster.Server{ID: record.MustServerID(string(id))})
	}
	for _, id := range at {
		w.locked(func() { w.nodes[record.MustServerID(string(id))].last = r })
	}
}

// The deletion comes after the undelete's first checks, as it can when the lock between them has failed.
func TestUndeleteFailsIfADeletionHasOvertakenIt(t *testing.T) {
	for deleted, want := range map[int]directory.VolumeState{2: directory.Removed, 3: directory.Gone} {
		withRemoved(t, func(t *testing.T, w *world, e *datadir.Entry) {
			l := w.at(2).manager()
			d := undeleted(l.latest(e.UUID), "db")
			for i := range deleted {
				if err := w.at(i).manager().discardHere(t.Context(), e); err != nil {
					t.Error(err)
				}
			}
			err := l.commitName(t.Context(), d, false)
			w.settle()
			if now, _ := l.listing(e.UUID); !errors.Is(err, errCopiesDeleted) || now.State != want || len(w.names()) > 0 {
				t.Errorf("%d copies are deleted: got %v and %+v", deleted, err, now.Naming)
			}
			if _, err := l.Restore(t.Context(), "db", true); (err == nil) != (want == directory.Removed) {
				t.Errorf("%d copies are deleted: the forced undelete gives %v", deleted, err)
			}
		})
	}
}

func TestLateDeletionSparesTheCopiesThatAnUndeleteHasCounted(t *testing.T) {
	withRemoved(t, func(t *testing.T, w *world, e *datadir.Entry) {
		l := w.at(2).manager()
		d := undeleted(l.latest(e.UUID), "db")
		d.Pending = true
		if err := l.confirmCopies(t.Context(), d, false); err != nil {
			t.Error(err)
		}
		if err := w.at(0).manager().discardHere(t.Context(), e); !errors.Is(err, ErrInUse) {
			t.Errorf("the deletion gives %v", err)
		}
		w.at(1).manager().Expire(t.Context(), RemovedKept)
		w.settle()
		if names := w.names(); len(names) != 1 {
			t.Errorf("the volumes are %q", names)
		}
	})
}

func TestRemovedVolumeIsGoneOnlyWithItsLastCopy(t *testing.T) {
	withRemoved(t, func(t *testing.T, w *world, e *datadir.Entry) {
		for i, want := range []directory.VolumeState{directory.Removed, directory.Removed, directory.Gone} {
			l := w.at(i).manager()
			err := l.DiscardCopyEarly(t.Context(), e)
			d, _ := l.listing(e.UUID)
			if c := l.findCopies(t.Context(), d); err != nil || d.State != want || len(c.kept) != 2-i {
				t.Errorf("deletion %d gives %v, the state %s and the copies %+v", i, err, d.State, c)
			}
		}
	})
}

func TestCopyIsDeletedAloneAndLeavesTheVolumeOnlyIfTheOthersHaveAllWrites(t *testing.T) {
	for name, c := range map[string]struct {
		full             int
		informed, inSync string // of the second roster
		section, gone    bool
	}{
		"c knows of its exclusion":   {informed: "abc", inSync: "ab"},
		"c has missed its exclusion": {informed: "ab", inSync: "ab"},
		"the outdated copy goes":     {full: 2, informed: "ab", inSync: "ab"},
		"no other copy is in sync":   {informed: "abc", inSync: "a", gone: true},
		"a tombstone stays":          {informed: "abc", inSync: "abc", section: true, gone: true},
	} {
		withRemoved(t, func(t *testing.T, w *world, e *datadir.Entry) {
			w.storeRoster(c.informed, 2, c.inSync)
			e.Shadows = c.section
			l := w.at(c.full).manager()
			err := l.DiscardCopyEarly(t.Context(), e)
			w.settle()
			d, _ := l.listing(e.UUID)
			if kept := w.at(1).manager().Keeps("db"); err != nil || (d.State == directory.Gone) != c.gone || !kept {
				t.Errorf("%s: got %v and the state %s, and b keeps its copy: %v", name, err, d.State, kept)
			}
		})
	}
}

func TestSilentMemberStopsAnUndeleteOnlyOfAVolumeThatIsGone(t *testing.T) {
	a, b, c := record.MustServerID("a"), record.MustServerID("b"), record.MustServerID("c")
	var d directory.Volume
	d.Members = []directory.Seat{{ID: a, Role: roster.Copy}, {ID: b, Role: roster.Copy}, {ID: c, Role: roster.Witness}}
	for _, row := range []struct {
		state   directory.VolumeState
		kept    []record.ServerID
		refused bool
	}{
		{directory.Removed, []record.ServerID{c}, false},
		{directory.Gone, []record.ServerID{b}, true},
		{directory.Gone, []record.ServerID{b, c}, false},
	} {
		d.State = row.state
		found := copies{kept: row.kept}
		if err := found.checkUndelete(&d, false); (err != nil) != row.refused || found.checkUndelete(&d, true) != nil {
			t.Errorf("%+v: got %v", row, err)
		}
	}
}

func TestFullDiskCostsOnlyItsOwnCopyWhileAMemberIsSilent(t *testing.T) {
	withRemoved(t, func(t *testing.T, w *world, e *datadir.Entry) {
		w.at(2).kill()
		err := w.at(0).manager().DiscardCopyEarly(t.Context(), e)
		w.at(2).start()
		if a, b := w.at(0).manager().Keeps("db"), w.at(1).manager().Keeps("db"); err != nil || a || !b {
			t.Errorf("got %v; a keeps its copy: %v, b: %v", err, a, b)
		}
	})
}
