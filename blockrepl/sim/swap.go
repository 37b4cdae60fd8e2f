package sim

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
)

// Comes from: the event heap. Does: restarts a server with the wrong image, as if its disk were not mounted or a copy
// had been restored, and puts the right image back later. After the faults have stopped, the wrong image may stay if
// another server has every committed record. Goes to: the server's start, as saved.Start.ImageMismatch.
//
// Like sick.go, it has its own timers and random stream.

// drawSwap decides how often images are swapped. It never combines with a careless operator, who would
// promote the wrong image.
func (s *Sim) drawSwap(opt Options) {
	r := s.dice.swap
	if every := pick(r, 200*time.Millisecond, 600*time.Millisecond); chance(r, 0.15) && !opt.off(fSwapImage) && !s.prof.careless {
		s.prof.swap = every
		s.at(int64(s.prof.first)+exp(r, every), event{what: evSwap})
	}
}

// swap restarts a random server with the wrong image.
func (s *Sim) swap() {
	if s.calm {
		return
	}
	r := s.dice.swap
	s.at(exp(r, s.prof.swap), event{what: evSwap})
	n, long := s.nodes[r.IntN(len(s.nodes))], exp(r, 6*peerTimeout)
	if s.now < s.quiet || !n.up || n.unwell() || n.spared > s.now || n.damaged || n.aside != nil || s.othersNeedRecord(n) {
		return // No swap now. For example, n's resync could delete a record that another server needs.
	}
	st := n.state()
	s.crash(n, true)
	s.at(exp(r, peerTimeout), event{what: evStart, n: n.i})
	if h := &n.journal.os.hard; len(h.Image) == 0 && (h.Resync == nil || h.Resync.Target != 0) {
		return // the server has no samples of its image yet, so it could not detect a swap
	}
	s.coverage.hit(fSwapImage, st)
	right := n.image
	n.aside = &right
	s.disks++
	n.image.disk = s.disks
	for i := range n.image.size { // The wrong image differs from the right one in only some sectors.
		if r.IntN(2) == 0 {
			n.image.val[i] = pick(r, 0, s.foreign(i))
		}
	}
	n.image.durable = n.image.val
	s.logf(n.i, "another image is in place of its own, for %v", time.Duration(long))
	s.at(long, event{what: evUndo, n: n.i, a: uint64(fSwapImage)})
}

// putBack restarts n with the image that swap set aside. If n has meanwhile been resynced onto the other image, the
// returned image is now the wrong one, and the two are swapped again later.
func (n *node) putBack() {
	if n.aside == nil {
		return
	}
	n.s.crash(n, true)
	n.image, *n.aside = *n.aside, n.image
	why := n.imageMismatch()
	n.s.logf(n.i, "its image is put back; %s", why)
	if why == "" {
		n.aside = nil
	} else {
		n.s.at(exp(n.s.dice.swap, peerTimeout), event{what: evUndo, n: n.i, a: uint64(fSwapImage)})
	}
	n.s.at(0, event{what: evStart, n: n.i})
}

// samples returns the samples of the image that a checkpoint stores in order to recognize the image later. The model
// uses the disk's id as the only sample.
func (n *node) samples() []saved.Sample {
	if n.s.prof.swap == 0 {
		return nil
	}
	return []saved.Sample{{Len: sectorBytes, Sum: n.image.disk}}
}

// imageMismatch returns a reason if n's image is not the one whose samples its journal has stored, and otherwise "".
func (n *node) imageMismatch() string {
	h := &n.journal.os.hard
	if n.s.prof.swap == 0 || len(h.Image) == 0 || h.Resync != nil && h.Resync.Target == 0 || h.Image[0].Sum == n.image.disk {
		return ""
	}
	return "the image is not what it was"
}

// endSwaps puts the right images back when the faults stop. It leaves some wrong images in place if a resync can
// replace them.
func (s *Sim) endSwaps() {
	for _, n := range s.nodes {
		others := slices.ContainsFunc(s.nodes, func(m *node) bool { return m != n && s.member(m) && s.complete(m) && !m.needsRecord() })
		if n.aside != nil && n.imageMismatch() != "" && (!others || s.dice.swap.IntN(2) == 0) {
			n.putBack()
		}
		n.aside = nil
	}
}
