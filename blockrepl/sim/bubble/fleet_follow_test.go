package bubble

import (
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/follow"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

// A verifying client stays at a slave, which must become the master, and not early. Right after each handover a
// server loses power: first the new master, then any.
func TestMastersFollowWritersUnderFaults(t *testing.T) {
	if testing.Short() {
		t.Skip("plays minutes of writes")
	}
	first := seedOf()
	for seed := first; seed < first+uint64(max(1, *fleets/2)) && !t.Failed(); seed++ {
		inFleet(t, seed, 3, 1, func(f *fleet) {
			s := &fleetSchedule{fleet: f, rng: f.rand('w')}
			f.create("v", client.CreateRequest{Copies: 2 + s.rng.IntN(2), HealAfterSeconds: new(int64)})
			v := f.all()[0]
			for round := range 2 {
				f.settle()
				victim := s.drawMaster(v)
				if v.at.Store(nil); round > 0 {
					victim = s.pick()
				}
				victim.crash(s.rng.IntN(101))
				s.linger(5 * peerTimeout)
				s.restart(victim)
			}
			f.settle()
		})
	}
}

// drawMaster sends the client of a settled volume to a slave, waits until that leads, and returns it.
func (s *fleetSchedule) drawMaster(v *fleetVolume) *machine {
	status := s.lead(v.name)
	slaves := slices.DeleteFunc(slices.Clone(s.machines), func(m *machine) bool {
		member, _ := status.Config.Member(m.id)
		return member.Role != roster.Copy || m.id == status.Self
	})
	slave, began := slaves[s.rng.IntN(len(slaves))], time.Now()
	v.at.Store(new(slave.name))
	s.until(peerTimeout/10, func() string {
		if s.lead(v.name).Self != slave.id {
			return "the master has not followed its writer to " + slave.name
		}
		return ""
	})
	if took := time.Since(began); took < follow.MasterAfter {
		s.errorf("the master has followed its writer after only %v", took)
	}
	return slave
}
