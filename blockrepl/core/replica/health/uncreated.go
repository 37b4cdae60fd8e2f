package health

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Conditions of a server that has never had the volume.

// nonEmpty returns the advice for a blank server (one that never had the volume) whose image holds data. It does not
// advise init while a peer that may have the volume is away, because init would then create a second volume.
func (f *Facts) nonEmpty() ([]Reason, []Advice) {
	if id := f.Keeper(); !id.IsZero() {
		if why, next := f.onlyWitnessed(id); next != nil {
			return []Reason{why}, next
		}
		return []Reason{{Why: WhyExists, Servers: one(id)}}, []Advice{{Do: DoStatus, At: one(id)}}
	}
	var away []record.ServerID
	for i := range f.Peers {
		p := &f.Peers[i]
		if p.StatusMessage == nil || p.StatusMessageOld { // The peer may have created the volume since its last status message.
			away = append(away, p.ID)
		}
	}
	if len(away) > 0 {
		next := Advice{Do: DoStart, Servers: away}
		if p := f.Peer(away[0]); p.Linked {
			next = Advice{Do: DoStatus, At: one(p.ID)}
		}
		return []Reason{{Why: WhyMayExist, Servers: away}}, []Advice{next}
	}
	return nil, []Advice{{Do: DoInit, Flags: []string{"--as-is"}}, {Do: DoInit, Flags: []string{"--zero"}}}
}

// uncreated explains why the volume has not been created, with advice. Every blank server reports this, not
// only the creator.
func (f *Facts) uncreated() (Reason, []Advice) {
	if keeper := f.Keeper(); !keeper.IsZero() {
		return f.copyToCome(keeper)
	}
	var missing, nonEmpty []record.ServerID
	for i := range f.Peers {
		p := &f.Peers[i]
		switch g := p.StatusMessage; {
		case g == nil:
			missing = append(missing, p.ID)
		case p.Differs.Why != "":
			return Reason{Why: WhyConfigs, Cause: &p.Differs}, []Advice{{Do: DoConfigure}}
		case g.Distrusted:
			nonEmpty = append(nonEmpty, p.ID)
		}
	}
	switch by := f.Promised.Server; {
	case len(missing) > 0:
		return Reason{Why: WhyMissing, Servers: missing}, nil
	case len(nonEmpty) > 0:
		return Reason{Why: WhyHasContent, Servers: nonEmpty}, []Advice{{Do: DoStatus, At: nonEmpty[:1]}}
	case len(f.Unasked) > 0:
		return Reason{Why: WhyMayExist, Servers: f.Unasked}, nil
	case f.First == f.Self.ID && !by.IsZero() && by != f.Self.ID && f.Unused:
		return Because(WhyPromisedOther, by), []Advice{{Do: DoInit, Flags: []string{"--zero"}}}
	}
	return Because(WhyAwaitsCreation, f.First), nil
}

// copyToCome returns the reason and advice for a server that never had the volume, when the peer keeper already has it.
func (f *Facts) copyToCome(keeper record.ServerID) (Reason, []Advice) {
	id := f.Newest.Master()
	members := f.Newest.MemberIDs()
	master := f.Peer(id)
	switch {
	case !slices.Contains(members, f.Self.ID):
		return Reason{Why: WhyNotMember, Servers: append(one(keeper), members...)},
			[]Advice{{Do: DoAddMember, At: one(id), Servers: one(f.Self.ID)}, {Do: DoUnconfigure}}
	case id != f.Self.ID && (master == nil || !master.Linked):
		return Because(WhyAwaitsMaster, keeper, id), []Advice{{Do: DoStart, Servers: one(id)}}
	}
	if why, next := f.onlyWitnessed(keeper); next != nil {
		return why, next
	}
	return Because(WhyCopyToCome, keeper), nil
}

// onlyWitnessed reports that all copies are lost if only a witness knows the volume. The advice is nil if a
// copy may remain.
func (f *Facts) onlyWitnessed(keeper record.ServerID) (Reason, []Advice) {
	p := f.Peer(keeper)
	if !p.isWitness() {
		return Reason{}, nil
	}
	in := roster.IDs(p.StatusMessage.State.InSync)
	for _, id := range in {
		if q := f.Peer(id); id != f.Self.ID && (q == nil || q.StatusMessage == nil) {
			return Reason{}, nil
		}
	}
	return Because(WhyInSyncLost), []Advice{{Do: DoRestore, Servers: in}}
}
