package health

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Conditions of a slave or a witness.

func (f *Facts) slaveCondition() (Condition, []Reason, []Advice) {
	if f.Blank {
		why, next := f.uncreated()
		return Suspended, []Reason{why}, next
	}
	self, member := f.State.Member(f.Self.ID)
	if !member {
		return Suspended, []Reason{{Why: WhyRemoved, Servers: f.State.MemberIDs()}}, []Advice{{Do: DoUnconfigure}}
	}
	if self.Role == roster.Witness {
		return f.witnessCondition()
	}
	if p := f.Peer(f.State.Master()); !f.Slave.Joined || p == nil || p.State == Down {
		why, next := f.masterless()
		return Suspended, why, next
	}
	in := f.State.HasInSync(f.Self.ID)
	full := f.Space.short(f.Reserve)
	async := self.Role == roster.Async
	notYet := Reason{Why: WhyNotYet, Seq: f.Last}
	switch {
	case in && full:
		return Suspended, []Reason{f.noSpace(f.Self.ID, &f.Space, f.Reserve)}, []Advice{makeSpaceOn(f.Self.ID, &f.Space)}
	case !in && full:
		return CatchingUp, []Reason{notYet, f.noSpace(f.Self.ID, &f.Space, f.Reserve)}, []Advice{makeSpaceOn(f.Self.ID, &f.Space)}
	case async && f.Slave.Ahead > 0:
		return CatchingUp, []Reason{{Why: WhyAsyncAt, Seq: f.Last, Of: f.Slave.Ahead}}, nil
	case async:
	case !in:
		return CatchingUp, []Reason{notYet}, nil
	}
	if f.Last < f.Slave.ForwardCutoff {
		return CatchingUp, []Reason{{Why: WhyBehind, Seq: f.Last, Of: f.Slave.ForwardCutoff}}, nil
	}
	if out := f.State.OutOfSync(); len(out) > 0 {
		return Degraded, []Reason{{Why: WhyOutOfSync, Servers: out}}, nil
	}
	for i := range f.Peers {
		p := &f.Peers[i]
		if !p.Linked && p.Role != roster.Copy {
			return Degraded, []Reason{{Why: WhyNoLink, Servers: one(p.ID)}}, nil
		}
		if !p.Linked { // The master probably has no link to this copy either, so writes may be blocked.
			return Degraded, []Reason{{Why: WhyNoLink, Servers: one(p.ID)}, {Why: WhyMayBlock, Servers: one(f.Slave.Master)}}, []Advice{{Do: DoStatus, At: one(f.Slave.Master)}}
		}
	}
	return Healthy, nil, nil
}

// resyncCondition describes a copy that is being resynced. Without its master the resync stands still, and this
// server can neither serve nor lead.
func (f *Facts) resyncCondition() (Condition, []Reason, []Advice) {
	resyncing := Reason{Why: WhyResyncing}
	p := f.Peer(f.Newest.Master())
	if p == nil || f.Slave.Joined && p.State != Down {
		return Resyncing, []Reason{resyncing}, nil
	}
	next := []Advice{{Do: DoStart, Servers: one(p.ID)}}
	if p.Linked {
		next = []Advice{{Do: DoStatus, At: one(p.ID)}}
	}
	if others := slices.DeleteFunc(f.othersInSync(f.Newest), func(id record.ServerID) bool { return id == p.ID }); len(others) > 0 {
		next = append(next, Advice{Do: DoStatus, At: others})
	}
	return Suspended, []Reason{leaderless(p), resyncing}, next
}

// replaced reports whether an in-sync server of st has lost the volume: it announces a different incarnation, or has
// deleted the volume and is blank.
func (f *Facts) replaced(st *wire.State, id record.ServerID) bool {
	p := f.Peer(id)
	m, ok := st.Synced(id)
	return ok && p != nil && p.StatusMessage != nil && (p.StatusMessage.Incarnation != m.Incarnation || p.Emptied)
}

// masterless returns the reasons and advice for a slave without a master. If a peer holds a different volume,
// masterless advises no command, because this server's volume may be the wrong one, and clients would then be served
// its data.
func (f *Facts) masterless() ([]Reason, []Advice) {
	why, next := f.withoutMaster()
	if id := f.foreign(); !id.IsZero() {
		next = slices.DeleteFunc(next, func(a Advice) bool { return a.Command() || slices.Contains(a.At, id) })
		next = append(next, Advice{Do: DoFindSwapped, Servers: []record.ServerID{id, f.Self.ID}})
	}
	return why, next
}

