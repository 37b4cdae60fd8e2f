package health

import (
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Condition is a volume's one-word state, as shown by status.
type Condition string

// The conditions.
const (
	Healthy    Condition = "healthy"
	Degraded   Condition = "degraded"
	CatchingUp Condition = "catching-up"
	Resyncing  Condition = "resyncing"
	Suspended  Condition = "suspended"
	Diverged   Condition = "diverged"
	SplitBrain Condition = "split-brain"
	FailedHere Condition = "failed"
)

// Condition returns the volume's state on this server, with reasons and advice.
func (f *Facts) Condition() (Condition, []Reason, []Advice) {
	notBelieved := Reason{Why: WhyNotBelieved, Text: f.DistrustReason}
	switch {
	case f.Role == wire.RoleFailed:
		return FailedHere, []Reason{{Why: WhyFailed, Text: f.Failure}}, f.afterFailure()
	case !f.Split.IsZero():
		why := []Reason{{Why: WhySplit, Servers: one(f.Split)}}
		next := Resolve(f.State.Master(), f.SplitFrom)
		if len(f.RejectedClients) > 0 {
			why = append(why, Reason{Why: WhyKeptOff, Servers: one(f.Split), Text: strings.Join(f.RejectedClients, ", ")})
		}
		if d := f.DiskHangs; d > 0 { // The disk must be repaired first, because no command takes effect while it hangs.
			why = append(why, Reason{Why: WhyDiskHangs, For: d, Seq: f.Durable})
			next[0].Then = true
			next = append([]Advice{{Do: DoRepairDisk, Servers: one(f.Self.ID)}}, next...)
		}
		return SplitBrain, why, next
	case f.Role != wire.RoleMaster && f.DiskHangs > 0:
		why, next := f.diskCondition(f.DiskHangs)
		return Suspended, why, next
	case f.DistrustReason != "" && f.Blank:
		if id := f.Keeper(); !id.IsZero() {
			// The distrust does not matter if a peer has the volume, so report what this server waits for.
			if why, next := f.copyToCome(id); next != nil {
				return Suspended, []Reason{why}, next
			}
		}
		why, next := f.nonEmpty()
		return Diverged, append([]Reason{notBelieved}, why...), next
	case f.DistrustReason != "" && len(f.members()) == 1:
		restore := Advice{Do: DoRestore, Servers: one(f.Self.ID)}
		if f.ImageMismatch { // only the image is wrong, so only the image needs restoring
			restore.Do = DoRestoreImage
		}
		return Diverged, []Reason{notBelieved}, []Advice{restore, {Do: DoPromote, Loss: true}}
	case f.DistrustReason != "" && !f.resyncs() && f.noOtherPromotable():
		in := roster.IDs(f.Newest.InSync)
		lost := Reason{Why: WhyAllLost}
		promote := promoteHighest
		if len(in) == 1 {
			lost.Why = WhyOnlyInSync
			promote.Highest = slices.ContainsFunc(f.Peers, func(p Peer) bool { return p.StatusMessage != nil && p.StatusMessage.Last.Seq > f.Last })
		}
		return Diverged, []Reason{notBelieved, lost}, []Advice{{Do: DoRestore, Servers: in}, promote}
	case f.DistrustReason != "" && !f.resyncs() && f.State.Master() == f.Self.ID:
		return Diverged, []Reason{notBelieved}, []Advice{PromoteAt(f.othersInSync(f.State)...)}
	case f.DistrustReason != "" && !f.resyncs():
		forget := f.forgetHere()
		forget.Resync = true
		return Diverged, []Reason{notBelieved}, []Advice{forget}
	case f.Role == wire.RoleSlave && f.EpochCount > 0 && f.State.Master() == f.Self.ID:
		return Suspended, []Reason{{Why: WhyEpochsFull, Seq: f.EpochCount}}, []Advice{{Do: DoStartAll}, {Do: DoPromote, Then: true}}
	case f.resyncs():
		return f.resyncCondition()
	}
	switch f.Role {
	case wire.RoleMaster:
		state, why, next := f.masterCondition()
		if id := f.Master.Slow.Server; (state == Healthy || state == Degraded) && !id.IsZero() && !f.dropped(id) {
			slow, check := f.slow()
			if state == Degraded && next == nil { // without this, the advice would cover only the slow server
				next = f.bringBack(why)
			}
			check[0].Then = next != nil
			why = append(why, slow)
			next = append(next, check...)
		}
		return state, why, next
	case wire.RoleCandidate:
		why, next := f.candidateCondition()
		return Suspended, why, next
	}
	return f.slaveCondition()
}

func (f *Facts) isWitness() bool {
	self, _ := f.State.Member(f.Self.ID)
	return self.Role == roster.Witness
}

// afterFailure returns the advice for a failed disk or journal on this server.
func (f *Facts) afterFailure() []Advice {
	if f.Hole == 0 {
		next := []Advice{{Do: DoRepairDisk, Servers: one(f.Self.ID)}}
		if others := f.othersInSync(f.State); len(others) > 0 {
			next = append(next, PromoteAt(others...))
		}
		return next
	}
	next := []Advice{{Do: DoFindRecord, Seq: f.Hole}}
	others := slices.DeleteFunc(roster.IDs(f.State.InSync), func(id record.ServerID) bool { return id == f.Self.ID })
	switch {
	case len(f.members()) == 1:
		return append(next, Advice{Do: DoGiveUp, Seq: f.Hole})
	case len(others) > 0:
		return append(next, PromoteAt(others...))
	}
	promote := promoteHighest
	for _, m := range f.members() {
		if m.Role != roster.Witness && m.ID != f.Self.ID {
			promote.At = append(promote.At, m.ID)
		}
	}
	if promote.At == nil {
		return append(next, Advice{Do: DoGiveUp, Seq: f.Hole})
	}
	return append(next, promote)
}

// forgetHere advises excluding this server.
func (f *Facts) forgetHere() Advice {
	return Advice{Do: DoForget, At: one(f.State.Master()), Servers: one(f.Self.ID)}
}

// noOtherPromotable reports whether this server is in sync and no other in-sync server can be promoted: the status
// message of each shows that it is distrusted, is resyncing or has lost the volume.
func (f *Facts) noOtherPromotable() bool {
	st := f.Newest // this server's own state may come from an old copy of its disk
	for _, m := range st.InSync {
		p := f.Peer(m.ID)
		if m.ID != f.Self.ID && (p == nil || p.StatusMessage == nil || !p.StatusMessage.Distrusted && !p.StatusMessage.Resyncing && !f.replaced(st, m.ID)) {
			return false
		}
	}
	return st.HasInSync(f.Self.ID)
}

// resyncs reports whether this server is being resynced. A witness is not, even if it began a resync while it was a
// copy.
func (f *Facts) resyncs() bool { return f.Resyncing && !f.isWitness() }
