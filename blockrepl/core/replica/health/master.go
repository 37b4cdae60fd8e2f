package health

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Conditions of a master or a candidate.

func (f *Facts) masterCondition() (Condition, []Reason, []Advice) {
	if why, next := f.holeCondition(); next != nil {
		return Suspended, []Reason{why}, next
	}
	if d := f.DiskHangs; d > 0 { // A hung disk goes before the other reasons, because no command takes effect while it hangs.
		why, next := f.diskCondition(d)
		if !f.Master.Serving {
			why = append([]Reason{{Why: WhyBecoming}}, why...)
		}
		return Suspended, why, next
	}
	if !f.Master.Serving {
		return f.beginningCondition()
	}
	for i := range f.Peers {
		p := &f.Peers[i]
		if p.Waited && (!p.Joined || p.State == Down) && !f.dropped(p.ID) {
			return Suspended, f.cutOff(Reason{Why: WhyWaitsFor, Servers: one(p.ID), Peer: p.State, Cause: &p.Reason}), f.recoverOrExclude(p.ID)
		}
	}
	if why, next := f.hangCondition(); next != nil {
		return Suspended, []Reason{why}, next
	}
	if next := f.stuck(); next != nil {
		return Suspended, f.cutOff(Reason{Why: WhyNoMajority}), next
	}
	if why, next := f.spaceCondition(); next != nil {
		return Suspended, []Reason{why}, next
	}
	if why, next := f.fullCondition(); next != nil {
		return Suspended, []Reason{why}, next
	}
	for i := range f.Peers {
		p := &f.Peers[i]
		switch {
		case p.Role == roster.Witness && p.State == Down:
			return Degraded, []Reason{{Why: WhyWitnessDown, Servers: one(p.ID), Cause: &p.Reason}}, nil
		case p.Role == roster.Async && p.State == Down:
			return Degraded, []Reason{{Why: WhyAsyncDown, Servers: one(p.ID), Cause: &p.Reason}}, nil
		case p.Role == roster.Copy && f.dropped(p.ID): // the copy is being excluded, or is already out of sync
			why, next := f.whyOutOfSync(p)
			return Degraded, why, next
		}
	}
	if why, next := f.asyncCondition(); why != nil {
		return Degraded, why, next
	}
	return Healthy, nil, nil
}

// asyncCondition names an asynchronous copy that answers, but on which the operator could not count after a disaster.
// It returns no reason if there is none. A copy that merely lags is none, because it can be promoted with what it has.
func (f *Facts) asyncCondition() ([]Reason, []Advice) {
	for i := range f.Peers {
		p := &f.Peers[i]
		id := one(p.ID)
		switch {
		case p.Role != roster.Async:
		case p.State == Resync: // a new copy begins with a resync too
			return []Reason{{Why: WhyAsyncResyncs, Servers: id}}, []Advice{{Do: DoAwaitResync, Servers: id}}
		case p.State == Probe: // it gets no records, and may be waiting for a resync
			return []Reason{{Why: WhyAsyncApart, Servers: id, Cause: &p.Reason}}, nil
		}
	}
	return nil, nil
}

// beginningCondition returns the condition of a master that does not serve yet.
func (f *Facts) beginningCondition() (Condition, []Reason, []Advice) {
	next := f.stuck()
	for i := range f.Peers {
		p := &f.Peers[i] // Advise on the first in-sync server that is down, even if only a pending change waits for it.
		if p.Waited && p.State == Down && !f.dropped(p.ID) {
			next = f.recoverOrExclude(p.ID)
			break
		}
	}
	if why, hung := f.hangCondition(); next == nil && hung != nil {
		return Suspended, []Reason{{Why: WhyBecoming}, why}, hung
	}
	return Suspended, f.cutOff(f.Awaits()...), next
}

// stuck returns advice if too few voters can accept the newest roster, because they are gone or hung.
// Otherwise it returns nil.
func (f *Facts) stuck() []Advice {
	if !f.Master.Stuck {
		return nil
	}
	for _, m := range f.InForce.InSync {
		if f.dropped(m.ID) {
			return f.orExclude(f.startMore(nil), m.ID)
		}
	}
	return []Advice{f.startMore(nil)}
}

// cutOff returns the reasons in why, unless this server is cut off from the majority. Then it returns only WhyCutOff,
// which is the root cause.
func (f *Facts) cutOff(why ...Reason) []Reason {
	if away := f.cutOffFrom(); len(away) > 0 {
		return []Reason{{Why: WhyCutOff, Servers: away}}
	}
	return why
}

// startMore advises starting the given absent or stuck servers, or any further servers if ids is nil. If this server is
// cut off, it cannot know whether the others run or which one leads, so startMore advises checking those servers first.
func (f *Facts) startMore(ids []record.ServerID) Advice {
	if away := f.cutOffFrom(); len(away) > 0 {
		return Advice{Do: DoReach, Servers: away}
	}
	if ids == nil {
		return Advice{Do: DoStartMore}
	}
	off := slices.DeleteFunc(slices.Clone(ids), func(id record.ServerID) bool { p := f.Peer(id); return p != nil && p.Linked })
	if len(off) == 0 { // all the servers are linked, so they are running but stuck
		return Advice{Do: DoRestart, Servers: ids[:1]}
	}
	return Advice{Do: DoStart, Servers: off}
}

