// Package promotion judges from the peers' replies whether a server may be promoted, and what the operator
// must assert for it. The package is pure. Package roster decides which server may lead. This one covers the
// risks that a majority does not: a master that may be alive, and records that may be lost.
package promotion

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Report tells the operator whether a promotion is allowed, why, and which records it puts at risk.
type Report struct {
	Graceful bool
	Already  bool // this server was already the master; nothing changes
	Allowed  bool
	Split    bool   // the promotion is refused until the operator chooses a side of a split brain
	Needs    string // the flag without which the promotion is refused
	Why      []health.Reason
	Next     []health.Advice // alternatives for the operator
	Servers  []Line
	// MissingFirst..MissingLast are the records known to be at risk, or zero.
	MissingFirst, MissingLast record.Seq
	// Shared is the newest record that this server and all others have in common. All writes at risk are newer. Shared
	// is zero if this server cannot vouch for any record.
	Shared record.Seq
	// SilentFor is how long the old master has been silent.
	SilentFor int64 // in nanoseconds
	// Epoch and InSync describe the new mastership, or the existing one if Already is set. Otherwise they are
	// zero.
	Epoch  record.Epoch
	InSync []record.ServerID
}

// Line is one server in the report.
type Line struct {
	Server  record.ServerID
	Answers bool
	Role    wire.Role
	Last    record.Seq
	Epoch   record.Epoch
	InSync  bool
}

// Case is a promotion that is to be judged.
type Case struct {
	*health.Facts
	OldMasterDead, AcceptLoss bool // the operator's assertions

	Side  *epochs.Side // this server's roster, epoch list and commit number
	Known record.Seq   // the highest record number that this server has seen
	Vow   record.Epoch // the epoch whose master has this server's vow (promise) not to be promoted
	Leads bool         // a peer still receives the master's heartbeats, even if this server does not

	// Led is set if this server was the master when it began to poll its peers. HandsTo is its successor in a handover,
	// and Ends means that its epoch is fenced.
	Led     bool
	HandsTo record.ServerID
	Ends    bool
}

// Tally summarizes the peers' replies to the poll that precedes a promotion.
type Tally struct {
	Base       wire.State          // the newest state that this server or any peer has
	Have, Need int                 // votes available and needed, counted among the voters of Base
	silent     bool                // an in-sync server of Base did not reply
	master     *wire.StatusMessage // the reply of Base's master, if it still leads
	other      record.ServerID     // a peer that replied from the other side of a split brain
}

// Elect reports whether the servers that replied can elect server id, so that it need not be forced to lead alone (a
// fork).
func (h *Tally) Elect(id record.ServerID) bool { return h.Have >= h.Need && h.Base.HasInSync(id) }

// Tally combines this server's state with the peers' replies.
func (c *Case) Tally() *Tally {
	h := &Tally{Base: *c.State}
	newest := c.Side
	voters := []roster.Server{c.Self}
	for i := range c.Peers {
		p := &c.Peers[i]
		if g := p.Answer(); g != nil && !g.UUID.IsZero() {
			voters = append(voters, p.Server)
		}
		g := p.StatusMessage // even an outdated status message proves that its roster exists
		if g == nil {
			continue
		}
		if g.State.Compare(&h.Base.Roster) > 0 {
			newest = epochs.SideOf(p.ID, g)
			h.Base = g.State
		} else if g.Following == h.Base.Epoch && newest.Following != h.Base.Epoch {
			newest = epochs.SideOf(p.ID, g) // prefer a peer whose journal has reached that epoch, and not only its roster
		}
	}
	for i := range c.Peers { // A member that missed the volume's creation votes even before it has the volume (rule M1).
		p := &c.Peers[i]
		if p.Answer() != nil && p.Newcomer && !h.Base.HasInSync(p.ID) && slices.Contains(h.Base.Voters(), p.Server) {
			voters = append(voters, p.Server)
		}
	}
	h.Have, h.Need = h.Base.Majority(voters)
	for i := range c.Peers {
		p := &c.Peers[i]
		g := p.Answer()
		if g == nil {
			h.silent = h.silent || h.Base.HasInSync(p.ID)
			continue
		}
		if p.ID == h.Base.Master() && g.Role == wire.RoleMaster {
			h.master = g
		}
		if !g.UUID.IsZero() && epochs.Parted(newest, epochs.SideOf(p.ID, g)) {
			h.other = p.ID
		}
	}
	return h
}

