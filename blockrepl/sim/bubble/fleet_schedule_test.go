package bubble

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

var fleets = flag.Int("fleets", 2, "how many random fleets run")

// Servers die for good, return late, fill up, restart and are drained while others heal. At most one is newly
// lost at a time, so every volume must survive.
func TestFleetsHealAndDrain(t *testing.T) {
	first := seedOf()
	if testing.Short() {
		*fleets = 1
	}
	for seed := first; seed < first+uint64(*fleets) && !t.Failed(); seed++ {
		inFleet(t, seed, 8, 1+int(seed%3), func(f *fleet) {
			s := &fleetSchedule{fleet: f, rng: f.rand('f')}
			for i := range 5 {
				f.create(fmt.Sprint("v", i), client.CreateRequest{Copies: 2 + s.rng.IntN(2)})
			}
			for range 4 {
				s.episode()
			}
			f.bootAll()
			f.settle()
			f.wantSilence()
		})
	}
}

type fleetSchedule struct {
	*fleet
	rng  *rand.Rand
	dead *machine // since an earlier episode
}

// pick returns a running machine other than the given ones.
func (s *fleetSchedule) pick(except ...*machine) *machine {
	list := slices.DeleteFunc(slices.Clone(s.machines), func(m *machine) bool { return m.process() == nil || slices.Contains(except, m) })
	return list[s.rng.IntN(len(list))]
}

func (s *fleetSchedule) linger(most time.Duration) {
	time.Sleep(time.Duration(s.rng.Int64N(int64(most))))
}

func (s *fleetSchedule) episode() {
	var drained []*machine
	for range s.rng.IntN(3) {
		m := s.pick(drained...)
		s.must("/v1/drain", client.DrainRequest{Server: m.name})
		drained = append(drained, m)
	}
	s.linger(4 * peerTimeout)
	victim := s.pick(drained...)
	switch s.rng.IntN(4) {
	case 0: // it returns at about the time of its replacement
		victim.crash(s.rng.IntN(101))
		time.Sleep(fleetHealAfter)
		s.linger(6 * peerTimeout)
		s.restart(victim)
		s.settle(drained...)
	case 1:
		s.tracef("the disk of %s fills up", victim.name)
		victim.process().disk.leave(0)
		time.Sleep(2 * fleetHealAfter)
		s.linger(fleetHealAfter)
		victim.process().disk.leave(ampleSpace)
		s.settle(drained...)
	default:
		victim.crash(s.rng.IntN(101))
		if s.dead != nil {
			s.linger(fleetHealAfter)
			s.restart(s.dead)
		}
		s.dead = victim
		s.disturbMove()
		s.settle(append(drained, victim)...)
	}
	time.Sleep(3 * peerTimeout) // for the links of a server that has just restarted
	for _, m := range drained {
		s.must("/v1/drain", client.DrainRequest{Server: m.name, Undo: true})
	}
}

// disturbMove cuts the power of a server in the middle of a move, and restarts it.
func (s *fleetSchedule) disturbMove() {
	name, move := s.nextMove(2 * fleetHealAfter)
	if name == "" {
		return
	}
	m := s.host(move.To.String())
	if master := s.lead(name).Self; s.rng.IntN(2) == 0 && !master.IsZero() {
		m = s.host(master.String())
	}
	if s.linger(peerTimeout / 2); m != s.dead {
		m.crash(s.rng.IntN(101))
		s.linger(3 * peerTimeout)
		s.restart(m)
	}
}

func (f *fleet) restart(m *machine) {
	if err := m.boot(); err != nil {
		f.fatalf("start %s: %v", m.name, err)
	}
}

// nextMove waits for a move to start, and returns "" if none does in time.
func (f *fleet) nextMove(within time.Duration) (volume string, move roster.Move) {
	seen := len(f.eventsOf(client.EventMove))
	for began := time.Now(); time.Since(began) < within; time.Sleep(peerTimeout / 20) {
		if list := f.eventsOf(client.EventMove); len(list) > seen {
			e := list[seen]
			return e.Volume, roster.Move{From: f.host(e.Args["from"]).id, To: f.host(e.Args["to"]).id}
		}
	}
	return "", move
}
