package sim

import (
	"errors"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the event heap. Does: fails an image's fsync, write or read, or fills its disk, and models the real
// server's response. On a full disk the server waits. Other errors fail the server until a later restart, with two
// exceptions: a read that no other server can serve returns an error, and a read for a peer's resync goes unanswered.
// Goes to: the state machine, as Failed.
//
// It has its own timers and random stream, so it does not perturb other faults.

var errImage = errors.New("the model image fails")

// sickness is the failure mode of an image's disk.
type sickness uint8

const (
	sickNone  sickness = iota
	sickSync           // the next fsync fails
	sickWrite          // the next write fails in its middle
	sickFull           // writes fail until there is space again
	sickRead           // some sectors cannot be read until they are written
	sicknesses
)

// drawSick decides how often images fail in a schedule.
func (s *Sim) drawSick(opt Options) {
	r := s.dice.sick
	s.prof.sick = 0
	if every := pick(r, 100*time.Millisecond, 300*time.Millisecond); chance(r, 0.2) && !opt.off(fSickImage) {
		s.prof.sick = every
		s.at(int64(s.prof.first)+exp(r, every), event{what: evSick})
	}
}

// sicken injects the next image failure.
func (s *Sim) sicken() {
	if s.calm {
		return
	}
	r := s.dice.sick
	s.at(exp(r, s.prof.sick), event{what: evSick})
	n, kind, long := s.nodes[r.IntN(len(s.nodes))], 1+sickness(r.IntN(int(sicknesses)-1)), exp(r, 6*peerTimeout)
	if s.now < s.quiet || !n.up || n.unwell() || n.spared > s.now {
		return
	}
	s.hit(fSickImage, n)
	s.logf(n.i, "image falls sick, kind %d, for %v", kind, time.Duration(long))
	n.sick = kind
	switch kind {
	case sickFull:
		if r.IntN(2) == 0 { // In half of the cases the server has not yet noticed that the disk is full.
			n.post(replica.Space{Free: s.prof.free, Image: n.imageSpace()})
		}
	case sickRead:
		for i := range n.image.size {
			if r.IntN(4) == 0 {
				n.image.bad |= 1 << i
			}
		}
	}
	s.at(long, event{what: evUndo, n: n.i, a: uint64(fSickImage)})
}

// recover ends the fault of the disk that holds n's image. A server that has failed still needs a restart.
func (n *node) recover() {
	if n.sick == sickFull && n.up {
		n.post(replica.Space{Free: n.s.prof.free})
	}
	n.sick = sickNone
	n.image.bad = 0
}

// imageSpace returns the free space that a server reports for an image whose file system is full.
func (n *node) imageSpace() wire.ImageSpace { return wire.ImageSpace{Bytes: 1, At: n.app.applied} }

// broken reports whether n's journal or image has failed. Its state machine may not know that yet.
func (n *node) broken() bool { return n.dead || n.ill }

// unwell reports whether n is broken or may soon be.
func (n *node) unwell() bool { return n.broken() || n.sickDisk || n.sick != sickNone }

// failImage marks n's image as failed, which keeps n out of the volume, and schedules a restart.
func (n *node) failImage(t notable) {
	n.ill = true
	n.app.busy = false
	n.s.coverage.note(t)
	n.s.logf(n.i, "image fails: %s", notableNames[t])
	n.post(replica.Failed{What: "image", Err: errImage})
	n.s.at(exp(n.s.dice.sick, 4*peerTimeout), event{what: evUndo, n: n.i, a: uint64(fSickDisk), b: uint64(n.run)})
}

// refuses reports whether an image write fails now. needsSpace is true if the write allocates space.
func (n *node) refuses(needsSpace bool) bool {
	return n.sick == sickWrite || n.sick == sickFull && needsSpace
}

// writeFails handles a failed write. On a full disk the write is retried until there is space.
func (n *node) writeFails() {
	if n.sick == sickFull {
		n.s.coverage.note(ntImageFull)
		n.app.torn = true
		n.app.early = false
		return
	}
	n.sick = sickNone
	n.failImage(ntImageWrite)
}

// syncFails handles a failed image fsync.
func (n *node) syncFails() {
	n.sick = sickNone
	n.image.failSync(n)
	if n.copying.saving && n.copying.synced {
		n.s.coverage.note(ntCopyLost)
	}
	n.failImage(ntImageSync)
}

// takesSpace reports whether a record may need blocks that the image does not have.
func takesSpace(rec *record.Record) bool {
	return rec.Kind.ChangesImage() && rec.Kind != record.KindTrim
}

// hasBadSector reports whether any of the k sectors from sector lo on is unreadable.
func (m *image) hasBadSector(lo, k int) bool {
	return m.bad != 0 && m.bad>>lo&(1<<k-1) != 0
}

// failSync models a failed fsync. Each dirty sector either stays dirty or loses its writeback. In the latter
// case the disk holds the old value or an intermediate one, and the page cache shows either that or the
// newest value, marked clean, so that no later fsync writes it.
func (m *image) failSync(n *node) {
	r := n.s.dice.sick
	for i := range m.since {
		k := len(m.since[i])
		if k == 0 {
			continue
		}
		what := r.IntN(3)
		if what == 0 {
			continue
		}
		if j := r.IntN(k + 1); j < k {
			m.durable[i] = m.since[i][j]
		}
		m.since[i] = m.since[i][:0]
		if what == 1 {
			m.clean |= 1 << i
		} else {
			m.val[i] = m.durable[i]
		}
	}
}

// evict drops from the page cache some or all sectors whose writeback failed, so that reads see the values on the disk.
func (m *image) evict(n *node, all bool) {
	for i := 0; m.clean != 0 && i < sectorsMax; i++ {
		if m.clean>>i&1 != 0 && (all || n.s.dice.sick.IntN(2) == 0) {
			m.val[i] = m.durable[i]
			m.clean &^= 1 << i
		}
	}
}

// failClientRead handles a client's read of unreadable sectors. If n is the only in-sync server, it returns an error to the
// client. Otherwise n fails.
func (n *node) failClientRead(q *request, c *client) bool {
	if !n.rep.Alone() {
		n.failImage(ntImageRead)
		return true
	}
	n.s.coverage.note(ntReadError)
	n.s.at(n.s.latency(), event{what: evReply, n: n.i, p: c.i, a: q.id, b: c.conn.id<<1 | 1})
	return true
}