// recoverOrExclude returns the advice for a server that blocks writes: bring the server back, or exclude (forget) it.
func (f *Facts) recoverOrExclude(id record.ServerID) []Advice {
	switch p := f.Peer(id); {
	case p.Foreign:
		return f.orExclude(Advice{Do: DoSwapBack, Servers: one(id)}, id)
	case p.NeedsCopy:
		return f.orExclude(Advice{Do: DoRestore, Servers: one(id)}, id)
	}
	return f.orExclude(f.startMore(one(id)), id)
}

// orExclude returns help, plus the alternative of excluding (forgetting) server id where that works too. It never
// offers the exclusion while this server lacks a record that the peer may hold.
//
// The advice never includes --no-majority; the command's refusal asks for it. The flag asserts a fact that this server cannot
// verify, and an operator who copied it blindly could create a second master.
func (f *Facts) orExclude(help Advice, id record.ServerID) []Advice {
	p := f.Peer(id)
	if f.Role == wire.RoleMaster && max(f.Master.Hole, f.Master.Mending, p.Hole) > f.Applied {
		return []Advice{help}
	}
	alone := f.leavesOneCopy(f.InForce, id)
	away := f.cutOffFrom()
	if alone && p.State != Down && !p.NeedsCopy && !p.Foreign || p.Foreign && len(away) > 0 {
		return []Advice{help}
	}
	forget := Advice{Do: DoForget, Servers: one(id), Resync: p.NeedsCopy, Alone: alone}
	switch {
	case !p.Forced && p.NeedsCopy:
		return []Advice{forget}
	case !p.Forced, p.NeedsCopy:
	case p.State == Down && !p.Foreign:
		forget.Off = away
		if away == nil {
			forget.Off = one(id)
		}
	default:
		forget.Then = true
		return []Advice{help, {Do: DoSwitchOff, Servers: one(id)}, forget}
	}
	return []Advice{help, forget}
}

// candidateCondition explains why a candidate does not lead yet.
func (f *Facts) candidateCondition() ([]Reason, []Advice) {
	c := &f.Candidate
	becoming := func(more ...Reason) []Reason { return append([]Reason{{Why: WhyBecoming}}, more...) }
	if !c.Asks {
		return becoming(), nil // no promise has been requested yet
	}
	// A peer has a different volume. Do not advise excluding an absent server, because that would create a second
	// master.
	if id := f.foreign(); !id.IsZero() && len(c.Away) > 0 {
		next := []Advice{{Do: DoFindSwapped, Servers: []record.ServerID{id, f.Self.ID}}}
		if !slices.Contains(c.Away, id) {
			next = append([]Advice{f.startMore(c.Away)}, next...)
		}
		return becoming(Reason{Why: WhyForeign, Servers: one(id), Cause: &f.Peer(id).Reason}), next
	}
	for _, id := range c.Away {
		if p := f.Peer(id); p != nil && p.Promised {
			forget := Advice{Do: DoForget, Servers: one(id), Resync: true}
			if c.Have < c.Need { // Without a majority, nothing rules out that the peer was the master before it lost its data.
				forget.Lost = id
			}
			return becoming(Because(WhyLostData, id)), []Advice{forget}
		}
	}
	tail := Reason{Why: WhyTail, Servers: one(c.Tail), Seq: f.Last}
	if len(c.Away) == 0 && c.Restarts && !c.Tail.IsZero() && c.TailFor > 0 {
		tail.Why = WhyTailLate
		tail.For = c.TailFor
		return becoming(tail), []Advice{{Do: DoRestart, Servers: one(c.Tail)}, {Do: DoForget, Servers: one(c.Tail), Loss: true}}
	}
	if !c.Tail.IsZero() {
		return becoming(tail), nil
	}
	if c.Promotes && c.Waits {
		return becoming(Reason{Why: WhyLease}), nil
	}
	switch {
	case !c.Restarts || c.Waits || c.Have >= c.Need && len(c.Away) == 0:
		return becoming(), nil
	case len(c.Away) == 0:
		return f.cutOff(becoming(VotesOf(c.Newest, c.Have, c.Need))...),
			[]Advice{f.startMore(nil), {Do: DoPromote, Off: f.down()}}
	}
	forget := Advice{Do: DoForget, Servers: c.Away[:1], Off: c.Away[:1]}
	// The peer runs but has failed, and its copy may need this master to be rebuilt. So it need not be powered off.
	if p := f.Peer(c.Away[0]); p != nil && p.Linked && p.Failed {
		// The failed peer may have been the master meanwhile and cannot report that, so its data must be gone for good.
		forget.Off = nil
		forget.Lost = p.ID
	}
	return f.cutOff(becoming(Reason{Why: WhyAwaits, Servers: c.Away})...), []Advice{f.startMore(c.Away), forget}
}

// Awaits explains why a new master does not serve yet.
func (f *Facts) Awaits() []Reason {
	var list []record.ServerID
	for i := range f.Peers {
		if p := &f.Peers[i]; p.Waited && !p.Matches {
			list = append(list, p.ID)
		}
	}
	if len(list) > 0 {
		return []Reason{{Why: WhyBecoming}, {Why: WhyAwaits, Servers: list}}
	}
	return []Reason{{Why: WhyBecoming}, {Why: WhyAwaitsDisk}}
}
