package replica

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package transfer, which knows where the snapshots are, and join.go. Does: holds back the two steps
// that cost a server its snapshots: its removal by a planned move, and a resync. Goes to:
// move.go and join_resync.go.

// Carried reports that the new member of a move has received the volume's snapshots. Epoch and Number identify the
// roster that describes the move.
type Carried struct {
	Epoch  record.Epoch
	Number uint64
}

// Spare names the servers that must not be resynced yet, because they may hold the last copy of a snapshot's content.
// If All is set, these are all servers but those in Except; otherwise there are none.
type Spare struct {
	All    bool
	Except []record.ServerID
}

func (ev Carried) take(r *Replica) { r.carried = ev }
func (ev Spare) take(r *Replica)   { r.spared = ev }

// Reapply says that this server has taken a snapshot at record Through, so that record is committed. After a restart
// the records through it must be applied to the image again. Without this event, a server that follows no master would
// never apply them.
type Reapply struct{ Through record.Seq }

func (ev Reapply) take(r *Replica) {
	alone := r.role() == wire.RoleSlave && !r.slave.joined
	intact := r.hard.Resync == nil && r.distrustReason == "" && r.first <= r.hard.Checkpoint+1
	if alone && intact && r.redo.pending && ev.Through <= min(r.redo.journalEnd, r.durable) {
		r.commit = max(r.commit, ev.Through)
	}
}

// awaitsSnapshots reports whether the old member of a planned move must stay, because the new member is in sync but
// does not have the volume's snapshots yet.
func (r *Replica) awaitsSnapshots() bool {
	st := &r.hard.State
	return r.cfg.KeepsSnapshots && st.Move.Planned() && st.HasInSync(st.Move.To) && r.carried != Carried{st.Epoch, st.Number}
}

// joinBelowFirst joins a peer whose journal ends before ours begins. A master that became a member after the peer left
// never had the missing records. The other members may have kept them, so the master passes their records on, and
// resyncs the peer only if that fails.
func (r *Replica) joinBelowFirst(p *peer, at record.Seq) {
	g := p.statusMessage
	if !r.mayBorrow(p, at) {
		r.joinResync(p, health.Fact(health.WhyNotKept, at+1))
		return
	}
	p.joining = true
	m := r.master
	session := p.session
	r.out.Lookups = append(r.out.Lookups, Lookup{Seq: at, Borrow: true})
	r.lookups = append(r.lookups, lookup{at, func(pos record.Pos, ok bool) {
		if r.master != m || p.session != session || !p.joining {
			return
		}
		p.joining = false
		p.borrows = ok && (at < g.Last.Seq || pos.Sum == g.Last.Sum)
		if p.borrows {
			r.sendJoin(p, pos, false)
			return
		}
		p.borrowFailed = true
		r.joinResync(p, health.Fact(health.WhyNotKept, at+1))
	}})
}

// mayBorrow reports whether another server may have kept the records after number at, which p lacks. No server has kept
// them if the records in our journal already exceed the volume's Keep limit.
func (r *Replica) mayBorrow(p *peer, at record.Seq) bool {
	g := p.statusMessage
	lends := func(o *peer) bool {
		return o != p && inSync(&r.hard.State, o.id) && o.statusMessage != nil && o.statusMessage.First <= at+1
	}
	return r.cfg.KeepsSnapshots && !p.borrowFailed && !p.recordsShed && r.master.unreadable <= at && (g.First <= at+1 || g.Last.Seq <= at) &&
		r.keptBytes.Below(r.hard.State.Keep) == 0 && slices.ContainsFunc(r.peers, lends)
}

// isSpared reports whether the resync of a peer must wait, because the peer may hold the last copy of a snapshot. A
// peer without records has none, and neither has one whose resync has begun.
func (r *Replica) isSpared(p *peer) bool {
	g := p.statusMessage
	return r.spared.All && !slices.Contains(r.spared.Except, p.id) && !isFresh(g) && !g.Resyncing
}
