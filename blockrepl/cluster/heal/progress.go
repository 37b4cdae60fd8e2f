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

// This file decides whether an absent member is on its way back, as part of step 1 of a heal. The master does not
// replace a member that makes progress, however long its resync takes. The same test applies to the new member of a
// move, so no kind of fault can stall a move forever.

// progress tracks, on the master, how an absent member advances toward being in sync.
type progress struct {
	at       time.Duration // when it last advanced
	leastLag int64         // its smallest lag in the current catch-up: records to store plus records to apply; -1: not known yet
	copied   int64         // the furthest offset of its resync; -1: not known yet
}

// Resyncs is a server's report on the copies that it receives.
type Resyncs struct {
	Offsets map[record.VolumeID]int64   `json:"offsets,omitempty"`
	Left    map[record.VolumeID]float64 `json:"left,omitempty"` // seconds
	// Work changes whenever any of the server's resyncs advances. It counts as progress for all of them, because the
	// others may be queued behind that one.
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
		// Give it extra time: a new master needs a moment to see progress, and restarts the member's probation.
		if incoming || server.Session != 0 {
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
	case health.CatchUp: // only a shrinking lag is progress: a member that is slower than the clients' writes never catches up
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
	case looping: // in a crash loop, the signs below recur after each restart and prove nothing
	case closer, member.Role == roster.Witness && member.Votes && p.State == health.Live:
		g.at = now
	case p.State == health.Resync && server.Plain: // a server without TLS cannot be polled, so assume progress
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

// outlivesLoop reports whether a server's link has lasted so long that its crash loop seems to be over. The count of
// relapses is kept, so a server that crashes again after a long run is given up at once.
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

// duePolls returns a task for each server that this master resyncs, which asks how far the resync is. The master cannot
// tell by itself, because a member sends nothing while it clears its image or while its resync is queued.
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

// resyncs reports the progress of the resyncs that this server receives, for a master's poll.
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