// Judge decides whether this server may be promoted.
func (c *Case) Judge() (*Report, *Tally) {
	h := c.Tally()
	self := c.Side
	rep := &Report{Servers: []Line{{c.Self.ID, true, c.Role, c.Last, self.Following, h.Base.HasInSync(c.Self.ID)}}}
	known := c.Known
	// The records same+1..end are at risk: peers hold them, and this server lacks them or holds different ones.
	same := c.Last
	end := record.Seq(0)
	for i := range c.Peers {
		p := &c.Peers[i]
		line := Line{Server: p.ID, InSync: h.Base.HasInSync(p.ID)}
		if g := p.Answer(); g != nil {
			line.Answers = true
			line.Role = g.Role
			line.Last = g.Last.Seq
			line.Epoch = g.Following
			known = max(known, g.Last.Seq)
			at := epochs.Common(self.Journal, epochs.SideOf(p.ID, g).Journal)
			switch {
			case !epochs.Knows(self.Journal.Epochs, g.Following):
				// The peer follows an epoch unknown here. After the point of divergence, the same numbers
				// name different records.
				same = min(same, at)
				end = max(end, g.Last.Seq, c.Last)
			case at < g.Last.Seq:
				// Our side may have been forced to lead without these records while another server kept them.
				same = min(same, at)
				end = max(end, g.Last.Seq)
			}
		}
		if p.ID == h.Base.Master() {
			rep.SilentFor = int64(p.Heard)
		}
		rep.Servers = append(rep.Servers, line)
	}
	c.verdict(rep, h)
	if c.Led {
		return rep, h // a master loses no record by continuing to lead
	}
	if rep.Needs == "" {
		same, end = c.Last, 0 // the rules guarantee that the diverged records were never committed
	}
	if known > c.Last {
		end = max(end, known)
	}
	if c.DistrustReason == "" {
		// Shared stops at the commit number, because a master that was cut off has gone on numbering records. Its
		// uncommitted records may be newer than the writes that are lost.
		rep.Shared = min(same, c.Side.Committed)
	}
	if end > same {
		rep.MissingFirst = same + 1
		rep.MissingLast = end
	}
	return rep, h
}

