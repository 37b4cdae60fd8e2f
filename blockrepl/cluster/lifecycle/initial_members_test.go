package lifecycle

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestHungMemberIsAbsent(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		w.locked(func() { w.at(0).hung = true })
		e := datadir.Entry{Name: "vol0", UUID: record.VolumeID{7}, Size: 512, Servers: w.ids(), OnDegraded: "majority"}
		err := w.at(1).manager().ChooseInitialMembers(t.Context(), &e)
		if err != nil || roster.Names(e.Servers) != "b a c" || roster.Names(roster.IDs(e.Absent)) != "a" {
			t.Errorf("servers %v, absent %v: %v", e.Servers, e.Absent, err)
		}
	})
}

// Server b has missed the withdrawal of a creation, and greets c.
func TestUndoneCreationIsNotRevivedByTheAbsentMember(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		e := datadir.Entry{Name: "vol0", UUID: record.VolumeID{7}, Size: 512, Servers: w.ids(), OnDegraded: "majority"}
		q := createRequest{subject: subject{e}, Absent: []roster.Server{{ID: w.at(2).id}}}
		if _, err := addPart.Call(t.Context(), w.at(1).run.relay, w.at(1).id, q); err != nil {
			t.Fatal(err)
		}
		w.at(2).manager().Rejoin(Membership{Name: e.Name, ID: e.UUID, Members: w.ids(), Role: roster.Copy, Joined: true, Unproven: true})
		time.Sleep(time.Second)
		if w.at(2).manager().Has(e.UUID) {
			t.Error("the absent member has added a volume that never committed")
		}
		w.settle()
		w.wantNoTrace()
	})
}

// Bug: the entry outlasted an image that could not be removed, and the next start created the volume after all.
func TestUndoneCreationStaysUndoneIfItsImageCannotBeRemoved(t *testing.T) {
	inWorld(t, 1, 2, func(t *testing.T, w *world) {
		a := w.at(0)
		e := datadir.Entry{Name: "vol0", UUID: record.VolumeID{7}, Size: 512, Servers: w.ids(), OnDegraded: "majority"}
		if err := a.manager().add(t.Context(), e, false); err != nil {
			t.Fatal(err)
		}
		w.locked(func() { a.broken = true })
		if born, err := a.manager().withdraw(t.Context(), &e); born || err == nil {
			t.Fatalf("born: %v, error: %v", born, err)
		}
		if kept, _ := a.manager().Entry(e.UUID); !kept.IsRemoved() {
			t.Errorf("a start would run the volume: it is %s", kept.State)
		}
		w.locked(func() { a.broken = false })
		a.manager().Expire(t.Context(), expiryEvery)
		if err := w.create(t.Context(), 0, "vol0"); err != nil {
			t.Error(err)
		}
		w.wantNoTrace()
	})
}
