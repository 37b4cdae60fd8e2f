package team_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

func TestBacklogBeyondTheBoundGoesOnAShortDisk(t *testing.T) {
	inSite(t, 3, func(s *site) { s.wantBoundedBacklogs(func() { s.Stop(2, true) }) })
}

func TestBacklogForTheArchiveBeyondTheBoundGoesOnAShortDisk(t *testing.T) {
	store := &stalledStore{MemoryStore: storetest.NewMemoryStore()}
	inSiteWith(t, 1, func(o *server.Options) { o.Archive = &uploader.Options{Store: store} }, func(s *site) {
		s.wantBoundedBacklogs(func() {
			time.Sleep(2 * time.Minute) // in virtual time, for the first bases
			store.stalled.Store(true)
		})
	})
}

// stalledStore refuses log segments once it has stalled.
type stalledStore struct {
	*storetest.MemoryStore
	stalled atomic.Bool
}

func (s *stalledStore) Put(ctx context.Context, name string, b []byte, once bool) error {
	if s.stalled.Load() && strings.Contains(name, objstore.SegmentsDir) {
		return errors.New("the store has stalled")
	}
	return s.MemoryStore.Put(ctx, name, b, once)
}

// wantBoundedBacklogs calls stall, which must make records pile up, and checks that a short disk costs only the project
// beyond its bound its backlog.
func (s *site) wantBoundedBacklogs(stall func()) {
	s.create(s.ann, "shop-db")
	s.create(s.bob, "ci-db")
	s.setBound("shop", 64*mib)
	stall()
	s.settle()
	// backlog writes 8 MiB, and returns a function that says whether the first of these writes is still kept.
	backlog := func(name string) func() bool {
		v := s.Servers[0].Volume(name)
		before := v.State().Committed
		conn := s.ConnectTo(0, name)
		defer conn.Close()
		for range 128 {
			s.Must(nil, conn.Change(volume.OpWrite, 0, servertest.Noise(s.rng, 64<<10), 0))
		}
		return func() bool {
			_, err := v.Journal().Get(before + 1)
			return err == nil
		}
	}
	shopKeeps, ciKeeps := backlog("shop-db"), backlog("ci-db")
	s.settle()
	if !ciKeeps() {
		s.T.Error("ci has lost its backlog, although the disks have room")
	}
	s.leave(-8 * mib) // these journals have no reserve, so the disk is short no earlier
	s.settle()
	if !shopKeeps() || ciKeeps() {
		s.T.Errorf("shop keeps its backlog: %v; ci: %v; want only shop", shopKeeps(), ciKeeps())
	}
}
