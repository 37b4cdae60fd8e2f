package detour

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the master's link, with Appends and Detours, and the relays' links, with Passed. Does: fills each Detour
// with its records. Goes to: the state machine, as Appends in the order in which the master has sent them.

// Merger restores the stream of one volume's records that one session of a master's link stands for. It is not safe for
// concurrent use. After each call, the caller takes all that Next returns, and calls Expire at Deadline.
type Merger struct {
	PatienceMax time.Duration // the longest wait for a relay, or for the announcement of passed records

	held       []*slot // the master's frames, from the first whose records have not come
	heldBytes  int64
	early      []arrival // passed records that no Detour has announced yet, the oldest first
	earlyBytes int64
}

// slot is one frame of the master's stream.
type slot struct {
	wire.Append              // has no records while they are awaited
	detour      *wire.Detour // nil if the records came directly
	first, last record.Seq
	within      time.Duration
	deadline    time.Duration
	reported    bool // the master has been sent a Missed
}

type arrival struct {
	via      record.ServerID
	passed   *wire.Passed
	deadline time.Duration
}

// Direct takes an Append that has come from the master with at least one record.
func (g *Merger) Direct(a *wire.Append) {
	s := &slot{Append: *a}
	s.first, s.last = span(a.Records)
	g.add(s)
}

// Announced takes a Detour that has come from the master.
func (g *Merger) Announced(now time.Duration, d *wire.Detour) {
	within := min(time.Duration(d.Within), g.PatienceMax)
	s := &slot{
		Append: wire.Append{Epoch: d.Epoch, Commit: d.Commit, Floor: d.Floor},
		detour: d, first: d.First, last: d.Last.Seq, within: within, deadline: now + within,
	}
	if i := slices.IndexFunc(g.early, func(e arrival) bool { return fits(d, e.via, e.passed) }); i >= 0 {
		s.Records = g.early[i].passed.Records
		g.dropEarly(i)
	}
	g.add(s)
}

// add appends a frame to the stream. If the master has gone back, it will send all later records again, so their slots
// are dropped.
func (g *Merger) add(s *slot) {
	for n := len(g.held) - 1; n >= 0 && (g.held[n].last >= s.first || g.held[n].Epoch != s.Epoch); n-- {
		g.heldBytes -= bytesOf(g.held[n].Records)
		g.held = slices.Delete(g.held, n, n+1)
	}
	g.held = append(g.held, s)
	g.heldBytes += bytesOf(s.Records)
}

// Passed takes records that the server via has passed on.
func (g *Merger) Passed(now time.Duration, via record.ServerID, p *wire.Passed) {
	bytes := bytesOf(p.Records)
	for _, s := range g.held {
		if s.Records == nil && fits(s.detour, via, p) {
			s.Records = p.Records
			g.heldBytes += bytes
			return
		}
	}
	if len(g.early) < heldFramesMax && g.earlyBytes+bytes <= heldBytesMax {
		g.early = append(g.early, arrival{via, p, now + g.PatienceMax})
		g.earlyBytes += bytes
	}
}

// fits reports whether p, which has come from the server via, has exactly the records that the master has announced.
func fits(d *wire.Detour, via record.ServerID, p *wire.Passed) bool {
	if via != d.Via || p.Epoch != d.Epoch || len(p.Records) == 0 || p.Records[0].Seq != d.First {
		return false
	}
	want := d.Last
	for _, rec := range slices.Backward(p.Records) {
		if rec.Pos() != want {
			return false
		}
		want = record.Pos{Seq: rec.Seq - 1, Sum: rec.Prev}
	}
	return true
}

// Next returns the next frame for the state machine, or nil.
func (g *Merger) Next() *wire.Append {
	for len(g.held) > 0 {
		s := g.held[0]
		if s.Records == nil && len(g.held) <= heldFramesMax && g.heldBytes <= heldBytesMax {
			return nil
		}
		g.dropFirst()
		if s.Records != nil {
			return &s.Append
		}
	}
	return nil
}

// Awaited returns the first record that is on its way through a relay, or 0. A request for it, or for a later record,
// would make the master send again what is coming anyway.
func (g *Merger) Awaited() record.Seq {
	if len(g.held) == 0 {
		return 0
	}
	return g.held[0].first
}

// Queued takes the notice that the passed records from next on wait for a link that moves, at the master or at a relay. It
// starts their waits anew.
func (g *Merger) Queued(now time.Duration, next record.Seq) {
	for _, s := range g.held {
		if s.Records == nil && s.first >= next {
			s.deadline = max(s.deadline, now+g.PatienceMax)
		}
	}
}

// StreamQueued takes the notice that the master's own frames wait for a link that moves. Records that have come before their
// announcements are then kept on.
func (g *Merger) StreamQueued(now time.Duration) {
	for i := range g.early {
		g.early[i].deadline = max(g.early[i].deadline, now+g.PatienceMax)
	}
}

// Deadline returns when to call Expire. ok is false if nothing waits.
func (g *Merger) Deadline() (at time.Duration, ok bool) {
	switch {
	case len(g.held) > 0 && len(g.early) > 0:
		return min(g.held[0].deadline, g.early[0].deadline), true
	case len(g.held) > 0:
		return g.held[0].deadline, true
	case len(g.early) > 0:
		return g.early[0].deadline, true
	}
	return 0, false
}

// Expire ends the waits that have lasted too long. It returns a message for the master, or nil. self is this server.
func (g *Merger) Expire(now time.Duration, self record.ServerID) *wire.Missed {
	for len(g.early) > 0 && now >= g.early[0].deadline {
		g.dropEarly(0)
	}
	if len(g.held) == 0 || now < g.held[0].deadline {
		return nil
	}
	s := g.held[0]
	if s.reported { // the master has not answered either
		g.held = slices.DeleteFunc(g.held, func(s *slot) bool { return s.Records == nil })
		return nil
	}
	s.reported = true
	s.deadline = now + s.within
	return &wire.Missed{Epoch: s.Epoch, To: self, First: s.first}
}

func (g *Merger) dropFirst() {
	g.heldBytes -= bytesOf(g.held[0].Records)
	g.held[0] = nil
	g.held = g.held[1:]
}

func (g *Merger) dropEarly(i int) {
	g.earlyBytes -= bytesOf(g.early[i].passed.Records)
	g.early = slices.Delete(g.early, i, i+1)
}
