package replica

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A split brain arises when a server is forced to lead while another master continues. It is reported at
// first contact, and the sides stay apart until the operator chooses one.

// side returns this server's state for split-brain detection.
func (r *Replica) side() *epochs.Side {
	return &epochs.Side{Server: r.me(), State: &r.hard.State, Following: r.hard.Following, Journal: r.journal(), Committed: r.commit}
}

// journal returns this journal's epoch list and last number.
func (r *Replica) journal() epochs.Journal {
	return epochs.Journal{Epochs: r.hard.Epochs, Last: r.last.Seq}
}

// split reports whether a peer is on the other side of a split brain, and marks or clears it accordingly.
func (r *Replica) split(p *peer, g *wire.StatusMessage) bool {
	_, belongs := g.State.Member(p.id) // a removed server is on no side: its roster is ahead of its journal
	if r.blank() || r.removed() || !belongs || g.UUID.IsZero() || !epochs.Parted(r.side(), epochs.SideOf(p.id, g)) {
		if p.split {
			p.split = false
			p.clients = nil
			r.noteSplit()
			r.note(NoteSplitOver, "peer", p.id.String())
		}
		return false
	}
	reason := health.Fact(health.WhyBothContinued, g.State.Epoch, r.hard.State.Epoch)
	p.sideMaster = g.State.Master()
	if !p.split {
		r.warn(NoteSplit, "peer", p.id.String(),
			"ours", r.hard.State.Epoch.String(), "theirs", g.State.Epoch.String(), "next", health.Resolve(r.hard.State.Master(), p.sideMaster))
	}
	p.agreedThrough = epochs.Records(r.journal(), epochs.SideOf(p.id, g).Journal)
	p.split = true
	r.noteSplit()
	r.setState(p, health.Down, reason)
	r.sendClientMap()
	r.dropSplitClients()
	return true
}

// noteSplit updates splitBy, the peer that stands for the other side of a split brain, after a peer has changed sides.
func (r *Replica) noteSplit() {
	r.splitBy = r.splitPeer()
	if r.splitBy.IsZero() {
		r.rejectedClients = nil
	}
}

// splitPeer returns a server on the other side of a split brain, or zero. It prefers that side's master, the
// only server where the operator can keep that side.
func (r *Replica) splitPeer() (id record.ServerID) {
	for _, p := range r.peers {
		switch {
		case !p.split:
		case p.statusMessage != nil && p.statusMessage.State.Master() == p.id:
			return p.id
		case id.IsZero():
			id = p.id
		}
	}
	return id
}

// Split reports whether this server knows of a split brain.
func (r *Replica) Split() bool { return !r.splitBy.IsZero() }

// OtherSide returns the servers known to be on the other side of a split brain.
func (r *Replica) OtherSide() (list []record.ServerID) {
	for _, p := range r.peers {
		if p.split {
			list = append(list, p.id)
		}
	}
	return list
}

// pollOtherSide polls the other side of a split brain, which may have joined ours since.
func (r *Replica) pollOtherSide() {
	if r.splitBy.IsZero() || r.now.Sub(r.splitPolledAt) < r.cfg.PeerTimeout {
		return
	}
	r.splitPolledAt = r.now
	for _, p := range r.peers {
		if !p.split {
			continue
		}
		// Resend our status message if the peer does not see the split brain, or has removed us. Our last message may
		// predate our side's first durable record, and a side that has removed us ignores a Query.
		if g := p.statusMessage; g != nil && (!g.SplitBrain || !contains(g.State.MemberIDs(), r.cfg.Self)) {
			r.send(p, r.statusMessage())
		}
		r.send(p, &wire.Query{})
	}
}

// recheckSplit re-evaluates the split brain after our own state changed. Peers that are no longer split
// become ordinary peers, which a master then joins.
func (r *Replica) recheckSplit() {
	if r.splitBy.IsZero() {
		return
	}
	for _, p := range r.peers {
		g := p.statusMessage
		if !p.split || g != nil && p.session != 0 && epochs.Parted(r.side(), epochs.SideOf(p.id, g)) {
			continue
		}
		p.split = false
		p.clients = nil
		if r.role() == wire.RoleSlave && p.session != 0 && g != nil {
			r.setState(p, health.Live, health.Reason{})
		}
	}
	r.noteSplit()
	if r.splitBy.IsZero() {
		r.note(NoteSplitOver, "epoch", r.hard.Following.String())
	}
}

