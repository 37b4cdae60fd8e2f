package lifecycle

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// createAt creates vol0 on three servers, beginning with server first.
func (w *world) createAt(first int) (datadir.Entry, error) {
	e := datadir.Entry{Name: "vol0", UUID: record.VolumeID{1, byte(first)}, Size: 512, Servers: w.ids()[first : first+3], OnDegraded: "majority"}
	return e, w.at(first).manager().Create(w.t.Context(), e, false, false)
}

func TestLocateSkipsHungServersThenAsksOnlyMembers(t *testing.T) {
	inWorld(t, 1, 12, func(t *testing.T, w *world) {
		e, err := w.createAt(8)
		if err != nil {
			t.Fatal(err)
		}
		w.locked(func() { w.at(1).hung, w.at(8).hung = true, true })
		l, bystander, began := w.at(0).manager(), w.at(2), time.Now()
		locate := func(name string, id record.VolumeID) {
			t.Helper()
			if at, err := l.Locate(t.Context(), name, id); err != nil || at.ID != e.UUID || !slices.Equal(at.Members, e.Servers) {
				t.Errorf("Locate(%q, %v) = %+v, %v; want %v on %v", name, id, at, err, e.UUID, e.Servers)
			}
		}
		locate("old-name", e.UUID)
		locate("vol0", record.VolumeID{})
		bystander.asked = 0
		locate("vol0", record.VolumeID{})
		if took := time.Since(began); bystander.asked > 0 || took > 2*masterHeadStart {
			t.Errorf("a server without the volume got %d requests, and the lookups took %v", bystander.asked, took)
		}
		if at, err := l.Locate(t.Context(), "vol0", record.VolumeID{9}); !errors.Is(err, ErrNotFound) {
			t.Errorf("another id under the same name: %+v, %v", at, err)
		}
	})
}

func TestVolumesWithoutACommonServerCannotShareAName(t *testing.T) {
	inWorld(t, 1, 7, func(t *testing.T, w *world) {
		w.locked(func() { w.at(6).hung = true }) // both commands wait for it, so they overlap
		var errs [2]error
		var both sync.WaitGroup
		for i := range errs {
			both.Go(func() { _, errs[i] = w.createAt(3 * i) })
		}
		both.Wait()
		created := 0
		for i, err := range errs {
			if err != nil { // the operator tries again
				_, err = w.createAt(3 * i)
			}
			if err == nil {
				created++
			}
		}
		if created != 1 {
			t.Errorf("%d volumes are called vol0, want 1; the first tries ended with %v", created, errs)
		}
	})
}