// verdict sets whether the promotion is allowed, which flag it needs, and why.
func (c *Case) verdict(rep *Report, h *Tally) {
	base := &h.Base
	master := h.Base.Master()
	no := func(why ...health.Reason) {
		rep.Allowed = false
		rep.Why = why
	}
	ifLost := func(why ...health.Reason) {
		rep.Allowed = c.AcceptLoss
		rep.Needs = "accept-loss"
		rep.Why = why
	}
	// --accept-loss does not replace --old-master-dead, because it does not assert that the master is dead.
	ifDead := func(why ...health.Reason) {
		rep.Allowed = c.OldMasterDead
		rep.Needs = "old-master-dead"
		rep.Why = why
	}
	votes := health.VotesOf(&base.Roster, h.Have, h.Need)
	gone := health.Because(health.WhyMasterSilent, master)
	if p := c.Peer(master); p == nil {
		gone = health.Because(health.WhyWasMaster)
	} else if p.Answer() != nil {
		gone.Why = health.WhyNotLeading
	}
	rep.Allowed = true
	leads := h.master != nil || c.Leads
	switch {
	case !c.Split.IsZero():
		no(health.Because(health.WhySplit, c.Split))
		rep.Split = true
		rep.Next = health.Resolve(c.State.Master(), c.SplitFrom)
	case c.Led:
		c.judgeCurrentMaster(rep, h)
	case c.Resyncing:
		no(health.Because(health.WhyResyncing))
	// Refuse, because this server would become the master but could never apply the missing record and serve.
	case c.DistrustReason != "" && c.Hole > c.Applied:
		no(health.Reason{Why: health.WhyNotApplied, Seq: c.Hole})
	case c.DistrustReason != "":
		ifLost(health.Reason{Why: health.WhyNotBelieved, Text: c.DistrustReason})
	case !h.other.IsZero() && (h.master == nil || !base.HasInSync(c.Self.ID)):
		// The peers are in a split brain. This server may have seen neither side's epoch, and so may not have noticed
		// the split itself.
		ifLost(health.Because(health.WhyParted, base.Epoch.Server, h.other))
		rep.Next = health.Resolve(base.Master(), h.other)
	case !base.HasInSync(c.Self.ID) && leads:
		// Refuse even with --accept-loss, because the live master would remain, and this server would become a second
		// master.
		no(health.Because(health.WhyNotInSync), health.Because(health.WhyStopFirst, master))
	case !base.HasInSync(c.Self.ID):
		ifLost(health.Because(health.WhyNotInSync), health.Because(health.WhyInSync, roster.IDs(base.InSync)...))
		for i := range c.Peers {
			if p := &c.Peers[i]; p.Answer() != nil && base.HasInSync(p.ID) && !p.Emptied {
				rep.Next = []health.Advice{health.PromoteAt(p.ID)}
				break
			}
		}
	case h.master != nil:
		rep.Graceful = true
		rep.Why = []health.Reason{health.Because(health.WhyStepsDown, master)}
	case !c.Vow.IsZero() && c.Vow == base.Epoch:
		ifDead(health.Because(health.WhyVowed, master))
	case base.OnDegraded == roster.Continue && h.silent:
		ifDead(gone, health.Because(health.WhyMayContinue))
	case h.Have < h.Need && base.OnDegraded == roster.Majority:
		ifDead(gone, votes, health.Because(health.WhyMayTakeOver))
	case h.Have < h.Need:
		ifDead(gone, votes)
	default:
		rep.Why = []health.Reason{gone, votes}
	}
}

// judgeCurrentMaster judges a promotion of the server that is already the master. The promotion succeeds only if the
// master serves, will remain the master and has no blocked writes. Otherwise success would hide a problem that needs
// action.
func (c *Case) judgeCurrentMaster(rep *Report, h *Tally) {
	rep.Allowed = false
	if c.Role != wire.RoleMaster {
		rep.Why = []health.Reason{health.Because(health.WhyEnding)}
		return
	}
	state, why, next := c.Condition()
	switch {
	case !c.Master.Serving:
		rep.Why = why
		rep.Next = next
	case !c.HandsTo.IsZero():
		rep.Why = []health.Reason{health.Because(health.WhyHandsOver, c.HandsTo)}
	case c.Side.Following.Less(h.Base.Epoch), c.Ends:
		rep.Why = []health.Reason{health.Because(health.WhyEnding)}
	case state == health.Healthy, state == health.Degraded:
		rep.Allowed, rep.Already, rep.Epoch, rep.InSync = true, true, c.Side.Following, roster.IDs(c.InForce.InSync)
		rep.Why = []health.Reason{health.Because(health.WhyLeads)}
	default:
		rep.Why = append([]health.Reason{health.Because(health.WhyLeads)}, why...)
		rep.Next = next
	}
}

// Behind reports whether another in-sync server follows a newer epoch, which this server promised but never
// joined. That server is the better candidate: its image may hold records that this journal lacks, so it
// would need a resync to follow us.
func (rep *Report) Behind(following record.Epoch) bool {
	for i := range rep.Servers {
		if l := &rep.Servers[i]; l.Answers && l.InSync && following.Less(l.Epoch) {
			return true
		}
	}
	return false
}

// Had reports whether a server was in sync when the report was made.
func (rep *Report) Had(id record.ServerID) bool {
	for i := range rep.Servers {
		if l := &rep.Servers[i]; l.Server == id && l.InSync {
			return true
		}
	}
	return false
}
