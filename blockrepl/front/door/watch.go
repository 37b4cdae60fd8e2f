package door

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a ticker for each Disk, and a link that falls silent. Does: notices a member that is frozen, cut off or being resynced, none of
// which closes an upstream, and a volume that has moved. Goes to: failover.go, by ending the route.

// progress decides when unanswered requests justify a probe. It has no clock and no I/O.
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

// moment is a time, and the volume's position then.
type moment struct {
	time time.Time
	seq  record.Seq
}

// follows reports whether the process has run for about one tick between last and m. Only then has it surely read
// a write that was in the client's socket at the moment last.
func (m *moment) follows(last *moment) bool {
	return (m.time.Sub(last.time) - watchEvery).Abs() <= watchEvery/2
}

// better returns the member that a healthy client of server self should use in place of current, which may be
// current itself. Writers of a shared volume stay, because a move can apply a write twice.
func (l *Layout) better(self, current record.ServerID) record.ServerID {
	if slices.Contains(l.Copies, current) && (current == self || l.Shared) || l.Master.IsZero() {
		return current
	}
	return l.nearest(self)
}

// watch runs until the Disk ends.
func (d *Disk) watch() {
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	var p progress
	last := d.calm.Load()
	for refreshed := time.Now(); ; {
		falls := d.door.cfg.Peers.Silent(d.upstream.Load().route.member)
		if clock.IsClosed(falls) {
			falls = nil
		}
		select {
		case <-d.ctx.Done():
			return
		case <-falls:
		case <-tick.C:
			last = d.noteCalm(last)
		}
		l := d.upstream.Load()
		mute := clock.IsClosed(d.door.cfg.Peers.Silent(l.route.member))
		switch stalled, probe := p.observe(time.Now(), d.finished.Load(), d.busy()); {
		case stalled > d.door.cfg.IOTimeout && !d.patient:
			d.cancel(fmt.Errorf("a request has waited for %v", stalled.Round(time.Second)))
		case l.ctx.Err() != nil:
		case probe || mute && stalled > 0:
			if to := d.probe(l, d.alternatives(l, mute)); d.finished.Load() == p.finished {
				d.move(l, to, "does not answer")
			}
		case time.Since(refreshed) >= refreshEvery:
			d.refresh(l)
			refreshed = time.Now()
		}
	}
}

// noteCalm advances Disk.calm at a tick, and returns the tick's moment.
func (d *Disk) noteCalm(last *moment) *moment {
	now := &moment{time.Now(), d.upstream.Load().Position().Seq}
	if now.follows(last) && !d.hasParked() {
		d.calm.Store(last)
	}
	return now
}

// alternatives returns the members to probe when l stalls. Its own comes first, unless the whole host is silent.
func (d *Disk) alternatives(l *upstream, mute bool) []record.ServerID {
	_, layout := d.group.current()
	members := layout.order(l.route.member, record.ServerID{})
	if mute && len(members) > 1 {
		return slices.DeleteFunc(members, func(id record.ServerID) bool { return id == l.route.member })
	}
	return members
}

// refresh updates the list of members, and moves the client to a nearer one.
func (d *Disk) refresh(l *upstream) {
	ctx, cancel := context.WithTimeout(l.ctx, stallMin)
	defer cancel()
	layout, err := l.Layout(ctx)
	if err != nil {
		return
	}
	d.group.setLayout(layout)
	if to := layout.better(d.door.cfg.Self, l.route.member); to != l.route.member {
		d.move(l, d.probe(l, []record.ServerID{to}), "is not the nearest copy")
	}
}

// probe returns one of the members that can serve reads. It favours l's member, which may merely be slow, and
// also returns it if none can.
func (d *Disk) probe(l *upstream, members []record.ServerID) record.ServerID {
	current := l.route.member
	ctx, cancel := d.door.round(l.ctx)
	defer cancel()
	r := d.request
	r.Resume = d.seen()
	r.Export.ReadOnly = true
	found, err := search[*upstream]{members: members, final: superseded, discard: d.discard,
		try:    func(ctx context.Context, id record.ServerID) (*upstream, error) { return d.open(ctx, r, newRoute(id)) },
		prefer: func(*upstream) record.ServerID { return current },
	}.run(ctx)
	switch {
	case err == nil:
		d.discard(found)
		return found.route.member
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

// move ends l's route in favour of another member.
func (d *Disk) move(l *upstream, to record.ServerID, why string) {
	if to == l.route.member || l.ctx.Err() != nil {
		return
	}
	d.group.mu.Lock()
	d.group.next = to
	d.group.mu.Unlock()
	l.route.end(fmt.Errorf("server %s %s", l.route.member, why))
}
