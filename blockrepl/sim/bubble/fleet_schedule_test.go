package bubble

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/follow"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

var fleets = flag.Int("fleets", 2, "how many random fleets run")

// Servers die for good, return late, hang, fill up, crash in a loop, restart in turn and are drained while others
// heal. At most one is newly lost at a time, so every volume and snapshot must survive. Even seeds play eight servers. Odd ones
// play four or five, where witnesses and former copies occupy the few servers that fit; half of these have a
// single volume, so that journals can hang.
func TestFleetsHealAndDrain(t *testing.T) {
	first := seedOf()
	if testing.Short() {
		*fleets = 1
	}
	for seed := first; seed < first+uint64(*fleets) && !t.Failed(); seed++ {
		n, volumes := []int{8, 4, 8, 5, 8, 5, 8, 4}[seed%8], []int{5, 3, 5, 1}[seed%4]
		inFleet(t, seed, n, 1+int(seed%3), func(f *fleet) {
			s := &fleetSchedule{fleet: f, rng: f.rand('f'), small: n < 8}
			for i := range volumes {
				q := client.CreateRequest{Copies: 2 + s.rng.IntN(2)}
				if s.small && s.rng.IntN(3) > 0 {
					q.Tags = []string{"ssd"}
				}
				f.create(fmt.Sprint("v", i), q)
			}
			f.all()[0].stays.Store(int64(follow.MasterAfter * 3 / 2)) // its master follows it
			f.judged.Store(true)
			if !f.mayHang() { // old contents are a second writer of a journal that hangs
				for _, v := range f.all() {
					v.snapshots.every.Store(20)
				}
			}
			for range 4 {
				s.episode()
			}
			f.bootAll()
			f.settle()
			f.wantSnapshots()
			f.wantSilence()
		})
	}
}

type fleetSchedule struct {
	*fleet
	rng   *rand.Rand
	small bool     // a drain or a heal may find no server
	dead  *machine // since an earlier episode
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
	if s.small {
		s.reviveDead()
	} else {
		for range s.rng.IntN(3) {
			drained = append(drained, s.pick(drained...))
			s.drain(drained[len(drained)-1], true)
		}
	}
	s.linger(4 * peerTimeout)
	victim := s.pick(drained...)
	switch s.rng.IntN(8) {
	case 0: // it returns at about the time of its replacement
		victim.crash(s.rng.IntN(101))
		time.Sleep(fleetHealAfter)
		s.linger(6 * peerTimeout)
		s.restart(victim)
	case 1:
		s.fillDisk(victim)
		s.awaitVerdict()
	case 2:
		if !s.mayHang() {
			s.crashLoop(victim, 2*peerTimeout, 0)
		} else {
			s.hangDisk(victim)
		}
		s.awaitVerdict()
	case 3:
		s.crashLoop(victim, peerTimeout/2+time.Duration(s.rng.Int64N(int64(4*peerTimeout))), time.Duration(s.rng.Int64N(int64(3*peerTimeout))))
		s.aggravate(victim)
	default:
		victim.crash(s.rng.IntN(101))
		if s.dead != nil {
			s.linger(fleetHealAfter)
			s.restart(s.dead)
		}
		s.dead = victim
		s.aggravate(victim)
	}
	for _, undo := range s.undo {
		undo()
	}
	if s.awaitVerdict(); !s.small {
		s.settle(slices.DeleteFunc(append(drained, s.dead), func(m *machine) bool { return m == nil })...)
	}
	time.Sleep(3 * peerTimeout) // for the links of a server that has just restarted
	for _, m := range drained {
		s.drain(m, false)
	}
}

// reviveDead starts the dead machine, which then has former copies, and often no space beyond them.
func (s *fleetSchedule) reviveDead() {
	m := s.dead
	if s.dead = nil; m == nil {
		return
	}
	s.restart(m)
	if s.settle(); s.rng.IntN(3) > 0 {
		s.limitImages(m)
	}
}

// aggravate adds a second fault while a lost server is being replaced, and waits for the oracle.
func (s *fleetSchedule) aggravate(lost *machine) {
	switch s.rng.IntN(4) {
	case 0:
		s.hangDisk(s.pick(lost))
	case 1:
		others := slices.DeleteFunc(slices.Clone(s.machines), func(m *machine) bool { return m == lost || m.process() == nil })
		s.restartInTurn(others, 4*peerTimeout, s.rng.IntN(2) == 0)
	default:
		s.disturbMove(lost)
	}
	s.awaitVerdict()
}

// disturbMove strikes in the middle of a move: the new member hangs or fills up, or it or the master loses power.
func (s *fleetSchedule) disturbMove(lost *machine) {
	name, move := s.nextMove(2*fleetHealAfter, peerTimeout/20)
	if name == "" {
		return
	}
	m, fault := s.host(move.To.String()), s.rng.IntN(4)
	if master := s.lead(name).Self; fault == 0 && !master.IsZero() {
		m = s.host(master.String())
	}
	switch s.linger(peerTimeout / 4); {
	case m == lost:
	case fault == 2:
		s.hangDisk(m)
	case fault == 3:
		s.fillDisk(m)
	default:
		m.crash(s.rng.IntN(101))
		s.linger(time.Duration(1+s.rng.IntN(2)*8) * 3 * peerTimeout)
		s.restart(m)
	}
}

func (f *fleet) restart(m *machine) {
	if err := m.boot(); err != nil {
		f.fatalf("start %s: %v", m.name, err)
	}
}

// nextMove waits for a move to start, and returns "" if none does in time.
func (f *fleet) nextMove(within, poll time.Duration) (volume string, move roster.Move) {
	seen := len(f.eventsOf(client.EventMove))
	for began := time.Now(); time.Since(began) < within; time.Sleep(poll) {
		if list := f.eventsOf(client.EventMove); len(list) > seen {
			e := list[seen]
			return e.Volume, roster.Move{From: f.host(e.Args["from"]).id, To: f.host(e.Args["to"]).id}
		}
	}
	return "", move
}
