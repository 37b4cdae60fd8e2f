package sim

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

// In some schedules images start with content, and the operator creates the volume by init: keeping one
// image's content, zeroing it, or slowly copying a file. After a crash the command is repeated until a volume
// exists. The volume's initial state must be that image's content when the command returned. The operator may
// also start and cancel an init on another server, which writes that image even if the volume exists by then.

// initKind selects the content with which the init command creates the volume.
type initKind uint8

const (
	initKeep initKind = iota // keep the image's content
	initZero
	initFrom // copy the content of a file
)

// initRun models the server's work on an init command in progress, outside the state machine.
type initRun struct {
	kind     initKind
	step     int    // number of sectors written
	id       uint64 // the id of the event that awaits the state machine's answer: first InitStart, then Init
	written  bool
	canceled bool // the operator will cancel the command after the image is written
}

// seedImages writes random content to some servers' images, and schedules the command init, which creates the volume.
func (s *Sim) seedImages() {
	r := s.dice.bits
	for _, n := range s.nodes {
		if r.IntN(2) == 0 {
			for i := range n.image.size {
				if r.IntN(2) == 0 {
					n.image.set(i, s.foreign(i))
				}
			}
			n.image.beginSync()
			n.image.endSync()
		}
	}
	s.oper.creator = s.nodes[r.IntN(len(s.nodes))]
	s.at(r.Int64N(int64(2*peerTimeout)), event{what: evInit, n: s.oper.creator.i})
}

// foreign returns a new value for a sector that no client wrote. It registers a dummy request for that value.
func (s *Sim) foreign(sector int) uint64 {
	q := &request{id: uint64(len(s.reqs)), lo: sector, n: 1}
	s.reqs = append(s.reqs, q)
	return q.id
}

// repeatInit has the operator repeat the command init, which creates the volume, until the volume exists.
func (o *operator) repeatInit(s *Sim) {
	n := o.creator
	s.at(int64(peerTimeout)+exp(s.dice.bits, 2*peerTimeout), event{what: evInit, n: n.i})
	for _, m := range s.nodes {
		if !m.journal.os.hard.State.Epoch.IsZero() {
			// The volume exists. Try init only on a server that knows so and will refuse.
			if n.up && !n.broken() && n.initRun == nil && !n.rep.Status(n.now()).Blank && s.dice.bits.IntN(4) == 0 {
				o.next++
				n.initRun = &initRun{id: o.next}
				n.post(replica.InitStart{ID: o.next})
			}
			return
		}
	}
	if n.up && !n.broken() && n.initRun == nil {
		n.beginInit(initKind(s.dice.bits.IntN(3)), false)
	}
	if m := s.nodes[s.dice.bits.IntN(len(s.nodes))]; m != n && m.up && !m.broken() && m.initRun == nil {
		m.beginInit(initFrom, true)
	}
}

// beginInit starts the command init on n, which creates the volume with the content that kind selects. If canceled is
// set, the operator will cancel the command after the image is written. beginInit does nothing if n already has the
// volume, or if two servers would then be creating it.
func (n *node) beginInit(kind initKind, canceled bool) {
	o := &n.s.oper
	if !n.rep.Status(n.now()).Blank || !canceled && n.s.beingCreated() {
		return
	}
	o.next++
	n.initRun = &initRun{kind: kind, id: o.next, canceled: canceled}
	n.s.hit(fInit, n)
	n.s.logf(n.i, "init, kind %d", kind)
	n.post(replica.InitStart{ID: o.next})
}

// beingCreated reports whether any server is creating the volume with a command init that will not be canceled. The
// simulator then starts no second such command, because concurrent creations on servers that cannot reach each other
// are out of scope.
func (s *Sim) beingCreated() bool {
	return slices.ContainsFunc(s.nodes, func(n *node) bool { return n.initRun != nil && !n.initRun.canceled })
}

// stepInit writes the next few sectors of the volume's initial content, for the command init that is running on n.
// After the last sector it has the state machine create the volume, unless the operator cancels the command.
func (n *node) stepInit() {
	f := n.initRun
	r := n.s.dice.bits
	if f == nil || n.ill {
		return
	}
	if f.kind == initKeep {
		f.step = n.image.size
	}
	for k := 1 + r.IntN(4); k > 0 && f.step < n.image.size; k-- {
		v := uint64(0)
		if f.kind == initFrom && r.IntN(2) == 0 {
			v = n.s.foreign(f.step)
		}
		n.image.set(f.step, v)
		f.step++
	}
	if f.step < n.image.size {
		n.after(exp(r, 10*time.Millisecond), event{what: evInitStep})
		return
	}
	n.image.beginSync()
	n.image.endSync()
	if f.canceled {
		n.s.logf(n.i, "init is called off")
		n.initRun = nil
		n.post(replica.InitEnd{})
		return
	}
	n.s.oper.next++
	f.id = n.s.oper.next
	f.written = true
	n.post(replica.Init{ID: f.id})
}

// initialized handles the state machine's answer to a step of the command init, which creates the volume. After the
// event InitStart it begins to write the image. After Init it gives the oracle the volume's initial content.
func (s *Sim) initialized(n *node, err error) {
	if err == nil && !n.initRun.written {
		n.after(int64(time.Millisecond), event{what: evInitStep})
		return
	}
	n.initRun = nil
	if err != nil {
		s.coverage.note(ntInitRefused)
		return
	}
	s.coverage.note(ntInit)
	l := s.truth.timelines[0]
	if l.last() > 0 {
		s.fail("a volume is created once", "%v creates it; it has %d records", n.id, l.last())
		return
	}
	for i := range l.vers {
		for _, v := range l.vers[i] { // Discard the initial content of an earlier creation that a power cut undid.
			s.reqs[v.val].kind = 0
		}
		l.vers[i] = nil
		v := n.image.val[i]
		if v == 0 {
			continue
		}
		l.vers[i] = []version{{0, v}}
		q := s.reqs[v]
		q.kind = reqWrite
		q.inv = -1
		q.res = -1
		q.copies = 1
	}
}
