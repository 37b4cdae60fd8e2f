package team_test

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

func TestBacklogBeyondTheBoundGoesOnAShortDisk(t *testing.T) {
	inSite(t, 3, func(s *site) {
		s.create(s.ann, "shop-db")
		s.create(s.bob, "ci-db")
		s.setBound("shop", 64*mib)
		s.Stop(2, true)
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
				status, err := v.Status(s.T.Context())
				s.Must(status, err)
				return status.First <= before+1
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
	})
}
