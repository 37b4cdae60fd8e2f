package retained

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

// hungRemovals hangs, whatever the context says, for the volumes called "hung".
type hungRemovals struct {
	Removals
	until chan struct{}
}

func (hungRemovals) PlaceOf(e *datadir.Entry) string { return e.Name }

func (h hungRemovals) IsOnFullDisk(e *datadir.Entry) bool {
	if e.Name == "hung" {
		<-h.until
	}
	return true
}

func (h hungRemovals) RemovedBytes(_ context.Context, e *datadir.Entry) (int64, error) {
	h.IsOnFullDisk(e)
	return 5, nil
}

func (h hungRemovals) DiscardRemoved(_ context.Context, e *datadir.Entry) error {
	h.IsOnFullDisk(e)
	return context.Canceled
}

func TestHungStoreDelaysTheDeletionsOnOtherDisksOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		removals := hungRemovals{until: make(chan struct{})}
		defer close(removals.until)
		p, a := directory.Project{ID: "ci"}, new(account)
		s := &shedder{Keeper: &Keeper{accounts: map[string]*account{p.ID: a}}, removals: removals, failed: map[string]error{}}
		began := time.Now()
		for _, name := range []string{"hung", "hung", "sound"} {
			r := removedPart{entry: datadir.Entry{Name: name}, project: p.ID, bytes: 7}
			s.measureOne(t.Context(), r.entry, &r)
			s.removed = append(s.removed, r)
		}
		s.countRemovedLocked()
		lenient := *a
		lenient.Lenient = true
		if i := s.oldestToGo(p, &lenient); i != 2 || a.RemovedBytes != 7+7+5 {
			t.Errorf("a lenient bound takes volume %d, of %d bytes in all", i, a.RemovedBytes)
		}
		s.discard(t.Context(), p, a, s.removed[0])
		if i, bytes, took := s.oldestToGo(p, a), s.accountToShed(p.ID).RemovedBytes, time.Since(began); i != 2 || bytes != 5 || took != patience {
			t.Errorf("after %v, volume %d is next, and %d bytes count", took, i, bytes)
		}
	})
}
