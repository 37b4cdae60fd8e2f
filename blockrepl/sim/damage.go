package sim

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// Comes from: faults.go. Does: destroys acknowledged data on one server, in cases that the product must survive:
// another server has every committed record, and some server can detect the loss. Goes to: a restart of the server with
// the data that is left.

// loseData destroys acknowledged data on n, provided that another in-sync server has everything.
func (s *Sim) loseData(f fault, n *node) {
	r := s.dice.fault
	if n.spared > s.now || s.truth.last() == 0 {
		return
	}
	if !s.mayLoseData(n) || f == fOldCopy && n.copyOf == nil {
		if f == fOldCopy {
			s.hit(f, n)
			s.crash(n, true)
			n.copyOf = n.backup()
			s.at(exp(r, peerTimeout), event{what: evStart, n: n.i})
		}
		return
	}
	hurt := func(m *node) bool { return m.damaged }
	blackout := f == fLoseTail && r.IntN(2) == 0 && !slices.ContainsFunc(s.nodes, hurt) && !slices.ContainsFunc(s.nodes, (*node).isStoringRoster)
	if blackout {
		// In a blackout all servers lose power, and n's disk also loses fsynced records. No peer remembers that n had
		// them. The longest journal is still adopted, unless its server is excluded by force first, so hold back other
		// faults.
		s.quiet = s.now + 6*int64(peerTimeout)
		for _, m := range s.nodes {
			m.spared = s.quiet
		}
	} else if f != fReplace {
		// The peers store what n has acknowledged only a little later. One of them must stay up until then, because
		// otherwise the loss is undetectable.
		m := s.witness(n)
		if m == nil {
			return
		}
		if f == fOldCopy && !inState(&n.copyOf.journal.durable.hard.State, m.id) {
			return // Skip the fault, because n could lead from its old copy without asking m, and nobody would detect the loss.
		}
		m.spared = s.now + 3*int64(peerTimeout)
		if n.highWaterFile.durable.Seq < s.truth.last() || f == fOldCopy {
			// n's own high-water marks do not reveal the loss, so its peers must stay reachable. Hold back other
			// faults.
			if !s.othersAreSound(n) {
				return
			}
			s.quiet = m.spared
		}
	}
	s.hit(f, n)
	s.crash(n, true)
	n.damaged = true
	switch f {
	case fReplace:
		s.logf(n.i, "data directory is replaced")
		n.newData()
		n.copyOf = nil
	case fOldCopy:
		s.logf(n.i, "data directory is restored from a copy that ends at %v", n.copyOf.journal.durable.last)
		n.restore(n.copyOf)
		n.copyOf = nil
	case fLoseTail:
		from := n.journal.loseTail(1 + r.IntN(10))
		s.logf(n.i, "journal loses its tail from %v on", from)
	}
	for _, m := range s.nodes {
		if blackout {
			s.crash(m, true)
			s.at(min(exp(r, peerTimeout), 2*int64(peerTimeout)), event{what: evStart, n: m.i})
		}
	}
	s.at(exp(r, peerTimeout), event{what: evStart, n: n.i})
}

// isStoringRoster reports whether n has written a roster that is not durable yet, so that a power cut could change the in-sync
// set.
func (n *node) isStoringRoster() bool {
	os := &n.journal.os.hard
	durable := &n.journal.durable.hard
	return os.State.Epoch != durable.State.Epoch || os.State.Number != durable.State.Number
}

// unnoticed reports whether n has lost fsynced records, and may not know it. Promoting n without its peers would hide
// the loss for good.
func (s *Sim) unnoticed(n *node) bool { return n.damaged && !s.complete(n) }

// othersAreSound reports whether all servers but n are running and fully connected, and no promotion may be in progress.
func (s *Sim) othersAreSound(n *node) bool {
	for _, m := range s.nodes {
		if m != n && (!m.up || m.paused || m.unwell()) {
			return false
		}
		for _, k := range s.nodes {
			if k != m && (s.blocked[m.i][k.i] || k != n && m != n && s.linkOf[m.i][k.i] == nil) {
				return false
			}
		}
	}
	return s.oper.promote == 0 && s.now >= s.oper.until
}

// witness returns another running member that knows of every commit, and so could detect that n has lost data, or nil.
// A paused server does not qualify, because it may have missed an acknowledgement and cannot report it.
func (s *Sim) witness(n *node) *node {
	for _, m := range s.nodes {
		if m != n && s.member(m) && m.up && !m.paused && !m.unwell() && m.rep.Commit() >= s.truth.last() {
			return m
		}
	}
	return nil
}

// backup is an old copy of a data directory.
type backup struct {
	journal   journal
	image     [sectorsMax]uint64
	size      int
	disk      uint64
	highWater highWaterMark
}

func (n *node) backup() *backup {
	b := &backup{image: n.image.val, size: n.image.size, disk: n.image.disk, highWater: n.highWaterFile}
	b.journal.durable, b.journal.os = n.journal.durable.clone(), n.journal.durable.clone()
	return b
}

func (n *node) restore(b *backup) {
	n.journal = b.journal
	n.highWater = b.highWater
	n.highWaterFile = b.highWater
	n.image.init(b.size)
	n.image.val, n.image.durable, n.image.disk = b.image, b.image, b.disk
	n.aside = nil // Forget the swapped-out image, because it may be a later state of the disk that was just restored.
}

// newest returns the newest roster that is in force according to the servers' disks. proposed is a newer roster that
// some server has accepted, or nil.
func (s *Sim) newest() (st, proposed *wire.State) {
	for _, n := range s.nodes {
		for _, c := range []*wire.State{&n.journal.os.hard.State, &n.journal.durable.hard.State} {
			if proposed == nil || newerState(c, proposed) {
				proposed = c
			}
			if (st == nil || newerState(c, st)) && !c.IsZero() && s.accepted(c) {
				st = c
			}
		}
	}
	if st == nil || !newerState(proposed, st) {
		return proposed, nil
	}
	return st, proposed
}

func newerState(a, b *wire.State) bool {
	if c := a.Epoch.Compare(b.Epoch); c != 0 {
		return c > 0
	}
	return a.Number > b.Number
}

// member reports whether n is in the in-sync set and has lost no data, whether or not a proposed change of the roster
// takes effect.
func (s *Sim) member(n *node) bool {
	st, proposed := s.newest()
	in := func(st *wire.State) bool {
		for i := range st.InSync {
			if st.InSync[i].ID == n.id {
				return st.InSync[i] == n.server()
			}
		}
		return false
	}
	return in(st) && (proposed == nil || in(proposed)) && !n.damaged
}

// mayLoseData reports whether n's data may be destroyed, because another server holds every committed record and its own disk
// says that it is in sync. A roster that only n has stored does not count, because it would be lost with n's data.
func (s *Sim) mayLoseData(n *node) bool {
	for _, m := range s.nodes {
		if m != n && s.member(m) && m.up && !m.unwell() && inState(&m.journal.durable.hard.State, m.id) && s.complete(m) {
			return !s.othersNeedRecord(n)
		}
	}
	return false
}
