package sim

import (
	"errors"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: faults.go, and any reader of an unreadable record. Does: models the real server's repair, which asks each
// peer in turn for the record and accepts it if it fits the chain of checksums. Goes to: stream.go and image.go on
// success; otherwise Unreadable, or Failed if the record was to be applied.
//
// A record's header stays readable. The last record of a journal is never damaged here, because a start would take that
// for a torn write, which the fault lose-tail covers.

// These are the real server's retry limits for the repair of a record, scaled to peerTimeout.
const (
	mendTries = 10
	mendAgain = peerTimeout / 4
	mendWait  = peerTimeout
)

var errRot = errors.New("the model record cannot be read")

// spot is a record of a journal that cannot be read from the disk.
type spot struct {
	record.Pos
	hard bool // an I/O error that no repair can fix while it lasts
}

// spotAt returns the damage of the record with sequence number q, or nil if the record can be read.
func (j *journal) spotAt(q record.Seq) *spot {
	for i := range j.rot {
		if p := &j.rot[i]; p.Seq == q {
			if rec := j.os.get(q); rec != nil && rec.Sum == p.Sum {
				return p
			}
		}
	}
	return nil
}

// heal makes the damaged records for which f returns true readable again.
func (j *journal) heal(f func(*spot) bool) {
	if len(j.rot) > 0 {
		j.rot = slices.DeleteFunc(j.rot, func(p spot) bool { return f(&p) })
	}
}

// unreadable returns the first record in from..to that is neither in memory nor readable, or nil.
func (n *node) unreadable(from, to record.Seq) *spot {
	if len(n.journal.rot) == 0 {
		return nil
	}
	for q := from; q <= to && q < n.ring; q++ {
		if p := n.journal.spotAt(q); p != nil {
			return p
		}
	}
	return nil
}

// needsRecord reports whether n's journal has lost a record that its image would need after a power cut.
func (n *node) needsRecord() bool {
	d := &n.journal.durable
	return slices.ContainsFunc(n.journal.rot, func(p spot) bool {
		return p.Seq > d.hard.Checkpoint && p.Seq <= d.last.Seq || d.hard.Resync != nil
	})
}

// hopeless reports whether n's image needs a damaged record that no peer can supply. That can happen because peers keep
// only the records that n has not acknowledged, and n's image may lag behind its acknowledgements.
func (s *Sim) hopeless(n *node) bool {
	d := &n.journal.durable
	return slices.ContainsFunc(n.journal.rot, func(p spot) bool {
		return p.Seq > d.hard.Checkpoint && p.Seq <= d.last.Seq && !slices.ContainsFunc(s.nodes, func(m *node) bool {
			rec := m.journal.durable.get(p.Seq)
			return m != n && rec != nil && rec.Sum == p.Sum && m.journal.spotAt(p.Seq) == nil
		})
	})
}

// othersNeedRecord reports whether a server other than n has a damaged record that its image needs. n may hold the only
// good copy of that record.
func (s *Sim) othersNeedRecord(n *node) bool {
	return slices.ContainsFunc(s.nodes, func(m *node) bool { return m != n && m.needsRecord() })
}

// lacking reports whether another server has lost record q and would need it after a power cut.
func (s *Sim) lacking(n *node, q record.Seq) bool {
	return slices.ContainsFunc(s.nodes, func(m *node) bool {
		d := &m.journal.durable
		return m != n && (q > d.hard.Checkpoint || d.hard.Resync != nil) && m.journal.spotAt(q) != nil
	})
}

// spoil makes some of n's journal records unreadable. It picks records that are checkpointed and that no peer needs, or
// records that a peer holds. Other faults then leave that peer's data alone (see mayLoseData), so that only one disk at a
// time loses more than its image can replace.
func (s *Sim) spoil(n *node) {
	r := s.dice.rot
	d := &n.journal.durable
	if len(d.recs) < 2 {
		return
	}
	back := pick(r, len(d.recs)-1, 4)
	from := d.last.Seq - 1 - record.Seq(r.IntN(min(back, len(d.recs)-1)))
	to := min(from+pick[record.Seq](r, 0, 0, 1, 4), d.last.Seq-1)
	hard := r.IntN(4) == 0
	var list []spot
	for q := from; q <= to; q++ {
		rec := d.get(q)
		if got := n.journal.os.get(q); got == nil || got.Sum != rec.Sum || n.journal.spotAt(q) != nil {
			continue
		}
		if s.lacking(n, q) || (q > d.hard.Checkpoint || d.hard.Resync != nil) && (s.prof.careless || s.othersNeedRecord(n) || !s.elsewhere(n, rec)) {
			continue
		}
		list = append(list, spot{rec.Pos(), hard})
	}
	if len(list) == 0 {
		return
	}
	s.hit(fRot, n)
	n.journal.rot = append(n.journal.rot, list...)
	if r.IntN(2) == 0 {
		n.ring = n.journal.os.last.Seq + 1 // drop the records from memory too, so that they must be read from disk
	}
	s.logf(n.i, "records from %v to %v cannot be read (hard %v), memory from %v", list[0].Seq, list[len(list)-1].Seq, hard, n.ring)
	if hard {
		s.at(exp(r, 10*peerTimeout), event{what: evUndo, n: n.i, a: uint64(fRot)})
	}
}

// elsewhere reports whether a member other than n holds every commit and a durable, readable copy of rec.
func (s *Sim) elsewhere(n *node, rec *record.Record) bool {
	return slices.ContainsFunc(s.nodes, func(m *node) bool {
		got := m.journal.durable.get(rec.Seq)
		return m != n && s.member(m) && m.up && !m.unwell() && m.aside == nil && s.complete(m) &&
			got != nil && got.Sum == rec.Sum && m.journal.spotAt(rec.Seq) == nil
	})
}

// reader is the purpose for which a record is needed.
type reader uint8

const (
	forPeer   reader = iota // the record is to be sent to a peer
	forImage                // the record is to be applied to the image
	forLookup               // the state machine wants the record's checksum
)

// mending is a repair in progress, which fetches a damaged record, and any damaged records that directly follow it,
// from a peer.
type mending struct {
	id    uint64
	seq   record.Seq // the record that the reader needs
	at    record.Seq // the record being fetched; each one verifies its predecessor
	peer  int        // the peer being asked
	tries int
	what  reader
	gen   uint64 // the applier's count of resets when the repair began; a later reset makes the repair obsolete
	hard  bool   // the cause is an I/O error, which fetching the record cannot fix
	began int64
}

// mend starts to fetch the damaged record seq from the peers, unless a repair of that record for the same purpose is
// running.
func (n *node) mend(p *spot, seq record.Seq, what reader) {
	for _, m := range n.mends {
		if m.seq == seq && m.what == what {
			return
		}
	}
	n.mendID++
	m := &mending{id: n.mendID, seq: seq, what: what, gen: n.app.gen, hard: p.hard, peer: -1, began: n.s.now}
	n.mends = append(n.mends, m)
	n.s.logf(n.i, "record %v cannot be read (hard %v, to be applied %v)", p.Seq, p.hard, what == forImage)
	if what == forPeer {
		n.post(replica.Mending{Seq: seq})
	}
	if p.hard {
		d := int64(mendAgain)
		if what != forPeer {
			d = 0
		}
		n.mendLater(m, d)
		return
	}
	n.mendNext(m)
}

func (n *node) mendLater(m *mending, d int64) {
	n.after(d, event{what: evMend, a: m.id, b: uint64(m.tries)<<8 | uint64(m.peer+1)})
}

// mendTimer continues the repair of a damaged record after a peer has not answered in time, or after the pause between
// two attempts.
func (n *node) mendTimer(ev *event) {
	i := slices.IndexFunc(n.mends, func(m *mending) bool { return m.id == ev.a })
	if i < 0 {
		return
	}
	m := n.mends[i]
	if ev.b != uint64(m.tries)<<8|uint64(m.peer+1) {
		return // the timer is stale, because the peer has answered
	}
	if n.paused {
		n.after(n.wakes(), *ev)
		return
	}
	if m.hard {
		n.mendEnd(m, false)
		return
	}
	n.mendNext(m)
}

// mendNext asks the next linked peer for the damaged record. After the last peer it pauses and starts over, up to
// mendTries times.
func (n *node) mendNext(m *mending) {
	for m.peer++; m.peer < len(n.s.nodes); m.peer++ {
		if n.s.linkOf[n.i][m.peer] == nil {
			continue
		}
		for m.at = m.seq; n.journal.spotAt(m.at+1) != nil; {
			m.at++
		}
		n.fetch(m)
		return
	}
	m.tries++
	if m.tries == mendTries || len(n.s.nodes) == 1 {
		n.mendEnd(m, false)
		return
	}
	m.peer = -1
	n.mendLater(m, int64(mendAgain))
}

func (n *node) fetch(m *mending) {
	l := n.s.linkOf[n.i][m.peer]
	if l == nil {
		n.mendNext(m)
		return
	}
	n.s.send(n, l.session, &wire.Fetch{Seq: m.at})
	n.mendLater(m, int64(mendWait))
}

// serveFetch answers a peer's request for a journal record. The answer is empty if n cannot read the record.
func (n *node) serveFetch(session uint64, f *wire.Fetch) {
	if n.paused {
		return
	}
	out := &wire.Fetched{Seq: f.Seq}
	if rec := n.journal.os.get(f.Seq); rec != nil && n.unreadable(f.Seq, f.Seq) == nil {
		out.Records = append(out.Records, rec)
	}
	n.s.send(n, session, out)
}

// fetched handles a peer's answer to the request for a damaged record. It accepts only the record with the expected
// checksum, and otherwise asks the next peer.
func (n *node) fetched(from int8, f *wire.Fetched) {
	for _, m := range slices.Clone(n.mends) {
		if m.hard || m.at != f.Seq || m.peer != int(from) {
			continue
		}
		ours := n.journal.os.get(f.Seq)
		if len(f.Records) != 1 || ours == nil || ours.Sum != f.Records[0].Sum || n.journal.spotAt(f.Seq+1) != nil {
			n.mendNext(m)
			continue
		}
		n.journal.heal(func(p *spot) bool { return p.Seq == f.Seq && !p.hard })
		m.at--
		if m.at >= m.seq {
			n.fetch(m)
			continue
		}
		n.mendEnd(m, true)
	}
}

// mendEnd ends the repair of a record. It resumes the reader that waited for the record, or reports the failure to the
// state machine.
func (n *node) mendEnd(m *mending, mended bool) {
	n.mends = slices.DeleteFunc(n.mends, func(o *mending) bool { return o == m })
	n.s.logf(n.i, "record %v is mended: %v, after %v", m.seq, mended, time.Duration(n.s.now-m.began))
	if mended {
		n.s.coverage.note(ntMended)
	}
	switch {
	case m.what == forLookup:
		n.looked(m.seq)
	case m.what == forImage && n.app.gen != m.gen:
	case m.what == forImage && mended:
		n.app.stuck = false
		n.applyMore()
	case m.what == forImage && m.hard:
		n.failRead(errRot)
	case m.what == forImage:
		n.post(replica.Unreadable{Seq: m.seq, Apply: true})
	case mended:
		n.post(replica.Mending{})
		for j := range n.s.nodes {
			if c := &n.cursors[j]; c.next != 0 {
				n.armPump(int8(j))
			}
		}
	default:
		n.s.coverage.note(ntUnreadable)
		n.post(replica.Unreadable{Seq: m.seq})
	}
}

// failRead fails n because it cannot read a journal record. It schedules a restart, by which time a peer may have the
// record.
func (n *node) failRead(err error) {
	n.s.coverage.note(ntFailedRead)
	n.dead = true
	n.post(replica.Failed{What: "journal", Err: err})
	n.s.at(exp(n.s.dice.rot, 6*peerTimeout), event{what: evUndo, n: n.i, a: uint64(fSickDisk), b: uint64(n.run)})
}