// withoutMaster explains why this slave has no master, and advises the operator. It uses the newest state known to any
// connected server, because this server may have been excluded without learning of it.
func (f *Facts) withoutMaster() ([]Reason, []Advice) {
	st := f.Newest
	p := f.Peer(st.Master())
	if by := f.Peer(f.Promised.Server); by != nil && st.Epoch.Less(f.Promised) {
		if !by.Linked && st.HasInSync(f.Self.ID) {
			return []Reason{{Why: WhyMayLead, Servers: one(by.ID)}}, []Advice{f.startMore(one(by.ID)), {Do: DoPromote, Off: one(by.ID)}}
		}
		if by.Linked {
			p = by
		}
	}
	if p == nil {
		return []Reason{{Why: WhyNoMaster}}, []Advice{{Do: DoPromote}}
	}
	why, off := []Reason{leaderless(p)}, f.cutOffFrom()
	if len(off) > 0 {
		why[0] = Reason{Why: WhyMayLead, Servers: off}
	} else if !p.Linked && (len(st.Voters()) < 3 || st.OnDegraded == roster.Continue) {
		off = one(p.ID)
	}
	look := []Advice{{Do: DoStatus, At: one(p.ID)}} // A linked p is running, and its status may show that it waits for a peer.
	help := look
	promote := Advice{Do: DoPromote, Off: off}
	switch lost := f.replaced(st, p.ID) || p.StatusMessage != nil && p.StatusMessage.Distrusted; {
	case !p.Linked, lost && len(f.cutOffFrom()) > 0:
		help = []Advice{f.startMore(one(p.ID))}
	case lost: // p has lost data, so only a server like this one can lead
		help = nil
		if len(st.Voters()) < 3 { // The vote of p is lost too, so no majority shows that p has not continued alone.
			promote.Lost = p.ID
		}
	}
	switch {
	case st.OnDegraded != roster.Majority || len(f.cutOffFrom()) > 0:
	case f.Takeover != nil:
		why = append(append(why, Reason{Why: WhyNoTakeover}), f.Takeover...)
	default:
		why = append(why, Reason{Why: WhyTakeover})
	}
	if st.HasInSync(f.Self.ID) { // The promote command itself asks the operator whether the absent servers are powered off.
		return why, append(help, promote)
	}
	why = append(why, Reason{Why: WhyNotInSync})
	others := slices.DeleteFunc(f.othersInSync(st), func(id record.ServerID) bool { return f.replaced(st, id) })
	switch {
	case len(others) > 0 && len(f.cutOffFrom()) > 0:
		return why, append(help, PromoteAt(others...))
	case len(others) > 0:
		return why, append([]Advice{PromoteAt(others...)}, help...)
	case f.replaced(st, st.Master()):
		return append(why, Reason{Why: WhyInSyncLost}), []Advice{{Do: DoRestore, Servers: roster.IDs(st.InSync)}, f.promoteSurvivor(st)}
	case p.Linked:
		return why, look
	}
	highest := promoteHighest
	highest.Off = one(st.Master())
	return why, []Advice{{Do: DoStart, Servers: one(st.Master())}, highest}
}

// promoteSurvivor returns the advice promoteHighest. If a copy has been emptied, the advice names the remaining copies
// as the candidates.
func (f *Facts) promoteSurvivor(st *wire.State) Advice {
	promote := promoteHighest
	blank := false
	for _, m := range st.Members {
		switch p := f.Peer(m.ID); {
		case m.Role == roster.Witness:
		case p != nil && p.Emptied:
			blank = true
		default:
			promote.At = append(promote.At, m.ID)
		}
	}
	if !blank {
		return promoteHighest
	}
	return promote
}

// leaderless explains why the expected master p does not lead this server. An unreachable p may still lead other
// servers.
func leaderless(p *Peer) Reason {
	why := Because(WhyNotLeading, p.ID)
	switch {
	case !p.Linked:
		why.Why = WhyNoLink
	case p.State == Down:
		why.Why = WhySilent
	case p.StatusMessage != nil && p.StatusMessage.Role == wire.RoleMaster:
		why.Why = WhyNotTaken
	}
	if p.Reason.Why != WhyNoLinkYet {
		why.Cause = &p.Reason
	}
	return why
}

func (f *Facts) witnessCondition() (Condition, []Reason, []Advice) {
	m := f.State.Master()
	if p := f.Peer(m); p != nil && p.Linked && !p.Silent {
		return Healthy, nil, nil
	}
	copies := slices.DeleteFunc(roster.IDs(f.State.InSync), func(id record.ServerID) bool { return id == m })
	next := Advice{Do: DoStatus, At: copies}
	if p := f.Peer(m); len(copies) == 0 && (p == nil || !p.Linked) {
		next = Advice{Do: DoStart, Servers: one(m)}
	} else if len(copies) == 0 {
		next.At = one(m)
	}
	return Suspended, []Reason{{Why: WhyNoWord, Servers: one(m)}}, []Advice{next}
}
