package sim

import (
	"math"
	"runtime/debug"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// truth is the oracle's record of all commits and all replies to clients.
//
// Reads are checked twice. The first check knows the order: a read must show the state after one number, no
// lower than that of any write completed before it began. The second uses only the clients' observations,
// treating each sector as a register: a read must not return a value that a strictly later write had replaced
// before the read began.
type truth struct {
	s         *Sim
	timelines []*timeline
	wild      map[record.Epoch]string    // the epochs that a careless command began, with the reason
	alone     map[record.Epoch]bool      // the epochs in which a careless operator excluded a server by force
	of        map[record.Epoch]*timeline // the timeline on which each epoch's master last committed

	// For each sector, newest is when the newest answered write began. zeroed is when the last zero or trim was
	// answered, which is tracked because a read cannot tell zeroes apart. Both are valid only while there is one
	// timeline.
	newest [sectorsMax]int64
	zeroed [sectorsMax]int64
}

func stack() string { return string(debug.Stack()) }

func (t *truth) init(s *Sim) {
	t.s = s
	t.wild = map[record.Epoch]string{}
	t.alone = map[record.Epoch]bool{}
	t.of = map[record.Epoch]*timeline{}
	t.timelines = []*timeline{{ops: map[opKey]record.Seq{}, size: s.prof.sectors}}
	for i := range t.newest {
		t.newest[i] = -1
		t.zeroed[i] = -1
	}
}

// watch checks a node for new commits after each step, before its effects are carried out.
func (s *Sim) watch(n *node) {
	s.changing(n)
	c := n.rep.Commit()
	if c == n.seen {
		return
	}
	from := n.seen
	n.seen = c
	if c < from {
		return // a resync restarts the journal at another number
	}
	if n.rep.Epoch().Server != n.id {
		s.checkSlaveCommit(n, c)
		return
	}
	s.truth.commit(n, from, c)
}

// checkSlaveCommit checks that record c, which slave n considers committed, was really committed by a master.
func (s *Sim) checkSlaveCommit(n *node, c record.Seq) {
	t := &s.truth
	rec := n.find(c)
	if rec != nil {
		if l := t.holding(n, c, rec.Sum); l != nil {
			n.timeline = l
			return
		}
	}
	for _, l := range t.timelines {
		if rec == nil && c <= l.last() {
			return
		}
	}
	s.fail("one order", "slave %v takes %d for committed; the last committed number is %d", n.id, c, t.last())
}

// find returns n's record with sequence number q, or nil. It also finds a record that the state machine has asked to
// store, but that is not in the journal yet.
func (n *node) find(q record.Seq) *record.Record {
	for i := len(n.eff.Stores) - 1; i >= 0; i-- {
		st := &n.eff.Stores[i]
		if k := len(st.Records); k > 0 && st.Records[0].Seq <= q && q <= st.Records[k-1].Seq {
			return st.Records[q-st.Records[0].Seq]
		}
		if st.Reset != nil || st.Cut != nil && q > st.Cut.Seq {
			return nil
		}
	}
	return n.journal.os.get(q)
}

// commit records that a master has committed everything through c. An old master may still commit a record
// late, provided that the current master holds the same record under that number.
func (t *truth) commit(n *node, from, c record.Seq) {
	s := t.s
	defer func() { t.of[n.rep.Epoch()] = n.timeline }()
	for q := from + 1; q <= c; q++ {
		rec := n.find(q)
		if rec == nil {
			if q >= n.journal.os.first {
				s.fail("one order", "master %v commits %d and does not have it", n.id, q)
				return
			}
			continue
		}
		// The record is committed already if a timeline holds it, but skip a timeline that a later master began. That
		// master may have adopted the record while its fate was unknown. Master n was paused when it was declared dead,
		// and does not belong to that timeline.
		if l := t.holding(n, q, rec.Sum); l != nil && !n.rep.Epoch().Less(l.led) {
			n.timeline = l
			continue
		}
		l := t.ending(n, rec)
		if l == nil {
			l = t.forked(n, rec, c)
			if l == nil {
				s.conflict(n, q, rec)
				return
			}
		}
		n.timeline = l
		if rec.Epoch.Less(l.epoch) {
			s.fail("epochs monotone", "master %v commits %d of epoch %v after epoch %v", n.id, q, rec.Epoch, l.epoch)
			return
		}
		if e := n.rep.Epoch(); l.led != e && (t.wild[e] != "" || len(t.alone) > 0) {
			l = t.part(l, q-1) // Begin a new timeline, because other servers may not know of this careless epoch.
			l.led = e
			n.timeline = l
		}
		l.add(s, rec)
		t.durable(n, rec)
		if s.failure != nil {
			return
		}
	}
}

// ending returns the timeline whose last record directly precedes rec, or nil.
func (t *truth) ending(n *node, rec *record.Record) *timeline {
	if n.timeline.last() == rec.Seq-1 && n.timeline.end().Sum == rec.Prev {
		return n.timeline
	}
	for _, l := range t.timelines {
		if l.last() == rec.Seq-1 && l.end().Sum == rec.Prev {
			return l
		}
	}
	return nil
}

// durable checks that rec, which master n has committed, is fsynced on every server of the in-sync set in force.
func (t *truth) durable(n *node, rec *record.Record) {
	st, _ := n.rep.InForce()
	for i := range st.InSync {
		m := t.s.nodes[index(st.InSync[i].ID)]
		if m.server() != st.InSync[i] || m.damaged {
			continue
		}
		d := &m.journal.durable
		if rec.Epoch.Less(d.hard.Promised) && (len(t.wild) > 0 || t.s.nodes[index(d.hard.Promised.Server)].holds(rec)) {
			continue // After m acknowledged the record, it was forced off this timeline, or it will receive the record again.
		}
		if !m.holds(rec) {
			t.s.fail("durable everywhere", "master %v commits %d (epoch %v) with %v in sync (state %d of %v), whose journal durably ends at %v", n.id, rec.Seq, rec.Epoch, m.id, st.Number, st.Epoch, d.last)
			return
		}
	}
}

// holds reports whether rec is durable on n: it is in n's journal, or has been trimmed from there.
func (n *node) holds(rec *record.Record) bool {
	d := &n.journal.durable
	got := d.get(rec.Seq)
	return got != nil && got.Sum == rec.Sum || rec.Seq < d.first && d.hard.Resync == nil && d.last.Seq >= rec.Seq
}

// conflict fails the run, because master n has committed rec under sequence number q, which another committed record
// has.
func (s *Sim) conflict(n *node, q record.Seq, rec *record.Record) {
	was := n.timeline.recs[min(q, n.timeline.last())-1]
	s.fail("nothing is lost", "master %v of epoch %v commits %d as %016x; committed before was %016x of epoch %v", n.id, n.rep.Epoch(), q, rec.Sum, was.Sum, was.Epoch)
}

// applying checks that a record is committed and durable before it reaches an image.
func (s *Sim) applying(n *node, q record.Seq, rec *record.Record) bool {
	switch {
	case rec == nil:
		s.fail("applied is kept", "%v applies %d, which its journal does not hold (%d..%d)", n.id, q, n.journal.os.first, n.journal.os.last.Seq)
	case s.truth.holding(n, q, rec.Sum) == nil:
		s.fail("nothing uncommitted in an image", "%v applies %d as %016x of epoch %v, committed is %v in epoch %v", n.id, q, rec.Sum, rec.Epoch, s.truth.top().end(), s.truth.top().epoch)
	default:
		if d := n.journal.durable.get(q); (d == nil || d.Sum != rec.Sum) && q >= n.journal.durable.first {
			s.fail("durable before applied", "%v applies %d, which is not durable in its journal", n.id, q)
			return false
		}
		return true
	}
	return false
}

// storing checks a write to n's journal: sequence numbers must have no gaps, each record must name its predecessor's
// checksum, and epochs must never decrease.
func (s *Sim) storing(n *node, st *saved.Store) {
	last := n.journal.os.last
	if st.Cut != nil {
		last = *st.Cut
		if st.Cut.Seq > n.journal.os.last.Seq {
			s.fail("numbers dense", "%v cuts to %v above its end %v", n.id, *st.Cut, n.journal.os.last)
		}
		if st.Cut.Seq < n.image.seq && n.journal.os.hard.Resync == nil && st.Reset == nil {
			s.fail("nothing applied is cut", "%v cuts to %d; its image holds %d", n.id, st.Cut.Seq, n.image.seq)
		}
	}
	if st.Cut != nil && s.truth.lost(n, st, n.journal.os.last.Seq) {
		s.coverage.note(ntAside)
	}
	if st.Cut != nil && s.truth.lost(n, st, n.image.seq) {
		s.checkAbandon(n, st)
	}
	if st.Reset != nil {
		s.checkReset(n, last, *st.Reset)
		last = *st.Reset
	}
	for _, rec := range st.Records {
		if rec.Kind == record.KindEpoch && rec.Epoch.Server == n.id && n.rash != 0 {
			s.truth.wild[rec.Epoch] = "forget"
			n.rash = 0
		}
		if rec.Kind == record.KindEpoch && rec.Epoch.Server == n.id {
			s.inherits(n, rec.Epoch)
		}
		if rec.Seq != last.Seq+1 || rec.Prev != last.Sum {
			s.fail("numbers dense", "%v stores %d with prev %016x after %v", n.id, rec.Seq, rec.Prev, last)
			return
		}
		last = rec.Pos()
	}
	h := st.Hard
	if h == nil {
		return
	}
	old := &n.journal.os.hard
	s.checkSideChange(n, &h.State)
	switch {
	case h.Promised.Less(old.Promised):
		s.fail("epochs monotone", "%v stores the promise of %v after %v", n.id, h.Promised, old.Promised)
	case h.Following.Less(old.Following):
		s.fail("epochs monotone", "%v follows %v after %v", n.id, h.Following, old.Following)
	case h.Promised.Less(h.Following):
		s.fail("epochs monotone", "%v follows %v and has promised %v", n.id, h.Following, h.Promised)
	case h.Checkpoint > n.app.applied && h.Resync == nil && st.Reset == nil:
		s.fail("checkpoint below applied", "%v stores checkpoint %d, applied is %d", n.id, h.Checkpoint, n.app.applied)
	}
	// Check the image at the end of a resync, but not while records are being reapplied, or while a partly applied
	// batch waits for space.
	if h.Resync == nil && old.Resync != nil && n.stale && !n.app.torn {
		s.whole(n, "at the end of a resync")
	}
}

// checkAbandon checks that a server abandons applied records only after the operator has chosen the other side,
// by --accept-loss or resolve.
func (s *Sim) checkAbandon(n *node, st *saved.Store) {
	old := n.journal.os.hard.Following
	chosen := func(h wire.EpochStart) bool { return h.Loss && old.Less(h.Epoch) }
	if st.Hard != nil && !slices.ContainsFunc(st.Hard.Epochs, chosen) {
		s.fail("no side yields by itself", "%v gives up committed records above %v to follow %v; nobody has chosen that side", n.id, *st.Cut, st.Hard.Following)
	}
}

// checkSideChange checks the roster next that n is about to store. A voter must not follow a master that was promoted by force
// if it knows that its own side of the split brain excluded that master and committed more. Its own side may need its
// vote, and clients would end up on the other side without their writes.
func (s *Sim) checkSideChange(n *node, next *wire.State) {
	own := &n.journal.os.hard.State
	m, _ := own.Member(n.id)
	if len(next.Forks) <= len(own.Forks) || !m.Votes || !next.Overruled.Less(own.Epoch) || next.Master() == n.id {
		return
	}
	fork := next.Forks[len(own.Forks)]
	if own.Compare(&roster.Roster{Epoch: fork.Epoch, Number: fork.Number}) < 0 {
		return // n's roster is older than the one in which the forced server was in sync again
	}
	forced := fork.Server
	l := s.truth.of[own.Epoch]
	to := s.nodes[index(next.Master())]
	if l == nil || l.epoch != own.Epoch || own.HasInSync(n.id) || own.HasInSync(forced.ID) || s.common(to, l) >= l.last() {
		return
	}
	s.fail("no voter leaves its side by itself", "%v goes over from %v, which has committed %d, to %v, which has that up to %d", n.id, own.Epoch, l.last(), next.Epoch, s.common(to, l))
}

// checkReset checks that a reset of n's journal does not silently discard records that were committed on another
// timeline. Such records must be quarantined first.
func (s *Sim) checkReset(n *node, last, base record.Pos) {
	t := &s.truth
	was := t.holding(n, last.Seq, last.Sum)
	if l := t.holding(n, base.Seq, base.Sum); l != nil {
		n.timeline = l
		if was != nil && n.journal.os.get(last.Seq) != nil && n.journal.os.hard.Resync == nil && !l.holds(last.Seq, last.Sum) {
			s.fail("nothing is dropped silently", "%v begins anew after %v; its journal ended at %v, committed on another line", n.id, base, last)
		}
	}
}

// trimmed checks that n trims no record from its journal that its image does not durably hold.
func (s *Sim) trimmed(n *node, through record.Seq) {
	if c := n.journal.os.hard.Checkpoint; through > c {
		s.fail("the floor", "%v trims through %d, its checkpoint is %d", n.id, through, c)
	}
}

// completed checks that a change which server n reports as done is committed, and that later reads on n will see it.
func (t *truth) completed(n *node, q *request) {
	l := t.shown(n)
	seq := l.seqOf(q)
	if seq == 0 {
		t.s.fail("completed is committed", "%v completes request %d, of which nothing is committed", n.id, q.id)
		return
	}
	// The image need not hold the change yet, because a master replies before it applies it. Reads on the master wait
	// until the image reaches the published commit number.
	if n.image.seq < seq && n.commit < seq {
		t.s.fail("completed is visible", "%v completes request %d, number %d; its image holds %d", n.id, q.id, seq, n.image.seq)
	}
	q.timeline = l
}

// idle checks a trim that n answered without writing a record, and ordered after sequence number p. The extent must be
// zero at p, and p must be a number that a read could have seen.
func (t *truth) idle(n *node, q *request, p record.Seq) {
	s := t.s
	l := t.shown(n)
	s.coverage.note(ntIdle)
	if floor := q.floor(l); p < floor || p > l.last() {
		s.fail("a change without a number has its place", "%v completes request %d after %d; %d was answered before it began, committed is %d", n.id, q.id, p, floor, l.last())
		return
	}
	for i := q.lo; i < q.lo+q.n; i++ {
		if v := l.at(i, p); v != 0 {
			s.fail("a change without a number changes nothing", "%v completes request %d after %d, where sector %d is %d", n.id, q.id, p, i, v)
			return
		}
	}
	q.timeline = l
	q.afterSeq = p
}

// place returns the sequence number of a completed change. For a trim that needed no record, it returns the number that
// the trim was ordered after.
func (q *request) place() record.Seq {
	if seq := q.timeline.seqOf(q); seq != 0 {
		return seq
	}
	return q.afterSeq
}

// answered checks the reply that a client has got to request q, and records what later reads must therefore see.
func (t *truth) answered(q *request) {
	if q.failed {
		if q.copies == 1 && q.seq != 0 && len(t.timelines) == 1 {
			t.s.fail("refused is not done", "request %d was refused, and is number %d", q.id, q.seq)
		}
		t.open(q) // an earlier copy of the refused request may still be committed
		return
	}
	if q.changes() {
		if q.timeline == nil || q.place() == 0 {
			t.s.fail("completed is committed", "request %d is answered, of which nothing is committed", q.id)
			return
		}
		q.timeline.done = max(q.timeline.done, q.place())
		for i := q.lo; i < q.lo+q.n; i++ {
			t.newest[i] = max(t.newest[i], q.inv)
			if q.kind != reqWrite {
				t.zeroed[i] = max(t.zeroed[i], q.res)
			}
		}
		if t.s.late(q) {
			t.open(q)
		}
		return
	}
	if q.kind == reqStale {
		return
	}
	for i, v := range q.value {
		if v != 0 {
			sector := q.lo + i
			t.newest[sector] = max(t.newest[sector], t.s.reqs[v].inv)
		}
	}
}

// saw checks the result of a read from n's image.
func (t *truth) saw(n *node, q *request) {
	s := t.s
	p := n.image.seq
	l := t.shown(n)
	if floor := q.floor(l); q.kind == reqRead && p < floor {
		s.fail("reads see completed writes", "%v read %d at %v shows the state after %d; %d was answered before it began", q.kind, q.id, n.id, p, floor)
		return
	}
	if p > l.last() {
		s.fail("no uncommitted read", "%v read %d at %v shows the state after %d, committed is %d", q.kind, q.id, n.id, p, l.last())
		return
	}
	for i, v := range q.value {
		sector := q.lo + i
		if want := l.at(sector, p); v != want {
			s.fail("one prefix", "%v %d at %v: sector %d is %d, after number %d it is %d", q.kind, q.id, n.id, sector, v, p, want)
			return
		}
		if q.kind == reqRead && len(t.timelines) == 1 && t.over(sector, v) < q.before[i] {
			s.fail("a stale write never wins", "%v %d at %v: sector %d is %d, which was over before a write began that was answered before this read", q.kind, q.id, n.id, sector, v)
			return
		}
	}
}

// late reports whether an earlier copy of the resent change q may still be committed after the client got its reply.
// Servers normally discard the requests of a client's older connections. That fails for a client without a token,
// because its previous server may attach the old connection late, while it still believes it open.
func (s *Sim) late(q *request) bool { return q.copies > 1 && s.clients[q.client].bare }

// open notes that the client will never know whether change q took effect. If q is a zero or a trim, its sectors may
// read as zero at any later time.
func (t *truth) open(q *request) {
	if q.kind == reqZero || q.kind == reqTrim {
		for i := q.lo; i < q.lo+q.n; i++ {
			t.zeroed[i] = math.MaxInt64
		}
	}
}

// over returns the time at which a client saw the write of value v to the sector complete. It returns math.MaxInt64 if
// that write may still take effect.
func (t *truth) over(sector int, v uint64) int64 {
	if v != 0 {
		if q := t.s.reqs[v]; !q.failed && !t.s.late(q) {
			return q.res
		}
		return math.MaxInt64 // an earlier copy of the request was committed, or still may be
	}
	// A read cannot tell zeroes apart, so the write of a zero is complete only if no zero or trim of this sector is
	// pending.
	for _, c := range t.s.clients {
		for _, q := range c.pending {
			if (q.kind == reqZero || q.kind == reqTrim) && q.lo <= sector && sector < q.lo+q.n {
				return math.MaxInt64
			}
		}
	}
	return t.zeroed[sector]
}

// shown returns the timeline that n's image belongs to. If several timelines contain the image's last record, it
// prefers that of n's master.
func (t *truth) shown(n *node) *timeline {
	if l := t.of[n.rep.Epoch()]; l != nil && l.holds(n.image.seq, n.image.sum) {
		return l
	}
	if l := t.holding(n, n.image.seq, n.image.sum); l != nil {
		return l
	}
	return n.timeline
}

// whole checks that each sector of n's image has the value that the committed records give it, through the last record
// that n has applied.
func (s *Sim) whole(n *node, when string) {
	l := s.truth.shown(n)
	for i := range l.size {
		if v, want := n.image.val[i], l.at(i, n.image.seq); v != want {
			s.fail("image is the replay", "%v %s: sector %d is %d, after number %d it is %d", n.id, when, i, v, n.image.seq, want)
			return
		}
	}
}
