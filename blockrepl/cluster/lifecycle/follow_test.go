package lifecycle

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// createOnFirst creates a volume on the first n servers.
func (w *world) createOnFirst(n int, name string) datadir.Entry {
	e := datadir.Entry{Name: name, UUID: record.VolumeID{7}, Size: 512, Servers: w.ids()[:n], OnDegraded: "majority"}
	if err := w.at(0).manager().Create(w.t.Context(), e, false, false); err != nil {
		w.t.Fatal(err)
	}
	time.Sleep(time.Second)
	return e
}

func TestBlankCopyOfANonMemberIsDroppedUnlessItIsInvited(t *testing.T) {
	inWorld(t, 1, 4, func(t *testing.T, w *world) {
		e, master, d := w.createOnFirst(3, "v"), w.at(0), w.at(3)
		master.kill()
		own := e
		own.Servers, own.State = w.ids(), datadir.EntryLiving // as after a rejoin
		if err := d.manager().add(t.Context(), own, true); err != nil {
			t.Fatal(err)
		}
		w.locked(func() { d.run.set[e.UUID].blank, w.ending = true, true })
		if time.Sleep(2 * BirthTimeout); d.run.ByID(e.UUID) == nil {
			t.Fatal("the copy is dropped although no master has confirmed the members")
		}
		if err := w.at(1).manager().invite(t.Context(), e, new(roster.Roster), d.id, roster.Copy); err != nil {
			t.Fatal(err)
		}
		master.start()
		if time.Sleep(BirthTimeout / 2); d.run.ByID(e.UUID) == nil {
			t.Fatal("the copy is dropped just after an invitation")
		}
		if time.Sleep(BirthTimeout); d.run.ByID(e.UUID) != nil || d.manager().Has(e.UUID) {
			t.Error("the copy stays")
		}
	})
}

func TestRefusalOfAPeerDoesNotConfirmItsVolume(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		e, peer := w.createOnFirst(1, "v"), w.at(0)
		meet := func() (bool, error) { return w.at(2).manager().Meet(t.Context(), "v", e.UUID, peer.id, roster.Copy) }
		if same, err := meet(); !same || err != nil {
			t.Errorf("the peer answers: %v, %v", same, err)
		}
		w.locked(func() { peer.busy = true })
		if same, err := meet(); same || err == nil {
			t.Errorf("the peer is busy: %v, %v", same, err)
		}
		w.locked(func() { peer.plain = true })
		if same, err := meet(); !same || err != nil {
			t.Errorf("the peer cannot be asked: %v, %v", same, err)
		}
	})
}
