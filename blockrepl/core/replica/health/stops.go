package health

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Conditions that delay writes although every server responds: an unreadable record, a hung or full disk, a
// slow server. Also the reasons why a server stays out of sync.

// holeCondition names a record that blocks writes and that no server can send. It was never committed, so a
// new master can discard it. The advice is nil if there is no such record.
func (f *Facts) holeCondition() (Reason, []Advice) {
	for i := range f.Peers {
		p := &f.Peers[i]
		hole := p.Hole // a record without which p cannot join
		if p.Follows && p.Durable < f.Master.Hole {
			hole = f.Master.Hole
		}
		switch {
		case !p.Waited || f.dropped(p.ID):
		case hole > f.Applied:
			return Reason{Why: WhyLacksRecord, Servers: one(p.ID), Seq: hole}, f.stopAndPromote(f.othersInSync(f.InForce))
		case p.State != Down && f.Master.Mending > max(f.Applied, p.Durable):
			// It may be that no peer has the record. Advise waiting, because excluding p would leave only this server,
			// which can no longer apply records.
			return Reason{Why: WhyMending, Servers: one(p.ID), Seq: f.Master.Mending}, []Advice{{Do: DoWait}}
		}
	}
	return Reason{}, nil
}

// stopAndPromote advises stopping this master, and then promoting one of others.
func (f *Facts) stopAndPromote(others []record.ServerID) []Advice {
	promote := PromoteAt(others...)
	promote.Then = true
	return []Advice{{Do: DoStop}, promote}
}

// hangCondition names a peer whose hung disk blocks writes. The advice is nil if there is none.
func (f *Facts) hangCondition() (Reason, []Advice) {
	for i := range f.Peers {
		p := &f.Peers[i]
		repair := Advice{Do: DoRestart, Servers: one(p.ID)}
		if d := p.NoRoster; d > 0 && f.State.HasInSync(p.ID) {
			return Reason{Why: WhyNoRoster, Servers: one(p.ID), For: d}, f.orExclude(repair, p.ID)
		}
		d := p.Hangs
		if d == 0 {
			continue
		}
		why := Reason{Why: WhyNoProgress, Servers: one(p.ID), Seq: p.Durable, For: d}
		if !p.Joined {
			why = Reason{Why: WhyNotJoined, Servers: one(p.ID), For: d}
		}
		return why, f.orExclude(repair, p.ID)
	}
	return Reason{}, nil
}

// fullCondition names the server whose image blocks writes. The advice is nil if there is none, if the image
// is making progress, or if the server has been removed.
func (f *Facts) fullCondition() (Reason, []Advice) {
	id := f.Master.Tight
	d := f.Master.TightFor
	if id.IsZero() || d == 0 || id != f.Self.ID && f.Peer(id) == nil {
		return Reason{}, nil
	}
	why := Reason{Why: WhyImageHangs, Servers: one(id), Seq: f.Master.TightAt, For: d}
	repair := Advice{Do: DoRepairDisk, Servers: one(id)}
	if id != f.Self.ID {
		return why, f.orExclude(repair, id)
	}
	if others := f.othersInSync(f.InForce); len(others) > 0 {
		repair.Then = true
		return why, []Advice{PromoteAt(others...), repair}
	}
	return why, []Advice{repair}
}

// diskCondition reports that this server's journal has hung for d.
func (f *Facts) diskCondition(d time.Duration) ([]Reason, []Advice) {
	why := []Reason{{Why: WhyDiskHangs, For: d, Seq: f.Durable}}
	repair := Advice{Do: DoRepairDisk, Servers: one(f.Self.ID)}
	if f.Space.short(f.Reserve) {
		return append(why, f.noSpace(f.Self.ID, &f.Space, f.Reserve)), []Advice{makeSpaceOn(f.Self.ID, &f.Space)}
	}
	others := f.othersInSync(f.InForce)
	switch {
	case f.Role == wire.RoleMaster && len(others) > 0:
		return why, f.stopAndPromote(others)
	case f.Role == wire.RoleSlave && f.Slave.Joined && f.State.HasInSync(f.Self.ID) && !f.leavesOneCopy(f.State, f.Self.ID):
		return why, []Advice{f.forgetHere(), repair}
	}
	return why, []Advice{repair}
}

