package sim

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/journal/record"
)

// timeline is one order of committed records as observed by the oracle, with the replies to clients. Normally
// there is one. Another may fork off only if the operator accepted an announced loss.
type timeline struct {
	index  int          // its index in truth.timelines
	parent *timeline    // the timeline that it forked from; nil for the first
	fork   record.Seq   // it equals parent through this sequence number
	led    record.Epoch // the epoch of the master that began it
	recs   []*record.Record
	ops    map[opKey]record.Seq
	seqs   map[uint64]record.Seq // the lowest sequence number of each request; if nil, request.seq has it
	vers   [sectorsMax][]version
	size   int
	epoch  record.Epoch // the epoch of the newest record
	done   record.Seq   // the highest sequence number of any write answered so far
}

// opKey identifies a client operation, which must get at most one sequence number (rule M8).
type opKey struct {
	origin                record.ServerID
	attachment, operation uint64
}

// version is the value that a sector has from sequence number seq on.
type version struct {
	seq record.Seq
	val uint64
}

func (l *timeline) last() record.Seq { return record.Seq(len(l.recs)) }

// end is the position of the last record.
func (l *timeline) end() record.Pos {
	if len(l.recs) == 0 {
		return record.Pos{}
	}
	return l.recs[len(l.recs)-1].Pos()
}

// holds reports whether this timeline's record with sequence number q has the header checksum sum.
func (l *timeline) holds(q record.Seq, sum uint64) bool {
	return q == 0 || q <= l.last() && l.recs[q-1].Sum == sum
}

// at returns the value that a sector has on this timeline after record q.
func (l *timeline) at(sector int, q record.Seq) uint64 {
	v := l.vers[sector]
	for i := len(v) - 1; i >= 0; i-- {
		if v[i].seq <= q {
			return v[i].val
		}
	}
	return 0
}

// seqOf returns the sequence number of request q on this timeline, or zero. If a resent request was committed several
// times, it returns the lowest.
func (l *timeline) seqOf(q *request) record.Seq {
	if l.seqs == nil {
		return q.seq
	}
	return l.seqs[q.id]
}

// add appends a committed record.
func (l *timeline) add(s *Sim, rec *record.Record) {
	l.recs = append(l.recs, rec)
	l.epoch = rec.Epoch
	if rec.Kind == record.KindResize {
		if int(rec.Length/sectorBytes) < l.size {
			s.fail("the volume never shrinks", "number %d resizes it from %d sectors to %d", rec.Seq, l.size, rec.Length/sectorBytes)
		}
		l.size = min(int(rec.Length/sectorBytes), sectorsMax)
	}
	if !rec.Kind.ChangesImage() {
		return
	}
	key := opKey{rec.Origin, rec.Attachment, rec.Operation}
	if q, twice := l.ops[key]; twice {
		s.fail("numbered once", "operation %d of attachment %d through %v is numbers %d and %d", rec.Operation, rec.Attachment, rec.Origin, q, rec.Seq)
		return
	}
	l.ops[key] = rec.Seq
	lo := int(rec.Offset / sectorBytes)
	k := int(rec.Length / sectorBytes)
	for i := range k {
		l.vers[lo+i] = append(l.vers[lo+i], version{rec.Seq, value(rec, i)})
	}
	q := s.reqs[rec.Time]
	switch {
	case l.seqs == nil && q.seq == 0:
		q.seq = rec.Seq
	case l.seqs != nil && l.seqs[q.id] == 0:
		l.seqs[q.id] = rec.Seq
	}
}

// branch returns a new timeline that equals l through sequence number p.
func (l *timeline) branch(s *Sim, p record.Seq) *timeline {
	b := &timeline{parent: l, fork: p, ops: map[opKey]record.Seq{}, seqs: map[uint64]record.Seq{}, size: s.prof.sectors}
	for i := range l.vers {
		if v := l.vers[i]; len(v) > 0 && v[0].seq == 0 {
			b.vers[i] = append(b.vers[i], v[0]) // the initial content
		}
	}
	for _, rec := range l.recs[:p] {
		b.add(s, rec)
	}
	b.done = min(l.done, p)
	return b
}