// resolve keeps this server's side of a split brain if that is safe. It polls the peers first, because they may have
// excluded this server since their last status message.
func (r *Replica) resolve(ev Resolve) {
	switch why := r.resolveRefusal(); {
	case len(why) > 0:
		r.refuse(ev.ID, why...)
	case r.promoting(), r.poll.open:
		r.refuse(ev.ID, health.Because(health.WhyPromoting))
	case ev.AcceptLoss:
		r.keepSide(ev.ID, ev.DryRun, ev.Disconnect)
	default:
		r.beginPoll(poll{resolveID: ev.ID, resolveDry: ev.DryRun, resolveClients: ev.Disconnect})
	}
}

// resolveRefusal returns why Resolve cannot run on this server, or nil.
func (r *Replica) resolveRefusal() []health.Reason {
	st := r.state()
	switch {
	case r.splitBy.IsZero():
		return []health.Reason{health.Because(health.WhyNoSplit)}
	case len(r.hard.Epochs) >= EpochsMax:
		return []health.Reason{{Why: health.WhyNoMoreEpochs, Seq: EpochsMax}}
	case r.hard.Resync != nil:
		return []health.Reason{health.Because(health.WhyResyncing)}
	case !inSync(st, r.cfg.Self) || r.distrustReason != "":
		// This server may lack writes that its own side acknowledged.
		return []health.Reason{{Why: health.WhyPartOfSide, Servers: roster.IDs(st.InSync)}}
	case r.role() == wire.RoleSlave && r.slave.joined:
		// Refuse on any slave, because its master can exclude it without its knowledge.
		return []health.Reason{health.Because(health.WhyPartOfSide, r.slave.master)}
	}
	return nil
}

// judgeSide decides a Resolve command once the peers were polled. It keeps this side of the split brain if a majority
// has answered, and no peer on this side has excluded this server.
func (r *Replica) judgeSide() {
	id := r.poll.resolveID
	dryRun := r.poll.resolveDry
	clients := r.poll.resolveClients
	silent := r.poll.awaited
	r.poll = poll{}
	if why := r.resolveRefusal(); len(why) > 0 {
		r.refuse(id, why...)
		return
	}
	st := r.state()
	answered := []roster.Server{r.me()}
	for _, p := range r.peers {
		if p.session == 0 || p.statusMessage == nil || slices.Contains(silent, p.id) {
			continue
		}
		theirs := &p.statusMessage.State
		if by := r.peer(theirs.Master()); !p.split && (by == nil || !by.split) && newer(theirs, st) && !inSync(theirs, r.cfg.Self) {
			r.refuse(id, health.Reason{Why: health.WhyPartOfSide, Servers: roster.IDs(theirs.InSync)})
			return
		}
		answered = append(answered, p.server())
	}
	// Peers on another side count toward the majority too, because they cannot be advancing our side without us.
	if have, need := st.Majority(answered); have < need {
		r.refuse(id, health.VotesOf(&st.Roster, have, need), health.Because(health.WhySideContinued))
		return
	}
	r.keepSide(id, dryRun, clients)
}

// keepSide resolves a split brain in favor of this server: it leads alone and overrules every known roster. A later
// epoch, such as a concurrent Resolve of another side, is a new split brain. The other side's diverged records are
// quarantined when its servers join.
func (r *Replica) keepSide(command uint64, dryRun bool, disconnect []string) {
	if dryRun {
		r.result(Result{ID: command})
		return
	}
	bars := r.barsOfOtherSide(disconnect)
	r.leadAlone(true)
	r.losers = losers{bars, r.epoch()}
	r.promoted(&candidate{why: promoting, epoch: r.epoch(), command: command})
}
