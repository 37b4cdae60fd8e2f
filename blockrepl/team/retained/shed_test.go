package retained

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
)

// hungRemovals hangs, whatever the context says, for the volumes called "hung".
type hungRemovals struct {
	Removals
	until chan struct{}
}

func (hungRemovals) PlaceOf(e *datadir.Entry) string { return e.Name }

func (hungRemovals) DiskOfRemoved(*datadir.Entry) reclaim.Disk { return reclaim.Disk{} }

func (h hungRemovals) hang(e *datadir.Entry) {
	if e.Name == "hung" {
		<-h.until
	}
}

func (h hungRemovals) RemovedBytes(_ context.Context, e *datadir.Entry) (int64, error) {
	h.hang(e)
	return 5, nil
}

func (h hungRemovals) DiscardRemoved(_ context.Context, e *datadir.Entry, _ string) error {
	h.hang(e)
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
		if a.RemovedBytes != 7+7+5 {
			t.Errorf("the removed volumes count with %d bytes", a.RemovedBytes)
		}
		s.discard(t.Context(), p, a, s.removed[0])
		if i, bytes, took := s.oldestToGo(p), s.accountToShed(p.ID).RemovedBytes, time.Since(began); i != 2 || bytes != 5 || took != patience {
			t.Errorf("after %v, volume %d is next, and %d bytes count", took, i, bytes)
		}
	})
}