// holding returns a timeline whose record q has the header checksum sum, or nil. It prefers n's own timeline.
func (t *truth) holding(n *node, q record.Seq, sum uint64) *timeline {
	if n.timeline.holds(q, sum) {
		return n.timeline
	}
	for i := len(t.timelines) - 1; i >= 0; i-- {
		if t.timelines[i].holds(q, sum) {
			return t.timelines[i]
		}
	}
	return nil
}

// lost reports whether the truncation in st makes n quarantine a committed record that differs from its new master's.
// It considers the records through sequence number last.
func (t *truth) lost(n *node, st *saved.Store, last record.Seq) bool {
	if len(t.timelines) == 1 || st.Hard == nil || index(st.Hard.Following.Server) < 0 {
		return false
	}
	master := &t.s.nodes[index(st.Hard.Following.Server)].journal.os
	for q := max(st.Cut.Seq+1, n.journal.os.first); q <= min(last, n.journal.os.last.Seq); q++ {
		rec := n.journal.os.get(q)
		if t.holding(n, q, rec.Sum) != nil && master.sumAt(q) != rec.Sum && q >= master.first {
			return true
		}
	}
	return false
}

// timelineOf returns the timeline of a server that starts: the one that holds the last committed record of its journal.
func (t *truth) timelineOf(n *node) *timeline {
	j := &n.journal.os
	for q := j.last.Seq; q+1 >= j.first && q > 0; q-- {
		if l := t.holding(n, q, j.sumAt(q)); l != nil {
			return l
		}
	}
	return n.timeline
}

// top returns the timeline with the newest epoch.
func (t *truth) top() *timeline {
	top := t.timelines[0]
	for _, l := range t.timelines[1:] {
		if top.epoch.Less(l.epoch) {
			top = l
		}
	}
	return top
}

func (t *truth) last() record.Seq { return t.top().last() }

// forked starts a new timeline, because master n commits rec under a sequence number that is taken already. It returns
// nil if the operator never accepted that loss.
func (t *truth) forked(n *node, rec *record.Record, c record.Seq) *timeline {
	// Find the last record that n's journal shares with an existing timeline.
	from := n.timeline
	p := rec.Seq - 1
	prev := rec.Prev
	for !from.holds(p, prev) {
		if l := t.holding(n, p, prev); l != nil {
			from = l
			break
		}
		r := n.find(p)
		if r == nil {
			return nil
		}
		p--
		prev = r.Prev
	}
	allowed := t.givenUp(from.recs[p:])
	b := t.part(from, p)
	var mine []*record.Record
	for q := p + 1; q <= c; q++ {
		r := n.find(q)
		if r == nil {
			t.timelines = t.timelines[:b.index]
			return nil
		}
		mine = append(mine, r)
		if q < rec.Seq {
			b.add(t.s, r)
		}
	}
	if !allowed && !t.givenUp(mine) {
		t.timelines = t.timelines[:b.index]
		return nil
	}
	t.s.logf(n.i, "continues alone: its line parts from the other after number %d; there it ends at %d", p, from.last())
	t.s.coverage.note(ntFork)
	return b
}

// part adds a new timeline that equals l through sequence number p, and returns it.
func (t *truth) part(l *timeline, p record.Seq) *timeline {
	b := l.branch(t.s, p)
	b.index = len(t.timelines)
	t.timelines = append(t.timelines, b)
	return b
}

// givenUp reports whether the operator has accepted the loss of records in a fork that involves recs. That is so if one
// of their epochs was begun or continued by a command that warned of the loss.
func (t *truth) givenUp(recs []*record.Record) bool {
	for _, rec := range recs {
		if rec.Kind == record.KindEpoch && t.wild[rec.Epoch] != "" || t.alone[rec.Epoch] {
			return true
		}
	}
	return false
}

// begin is called when request q is first sent. It notes in q which writes were answered by then, because a read must
// see those.
func (t *truth) begin(q *request) {
	for _, l := range t.timelines {
		q.floors = append(q.floors, l.done)
	}
	q.before = append(q.before, t.newest[q.lo:q.lo+q.n]...)
}

// floor returns the lowest sequence number whose state the read q may show on timeline l. That is the number of the
// last write completed on l before q began.
func (q *request) floor(l *timeline) record.Seq {
	if l.index < len(q.floors) {
		return q.floors[l.index]
	}
	return min(q.floor(l.parent), l.fork) // l forked after the read began
}
