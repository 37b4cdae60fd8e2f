package sim

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the event heap. Does: fills a server's disks, nearly or completely and across restarts, and checks that
// the master then gives no sequence number to a record that takes space. Goes to: the state machine, as Space and
// saved.Start.Free.
//
// Like sick.go, it has its own timers and random stream.

// drawFull decides how often disks fill up in a schedule.
func (s *Sim) drawFull(opt Options) {
	r := s.dice.full
	if every := pick(r, 100*time.Millisecond, 400*time.Millisecond); chance(r, 0.25) && !opt.off(fFullDisk) {
		s.prof.full = every
		s.at(int64(s.prof.first)+exp(r, every), event{what: evFull})
	}
}

// fillUp fills a random server's disks.
func (s *Sim) fillUp() {
	if s.calm {
		return
	}
	r := s.dice.full
	s.at(exp(r, s.prof.full), event{what: evFull})
	n, left, long := s.nodes[r.IntN(len(s.nodes))], 1+int64(r.IntN(1<<12)), exp(r, 8*peerTimeout)
	left += pick[int64](r, 0, 0, 0, replica.SpaceReserve, 3*replica.SpaceReserve)
	if s.now < s.quiet || !n.up || n.full != 0 {
		return
	}
	s.hit(fFullDisk, n)
	s.logf(n.i, "disks have %d bytes left, for %v", left, time.Duration(long))
	n.full = left
	n.post(replica.Space{Free: left})
	s.at(long, event{what: evUndo, n: n.i, a: uint64(fFullDisk)})
}

// emptied ends the fault that filled n's disks, and reports the free space to its state machine.
func (n *node) emptied() {
	if n.full != 0 && n.up {
		n.post(replica.Space{Free: n.s.prof.free})
	}
	n.full = 0
}

// checkSpace checks that a master with a full disk gives no sequence number to a record that takes space (rule M11). A
// Space event applies only to later steps.
func (s *Sim) checkSpace(n *node, ev replica.Event, stores []saved.Store) {
	if sp, ok := ev.(replica.Space); ok {
		n.knownFree = sp.Free
		return
	}
	if len(stores) == 0 || n.knownFree == 0 || n.knownFree >= replica.SpaceReserve || n.rep.Status(n.now()).Role != wire.RoleMaster {
		return // Only a master is checked, because a candidate may fetch records that its journal lost.
	}
	for i := range stores {
		for _, rec := range stores[i].Records {
			if rec.Epoch == n.rep.Epoch() && rec.Epoch.Server == n.id && (rec.Kind == record.KindWrite || rec.Kind == record.KindZero) {
				s.fail("no number without space", "%v numbers %d, a %v, with %d bytes left", n.id, rec.Seq, rec.Kind, n.knownFree)
			}
		}
	}
}
