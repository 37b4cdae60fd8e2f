package heal

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Beside step 1 of a heal: is an absent member on its way back? The master spares one that makes progress, however long
// its resync takes. The same test applies to the new member of a move, so no kind of fault can stall a move.

// progress is the master's record of an absent member.
type progress struct {
	at       time.Duration // when it last advanced
	leastLag int64         // in its present catch-up, in records to store plus records to apply; -1: not known yet
	copied   int64         // the furthest offset of its resync; -1: not known yet
}

// Resyncs is a server's report on the copies that it receives.
type Resyncs struct {
	Offsets map[record.VolumeID]int64   `json:"offsets,omitempty"`
	Left    map[record.VolumeID]float64 `json:"left,omitempty"` // seconds
	// Work changes whenever one of them advances. The others may be waiting for their turn.
	Work int64 `json:"work"`
}

// advancedLocked updates the progress of an absent member, and returns when it last advanced.
func (h *Healer) advancedLocked(now time.Duration, l *ledVolume, p *replica.PeerStatus, server *peer, patience time.Duration) time.Duration {
	a := h.absent[l.ID()][p.Server]
	incoming := l.status.Config.Move.To == p.Server
	looping := a.looping() && (p.Role == roster.Witness || !h.outlivesLoop(now, server))
	g := l.progress[p.Server]
	if g == nil {
		g = &progress{at: a.since, leastLag: -1, copied: -1}
		l.progress[p.Server] = g
		if incoming || server.Session != 0 { // a new master takes a moment to see progress, and restarts a probation
			first := firstLookTimeouts * h.PeerTimeout
			if troubleOf(p) == "" {
				first += p.Probation
			}
			g.at = max(g.at, now-patience+first)
		}
	}
	closer := false
	further := false
	least := int64(-1)
	switch p.State {
	case health.CatchUp: // a member that advances more slowly than the clients write never arrives
		least = max(0, 2*int64(l.status.Last)-int64(p.Durable+p.Applied))
		if g.leastLag >= 0 {
			closer = least < g.leastLag
			least = min(least, g.leastLag)
		}
	case health.Resync:
		if offset, ok := server.resyncs.Offsets[l.ID()]; ok {
			further = g.copied >= 0 && offset > g.copied
			g.copied = max(g.copied, offset)
		}
	}
	switch member, _ := l.status.Config.Member(p.Server); {
	case further, l.unreadableFor == p.Server, incoming && p.State == health.Live && l.moveAwaitsVoter():
		g.at = now
	case looping: // it repeats the steps below in each of its lives
	case closer, member.Role == roster.Witness && member.Votes && p.State == health.Live:
		g.at = now
	case p.State == health.Resync && server.Plain: // it cannot be asked
		g.at = now
	case p.State == health.Resync:
		g.at = max(g.at, server.worked)
	}
	g.leastLag = least
	if server.returned && !a.looping() {
		g.at = max(g.at, server.since)
	}
	if looping && !incoming {
		return a.since
	}
	return g.at
}

// outlivesLoop reports whether a server's link has lasted so long that its crash loop seems to be over. The
// relapses are not forgotten: a loop with long lives is given up at its next crash.
func (h *Healer) outlivesLoop(now time.Duration, server *peer) bool {
	return server.Session != 0 && now-server.since >= max(min(3*server.lasted, patienceMax), minGraceTimeouts*h.PeerTimeout)
}

// moveAwaitsVoter reports whether the move may be waiting for a member other than its new one.
func (o *observed) moveAwaitsVoter() bool {
	return slices.ContainsFunc(o.status.Peers, func(p replica.PeerStatus) bool {
		m, _ := o.status.Config.Member(p.Server)
		return p.State == health.Down && m.Votes && (p.InSync || p.Server != o.status.Config.Move.From)
	})
}

// duePolls returns the members that this server resyncs, to ask how far they are. The master cannot tell by itself: a
// member that clears its image or waits for its turn sends nothing.
func (h *Healer) duePolls() (due []jobs.Due) {
	h.mu.Lock()
	defer h.mu.Unlock()
	resynced := map[record.ServerID]bool{}
	for _, l := range h.led {
		for i := range l.status.Peers {
			if p := &l.status.Peers[i]; p.State == health.Resync && (l.status.Config.HealAfter != 0 || l.status.Config.Move.Cause != 0) {
				resynced[p.Server] = true
			}
		}
	}
	for _, id := range slices.SortedFunc(maps.Keys(resynced), record.ServerID.Compare) {
		if p := h.peers[id]; p != nil && p.reachable() {
			due = append(due, jobs.Due{Key: id.String(), Detail: "of " + id.String(), Step: func(ctx context.Context, _ *jobs.Job) error { return h.poll(ctx, id, p) }})
		}
	}
	return due
}

func (h *Healer) poll(ctx context.Context, id record.ServerID, p *peer) error {
	reply, err := ask(ctx, h, loadRoute, id, loadQuery{Resyncs: true})
	h.mu.Lock()
	defer h.mu.Unlock()
	if err != nil || reply.Resyncs == nil {
		return err
	}
	if p.polled && reply.Resyncs.Work != p.resyncs.Work {
		p.worked = h.Monotonic()
	}
	p.resyncs = *reply.Resyncs
	p.polled = true
	return nil
}

// resyncs answers a poll.
func (h *Healer) resyncs() *Resyncs {
	var r Resyncs
	for _, v := range h.volumes() {
		if st := v.Resyncing(); st != nil {
			put(&r.Offsets, v.ID(), st.DoneBytes)
			put(&r.Left, v.ID(), st.LeftSeconds)
			r.Work += st.DoneBytes + st.SentBytes
		}
	}
	return &r
}
