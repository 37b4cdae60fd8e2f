package replica

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/pace"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the progress of out-of-sync servers. Does: throttles clients that write faster than such a
// server's disk or link can follow, until it is in sync. Goes to: write.go, where changes queue; status.
//
// Writes wait for in-sync servers, so those cannot fall behind. An out-of-sync server could stay behind for
// as long as clients write. Clients are limited to three quarters of its rate, but never for a server that
//
//   - makes no progress,
//   - is catching up unaided, or
//   - was excluded by the operator for being slow.

// numberThrottled numbers as many queued changes as the throttle allows.
func (r *Replica) numberThrottled() {
	t := &r.master.throttle
	t.Begin(time.Duration(r.now))
	r.numberPending()
	if next := t.End(); next != 0 && len(r.pending) > 0 {
		r.wake(Time(next))
	}
}

// catchesUp reports whether p is an out-of-sync server for whose sake clients may be throttled. During a resync, that
// is so only once its backlog exceeds Keep.
func (r *Replica) catchesUp(p *peer) bool {
	return p.joined && p.role != roster.Async && !inSync(r.state(), p.id) && !p.probation.KeptOut && !p.probation.Stops && !r.short(p, r.spaceToRejoin(p)) &&
		(!p.resyncing || r.keptBytes.Above(p.durable) > r.state().Keep)
}

// backlogOf returns the position and backlog of a server that holds records through seq.
func (r *Replica) backlogOf(seq record.Seq) *pace.Backlog {
	return &pace.Backlog{Now: time.Duration(r.now), Timeout: r.cfg.PeerTimeout, Durable: seq, Last: r.last.Seq, Lag: r.keptBytes.Above(seq)}
}

// adjustThrottle limits clients to the rate that the slowest catching-up peer allows.
func (r *Replica) adjustThrottle() {
	var rate int64
	var slow record.ServerID
	for _, p := range r.peers {
		if n := p.catchUp.Look(r.backlogOf(p.durable), r.catchesUp(p)); n > 0 && (rate == 0 || n < rate) {
			rate = n
			slow = p.id
		}
	}
	t := &r.master.throttle
	switch {
	case slow == t.Slow:
	case rate > 0:
		r.warn(NoteSlowed, "server", slow.String(), "bytes_per_second", rate)
	default:
		r.note(NoteSlowedOver, "server", t.Slow.String())
	}
	t.Change(rate, slow, time.Duration(r.now))
}

// forgetThrottling handles a Forget command for the out-of-sync server that clients are throttled for. It keeps the
// server out of sync, which ends the throttling for it.
func (r *Replica) forgetThrottling(ev Forget) {
	if ev.DryRun {
		r.result(Result{ID: ev.ID})
		return
	}
	p := r.peer(ev.Server)
	p.probation.KeepOut(time.Duration(r.now), r.cfg.PeerTimeout)
	r.adjustThrottle()
	r.saveKeptOut()
	r.numberState() // the members record tells the next master that p is kept out
	r.result(Result{ID: ev.ID, Why: []health.Reason{health.Because(health.WhyNotSlowed, p.id)}})
}

// detectSlowServer checks about once a second whether one server delays all writes, and logs any change.
func (r *Replica) detectSlowServer() {
	was, is := r.master.pace.Look(roster.IDs(r.hard.State.InSync), time.Duration(r.now))
	switch {
	case is.Server == was.Server:
	case is.Server.IsZero():
		r.note(NoteSlowOver, "server", was.Server.String())
	default:
		r.warn(NoteSlow, "server", is.Server.String(), "wait", is.Wait.String(), "others", is.Others.String())
	}
}
