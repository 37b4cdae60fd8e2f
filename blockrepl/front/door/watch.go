package door

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a ticker for each Disk, and a link that falls silent. Does: notices a member that is frozen, cut off or
// being resynced, because none of those closes an upstream. It also notices a volume that has moved. Goes to:
// failover.go, by ending the route.

// progress decides when a client's requests have stalled long enough to probe the volume's members. It has no clock and
// no I/O.
type progress struct {
	finished uint64
	since    time.Time     // when a request was last answered, or none was pending
	probeAt  time.Duration // length of the stall at which to probe next
}

// observe returns how long requests have stalled, and whether to probe now.
func (p *progress) observe(now time.Time, finished uint64, busy bool) (stalled time.Duration, probe bool) {
	if !busy || finished != p.finished || p.since.IsZero() {
		*p = progress{finished, now, stallMin}
	}
	stalled = now.Sub(p.since)
	if stalled < p.probeAt {
		return stalled, false
	}
	p.probeAt += min(p.probeAt, stallMax)
	return stalled, true
}

// moment is a time, and the record number that the volume's journal had reached at that time.
type moment struct {
	time time.Time
	seq  record.Seq
}

// follows reports whether m is about one tick after last, so that the process was not frozen in between. Only then has
// the process surely read a write that was in the client's socket at the time of last.
func (m *moment) follows(last *moment) bool {
	return (m.time.Sub(last.time) - watchEvery).Abs() <= watchEvery/2
}

// betterMember returns the member that a healthy client of server self should use in place of current, which may be
// current itself. Clients of a shared volume stay at their member, because a move can apply a write twice.
func (l *Layout) betterMember(self, current record.ServerID) record.ServerID {
	if slices.Contains(l.Copies, current) && (current == self || l.Shared) || l.Master.IsZero() {
		return current
	}
	return l.nearest(self)
}

// watch moves the client to another member when its requests stall, or when a nearer member is available. It runs until
// the Disk ends.
func (d *Disk) watch() {
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	var p progress
	last := d.lastNoWait.Load()
	for refreshed := time.Now(); ; {
		fallsSilent := d.door.cfg.Peers.Silent(d.upstream.Load().route.member)
		if clock.IsClosed(fallsSilent) {
			fallsSilent = nil
		}
		select {
		case <-d.ctx.Done():
			return
		case <-fallsSilent:
		case <-tick.C:
			last = d.updateLastNoWait(last)
		}
		l := d.upstream.Load()
		silence := d.door.cfg.Peers.Silent(l.route.member)
		hostSilent := clock.IsClosed(silence)
		switch stalled, probe := p.observe(time.Now(), d.finished.Load(), d.busy()); {
		case stalled > d.door.cfg.IOTimeout && !d.patient:
			d.cancel(fmt.Errorf("a request has waited for %v", stalled.Round(time.Second)))
		case l.ctx.Err() != nil:
		case probe || hostSilent && stalled > 0:
			if to := d.probe(l, d.alternatives(l, hostSilent), silence); d.finished.Load() == p.finished {
				d.move(l, to, "does not answer")
			}
		case time.Since(refreshed) >= refreshEvery:
			d.refresh(l)
			refreshed = time.Now()
		}
	}
}

// updateLastNoWait runs at each tick. It sets Disk.lastNoWait to the previous tick, last, if no write is waiting and
// the process has run since then. It returns the current time and position.
func (d *Disk) updateLastNoWait(last *moment) *moment {
	now := &moment{time.Now(), d.upstream.Load().Position().Seq}
	if now.follows(last) && !d.hasParked() {
		d.lastNoWait.Store(last)
	}
	return now
}

// alternatives returns the members to probe when upstream l stalls. The member of l comes first. If hostSilent is set,
// that member's whole host is silent, so it is left out unless it is the only member.
func (d *Disk) alternatives(l *upstream, hostSilent bool) []record.ServerID {
	_, layout := d.group.current()
	members := layout.order(l.route.member, record.ServerID{})
	if hostSilent && len(members) > 1 {
		return slices.DeleteFunc(members, func(id record.ServerID) bool { return id == l.route.member })
	}
	return members
}

// refresh updates the list of the volume's members, and moves the client to a nearer member if there is one.
func (d *Disk) refresh(l *upstream) {
	ctx, cancel := context.WithTimeout(l.ctx, stallMin)
	defer cancel()
	layout, err := l.Layout(ctx)
	if err != nil {
		return
	}
	d.group.setLayout(layout)
	if to := layout.betterMember(d.door.cfg.Self, l.route.member); to != l.route.member {
		d.move(l, d.probe(l, []record.ServerID{to}, nil), "is not the nearest copy")
	}
}

// probe returns one of the given members that can serve reads. It favours the member of upstream l, which may merely be
// slow. It also returns that member if no member can serve reads. silence is closed once that member's host has fallen silent.
func (d *Disk) probe(l *upstream, members []record.ServerID, silence <-chan struct{}) record.ServerID {
	current := l.route.member
	ctx, cancel := d.door.round(l.ctx)
	defer cancel()
	r := d.request
	r.Resume = d.seenTrail()
	r.Export.ReadOnly = true
	found, err := search[*upstream]{members: members, final: superseded, discard: d.discard,
		try:    func(ctx context.Context, id record.ServerID) (*upstream, error) { return d.open(ctx, r, newRoute(id)) },
		prefer: func(*upstream) record.ServerID { return current },
		// A member that the others still count as in sync has only a full link to wait for. A move would repeat the client's
		// writes, and so add to the load.
		isBusy: func(other *upstream) bool { return slices.Contains(other.layout.InSync, current) },
		silent: silence,
	}.run(ctx)
	switch {
	case err == nil:
		d.discard(found)
		if !clock.IsClosed(silence) || d.staysSilent(l, &found.layout) {
			return found.route.member
		}
	case superseded(err):
		l.Abort(err)
	case l.ctx.Err() == nil: // all copies may have moved while this member was silent
		ctx, cancel := d.door.round(l.ctx)
		defer cancel()
		if layout, err := d.door.cfg.Locate(ctx, r.ID); err == nil {
			d.group.setLayout(layout)
		}
	}
	return current
}

// staysSilent reports whether the member of upstream l is still silent, after another member has answered with that layout.
// A member answers only after its master has. If that is the silent one, a queue on its way to this door may be filling, so it
// gets the whole peer timeout.
func (d *Disk) staysSilent(l *upstream, answered *Layout) bool {
	isSilent := func() bool { return clock.IsClosed(d.door.cfg.Peers.Silent(l.route.member)) }
	if answered.Master == l.route.member && isSilent() {
		clock.Sleep(l.ctx, d.door.cfg.PeerTimeout)
	}
	return isSilent()
}

// move ends the route of upstream l, so that the client's connections fail over, preferably to the member to.
func (d *Disk) move(l *upstream, to record.ServerID, why string) {
	if to == l.route.member || l.ctx.Err() != nil {
		return
	}
	d.group.mu.Lock()
	d.group.next = to
	d.group.mu.Unlock()
	l.route.end(fmt.Errorf("server %s %s", l.route.member, why))
}