// spaceCondition names the in-sync server whose lack of space blocks writes. The advice is nil if there is
// none.
func (f *Facts) spaceCondition() (Reason, []Advice) {
	if f.Space.short(f.Needed) {
		return f.noSpace(f.Self.ID, &f.Space, f.Needed), []Advice{makeSpaceOn(f.Self.ID, &f.Space)}
	}
	for i := range f.Peers {
		if p := &f.Peers[i]; p.Joined && f.InForce.HasInSync(p.ID) && p.Space.short(f.Needed) {
			return f.noSpace(p.ID, &p.Space, f.Needed), f.orExclude(makeSpaceOn(p.ID, &p.Space), p.ID)
		}
	}
	return Reason{}, nil
}

// noSpace returns the Reason for a server with fewer than least spare bytes.
func (f *Facts) noSpace(id record.ServerID, m *Space, least int64) Reason {
	return NoSpace(id, m.Disk, least-f.Reserve)
}

func makeSpaceOn(id record.ServerID, m *Space) Advice {
	return Advice{Do: DoMakeSpace, Servers: one(id), Path: m.Disk.Path}
}

// whyOutOfSync explains why a server is out of sync.
func (f *Facts) whyOutOfSync(p *Peer) (why []Reason, next []Advice) {
	id := one(p.ID)
	out := Reason{Why: WhyOutOfSync, Servers: id, Peer: p.State, Cause: &p.Reason}
	takeBack := []Advice{{Do: DoTakeBack, Servers: id}}
	switch {
	case p.Space.Disk.Short(): // a full disk may even keep the peer from joining
		out.Cause = nil
		why = []Reason{out, f.noSpace(p.ID, &p.Space, p.Least)}
	case !p.Joined, p.Reason.Why != "":
		why = []Reason{out}
	case p.Space.short(p.Least):
		why = []Reason{out, f.noSpace(p.ID, &p.Space, p.Least)}
	case p.Stops:
		why = []Reason{out, {Why: WhyStopping, Servers: id}}
	case p.KeptOut:
		why = []Reason{out, {Why: WhyForgotten, Servers: id, For: p.Probation}}
		next = takeBack
	case p.Unsteady:
		why = []Reason{out, {Why: WhyUnsteady, Servers: id, For: p.Probation}}
		next = takeBack
	case p.Durable < p.First:
		why = []Reason{out, {Why: WhyJournalAt, Servers: id, Seq: p.Durable, Of: p.First}}
	case p.Applied < p.First:
		why = []Reason{out, {Why: WhyImageAt, Servers: id, Seq: p.Applied, Of: p.First}}
	default:
		why = []Reason{out}
	}
	if p.Shed {
		why = append(why, Reason{Why: WhyShed, Servers: id})
	}
	if f.Master.Slowed == p.ID {
		why = append(why, Reason{Why: WhySlowed, Servers: id})
	}
	return why, next
}

// bringBack returns advice for recovering the server named in why, or nil if it will return unaided.
func (f *Facts) bringBack(why []Reason) (next []Advice) {
	if len(why) == 0 || len(why[0].Servers) == 0 {
		return nil
	}
	p := f.Peer(why[0].Servers[0])
	if p == nil {
		return nil
	}
	if slices.ContainsFunc(why, func(r Reason) bool { return r.Why == WhyNoSpace }) {
		next = append(next, makeSpaceOn(p.ID, &p.Space))
	}
	switch {
	case p.Foreign:
		next = append(next, Advice{Do: DoSwapBack, Servers: one(p.ID), Then: next != nil})
	case p.State == Down:
		next = append(next, Advice{Do: DoStart, Servers: one(p.ID), Then: next != nil})
	}
	return next
}

// slow names the server that delays writes. It advises replacing a slow master or excluding a slow slave,
// unless that would leave a single complete copy.
func (f *Facts) slow() (Reason, []Advice) {
	slow := f.Master.Slow
	why := Reason{Why: WhySlow, Servers: one(slow.Server), For: slow.Wait, Others: slow.Others}
	var others []record.ServerID
	for i := range f.Peers {
		if p := &f.Peers[i]; p.ID != slow.Server && p.State == Live && f.InForce.HasInSync(p.ID) && !f.dropped(p.ID) {
			others = append(others, p.ID)
		}
	}
	next := []Advice{{Do: DoCheck, Servers: one(slow.Server)}}
	if slow.Server == f.Self.ID {
		next[0] = Advice{Do: DoCheckDisk}
	}
	switch {
	case len(others) == 0:
	case slow.Server == f.Self.ID:
		next = append(next, PromoteAt(others...))
	default:
		next = append(next, Advice{Do: DoForget, Servers: one(slow.Server)})
	}
	return why, next
}
