package replica

import (
	"errors"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/probation"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: exclude.go, readmit.go, move.go, member.go and options.go. Does: stores a proposed roster, sends it to
// the peers, and tracks which roster is in force. Goes to: commit.go, which waits for the in-sync set of
// every roster that may be in force.

// rosterCommand is an operator's command that has proposed a roster (membership list), and is answered when that roster
// is in force.
type rosterCommand struct {
	command uint64
	number  uint64          // the number of the proposed roster
	details []health.Reason // included in the result
	force   bool            // lead alone if too few voters remain to accept the roster
}

// me returns this server's current incarnation, which changes when it loses acknowledged records or promises
// (rule R9).
func (r *Replica) me() roster.Server {
	return roster.Server{ID: r.cfg.Self, Incarnation: r.hard.Incarnation(r.cfg.Incarnation)}
}

// server returns the peer in the incarnation it last announced.
func (p *peer) server() roster.Server { return roster.Server{ID: p.id, Incarnation: p.incarnation} }

// state returns the volume's state with the roster that is in force, on a master. On any other server it returns the
// newest accepted state.
func (r *Replica) state() *wire.State {
	if r.master != nil {
		return &r.master.state
	}
	return &r.hard.State
}

// newer reports whether the roster of state a is newer than that of state b.
func newer(a, b *wire.State) bool { return a.Compare(&b.Roster) > 0 }

func inSync(s *wire.State, id record.ServerID) bool { return s.HasInSync(id) }

// InForce returns the volume's state with the roster (membership) under which this master commits writes. It returns
// false if this server is not the master, or if too few servers have accepted a roster of its epoch yet.
func (r *Replica) InForce() (*wire.State, bool) {
	if r.master == nil {
		return nil, false
	}
	return &r.master.state, r.master.inForce
}

// propose starts a roster change. The roster is made durable here before it is sent, and command is answered
// once it is in force.
func (r *Replica) propose(next roster.Roster, command uint64, details ...health.Reason) error {
	m := r.master
	ro, err := m.lead.Propose(next, r.hasCommitted)
	if err != nil {
		return err
	}
	st := r.hard.State
	for _, p := range r.peers { // a re-added peer stopped following when it learned of its removal
		_, was := st.Member(p.id)
		if _, is := ro.Member(p.id); is && !was {
			p.joined = false
			p.joining = false
			p.staleStatusMessage = true
		}
	}
	st.Roster = ro
	r.hard.State, m.proposedAt = st, r.now
	if command != 0 {
		m.commands = append(m.commands, rosterCommand{command: command, number: ro.Number, details: details})
	}
	r.setPeers(roster.Everyone(ro.Members, m.state.Members)) // a removed member stays a peer until its removal is in force
	r.settle()
	r.saveHard(func() {
		if r.master != m {
			return
		}
		m.lead.Accepted(r.me(), ro.Number)
		for _, p := range r.peers {
			if p.joined || p.role == roster.Witness {
				r.sendRoster(p)
			}
		}
		r.settle()
	})
	return nil
}

// hasCommitted reports whether s has acknowledged every committed record. Later commits will wait for it.
func (r *Replica) hasCommitted(s roster.Server) bool {
	p := r.peer(s.ID)
	return p != nil && p.joined && p.server() == s && p.ackEpoch == r.epoch() && r.master.serving && p.durable >= max(r.commit, r.master.start)
}

// sendRoster sends the newest roster to a peer that lacks it, provided it is durable here.
func (r *Replica) sendRoster(p *peer) {
	// A copy that never had the volume gets the roster with its Join.
	blank := !p.joined && (p.statusMessage == nil || p.statusMessage.UUID.IsZero())
	if !blank || p.role == roster.Witness {
		r.sendRosterEvenIfBlank(p)
	}
}

// sendRosterEvenIfBlank sends the newest roster (membership) to a peer that lacks it, provided it is durable here.
// Unlike sendRoster, it includes copies that never had the volume.
func (r *Replica) sendRosterEvenIfBlank(p *peer) {
	if r.master.lead.Lacks(r.me()) || p.split || !r.master.lead.Lacks(p.server()) {
		return
	}
	p.rosterSentAt = r.now
	r.send(p, &wire.StateUpdate{State: r.hard.State})
}

// resendRoster retries unacknowledged rosters. It includes peers that have not joined, because their Join may
// have to wait until this master serves.
func (r *Replica) resendRoster() {
	for _, p := range r.peers {
		if p.session == 0 || r.now.Sub(p.rosterSentAt) < r.cfg.PeerTimeout/4 {
			continue
		}
		if !p.joined && r.now.Sub(p.lastHeard) > r.cfg.PeerTimeout {
			// Send our status message instead: a peer that does not know us as a member ignores all other messages.
			p.rosterSentAt = r.now
			r.send(p, r.statusMessage())
			continue
		}
		r.sendRoster(p)
	}
}

// onStateUpdate accepts a roster (rules R1 and R8). If the epoch is new, this server leaves its old master
// and waits for the new master's Join.
func (r *Replica) onStateUpdate(p *peer, u *wire.StateUpdate) {
	st := u.State
	self, witness := r.witness(&st)
	voter := self.Votes && self.Server == r.me()
	switch {
	case st.Master() != p.id || st.IsZero() || !r.blank() && st.UUID != r.hard.State.UUID:
		return
	case r.blank() && !witness && (!voter || r.distrustReason != "" || r.role() != wire.RoleSlave):
		return
	case st.Epoch == r.hard.State.Epoch && st.Number == r.hard.State.Number:
	default:
		old := r.hard.State
		newcomer := r.blank() && !witness
		if err := r.accept(&st, witness); err != nil {
			if errors.Is(err, roster.ErrOld) && st.Epoch.Less(r.hard.Promised) {
				r.send(p, r.statusMessage()) // tells the old master that it is fenced
			}
			return
		}
		if r.role() != wire.RoleSlave {
			r.stepDown(health.Fact(health.WhyLeadsEpoch, p.id, st.Epoch))
		}
		if old.Epoch != st.Epoch {
			r.leaveMaster()
		}
		if witness {
			r.hard.Following = st.Epoch
		}
		// A blank copy accepts the roster before it has any data, and notes that it needs a resync. The master needs
		// our vote to serve, and must serve before it can resync us.
		if newcomer {
			r.hard.Resync = &saved.Resync{}
		}
		if witness && self.Server == r.me() {
			r.trustVote() // the roster names the incarnation that began after our data loss
		}
		r.setPeers(st.Members)
		r.noteState(&old, &st)
		r.recheckSplit()
		if r.removed() {
			r.warn(NoteRemoved, "servers", roster.Names(st.MemberIDs()))
			r.leaveMaster()
			r.abortAll(health.Fact(health.WhyRemovedHere))
		}
	}
	session := p.session
	r.saveHard(func() {
		if p.session == session {
			r.send(p, &wire.StateAck{Epoch: st.Epoch, Number: st.Number})
		}
		r.finishDeparture()
	})
}

// removed reports whether the operator has removed this server from the volume.
func (r *Replica) removed() bool {
	_, ok := r.hard.State.Member(r.cfg.Self)
	return !ok && !r.blank()
}

func (r *Replica) onStateAck(p *peer, a *wire.StateAck) {
	if r.master != nil && a.Epoch == r.epoch() {
		r.master.lead.Accepted(p.server(), a.Number)
		if p.role == roster.Witness {
			r.remember(p, record.Pos{Sum: a.Number}) // for a witness, Sum holds the roster's number; see wire.Memory.Accepted
		}
		r.settle()
	}
	if r.poll.open && !a.Epoch.Less(r.hard.State.Epoch) {
		r.poll.masterHeard = true
	}
}

// settle updates the master's roster in force and the set of servers that writes wait for. It answers the commands
// whose roster has come into force.
func (r *Replica) settle() {
	m := r.master
	m.waitsFor = roster.IDs(m.lead.WaitsFor())
	ro, ok := m.lead.InForce()
	if !ok || m.inForce && ro.Number == m.state.Number {
		return
	}
	old := m.state
	m.state.Roster = ro
	m.inForce = true
	r.noteState(&old, &m.state)
	r.recheckSplit() // an admitted server may have come from the other side of a split brain
	for _, p := range r.peers {
		in := inSync(&m.state, p.id)
		if in && !inSync(&old, p.id) {
			p.probation.Returned(time.Duration(r.now))
			p.excludeReasons = nil
		}
		if !in && p.excludeReasons != nil {
			r.warn(NoteWithout, "server", p.id.String(), "reason", p.excludeReasons)
			p.excludeReasons = nil
		}
	}
	if m.lead.Settled() {
		r.setPeers(ro.Members)
	}
	r.saveKeptOut()
	r.numberState()
	m.commands = slices.DeleteFunc(m.commands, func(a rosterCommand) bool {
		if a.number <= ro.Number {
			r.result(Result{ID: a.command, Why: a.details})
		}
		return a.number <= ro.Number
	})
}

// saveKeptOut persists the list of servers that the operator keeps out of sync.
func (r *Replica) saveKeptOut() {
	if held := r.keptOut(&r.master.state); !slices.Equal(held, r.hard.KeptOut) {
		r.hard.KeptOut = held
		r.saveHard(nil)
	}
}

// numberState appends a members record, which describes the roster in force, to the journal of a serving master.
func (r *Replica) numberState() {
	if r.master.serving {
		rec := record.NewState(record.KindMembers, r.master.state.Summary(r.master.state.Size, r.hard.KeptOut))
		rec.Origin = r.cfg.Self
		r.number(rec)
	}
}

// noteState logs changes of the options and the in-sync set, and counts admissions.
func (r *Replica) noteState(old, st *wire.State) {
	for _, p := range r.peers {
		if inSync(st, p.id) && !inSync(old, p.id) {
			p.admissions++
		}
	}
	if old.Options != st.Options {
		r.note(NoteOptions, "epoch", st.Epoch.String(), "number", st.Number, "on_degraded", st.OnDegraded.String(), "keep", st.Keep)
	}
	if !slices.Equal(old.InSync, st.InSync) {
		r.note(NoteInSync, "epoch", st.Epoch.String(), "number", st.Number, "in_sync", roster.Names(roster.IDs(st.InSync)))
	}
}

// writesWaitFor reports whether writes must wait for the acknowledgement of server id.
func (r *Replica) writesWaitFor(id record.ServerID) bool {
	if r.master == nil {
		return inSync(&r.hard.State, id)
	}
	p := r.peer(id)
	return contains(r.master.waitsFor, id) || p != nil && p.rejoining()
}

// rejoining reports whether writes wait for a peer that is not in sync yet, so that it can catch up completely.
func (p *peer) rejoining() bool { return p.joined && p.probation.At == probation.Awaited }

// dropped reports whether the newest roster excludes id. Writes may still wait for id until that roster is in
// force.
func (r *Replica) dropped(id record.ServerID) bool { return !inSync(&r.hard.State, id) }
