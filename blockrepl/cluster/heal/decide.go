package heal

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Step 2 of a heal: the master decides whether to start, continue or cancel the replacement of a member. This file does
// no I/O.

// Facts is a master's knowledge of one volume.
type Facts struct {
	Name     string
	Roster   roster.Roster
	Members  map[record.ServerID]MemberCondition // a missing entry is a healthy member
	MinGrace time.Duration                       // the minimum of every grace period
	Pinned   string                              // why its copies must not move automatically, or ""
	Suspect  bool                                // a scrub suggests that the master's image is damaged
	Split    bool                                // the master knows of a split brain
	Rotting  []record.ServerID                   // the copies whose disks keep damaging blocks
	Balance  record.ServerID                     // the member that the operator asked to move, or zero
	// BalanceWhy is the reason for moving the member Balance if package follow requested the move, and "" if the
	// operator did.
	BalanceWhy string
	// Awaited says which snapshots the new member of a move lacks, and AwaitedNext what the operator must do about it.
	Awaited, AwaitedNext string
	// NoServer returns why no server could replace a member even if all had space, or nil. The function itself may be
	// nil.
	NoServer func(placement.Leaver) error
}

// Trouble is the reason to replace a member. It completes a sentence that begins with the server's name.
type Trouble string

// The kinds of trouble.
const (
	Away   Trouble = "has been away"
	Failed Trouble = "has had a failed disk"
	Full   Trouble = "has had a full disk"
	Behind Trouble = "has been out of sync" // although connected: its disk hangs, or it keeps crashing
)

// MemberCondition is the condition of one member.
type MemberCondition struct {
	Trouble   Trouble
	For       time.Duration // how long it has been absent; see absence.go
	Stalled   time.Duration // the time since it last made progress toward being in sync
	Probation time.Duration // how long it must keep up to return, after an exclusion or if it is unsteady
	Slow      bool          // it makes progress, but has been catching up for longer than slowAfter
	Avoided   bool          // it is a move's new member, although an earlier move to its server has failed
	Spared    bool          // its resync waits, because it may have the last content of a snapshot
	Draining  bool
	// Maintenance is the remaining maintenance time of the member's server. Until then the member must not be replaced,
	// and should not be the master.
	Maintenance time.Duration
	// Leaving is set if the member's disk is being drained, and no other disk of its server can take the copy.
	// MayBeLeaving is set while that is unknown, because the server has not announced it yet.
	Leaving, MayBeLeaving bool
	Outage                string        // describes the outage of many servers that it is part of, or ""
	GraceLeft             time.Duration // the remaining grace period after a mass outage or a maintenance
	Command               Command
}

// shouldNotLead reports whether the member should not be the master, because its server is draining or in maintenance.
func (m MemberCondition) shouldNotLead() bool { return m.Draining || m.Maintenance > 0 }

// votes reports whether a member with this trouble can take part in a majority.
func (t Trouble) votes() bool { return t != Away && t != Failed }

// Command is the operator's instruction to replace a server that is away without further waiting.
type Command uint8

// The values of Command. Zero means no command.
const (
	CommandHealing Command = 1 // replace the server only in volumes that have heal_after set
	CommandAll     Command = 2 // replace the server in all volumes
)

// Action is a master's next step.
type Action uint8

// The actions, from the least to the most urgent. If several members of a volume need an action, the highest value
// wins.
const (
	Idle     Action = iota
	Wait            // until heal_after runs out
	Block           // until the cluster changes or the operator acts
	Start           // replace Move.From
	Continue        // let the state machine complete the running move
	Cancel
	HandOver // make one of Decision.Successors the master
)

// Rank orders moves across the cluster, the highest first.
type Rank uint8

// The ranks, from the least to the most urgent.
const (
	RankPlanned  Rank = 1 // drain and balance
	RankDegraded Rank = 2
	RankLastCopy Rank = 3
)

// Decision is the outcome of Decide.
type Decision struct {
	Action     Action
	Move       roster.Move      // To is set once the move has started
	Leaver     placement.Leaver // describes the member to replace, if Action is Start
	Rank       Rank
	Successors []record.ServerID
	Left       time.Duration // the time left to wait, if Action is Wait
	Why        string
	Next       client.Advice
}

// Decide returns the master's next step for the volume's members.
func Decide(f *Facts) Decision {
	d := f.mostUrgent()
	master := f.Roster.Master()
	if f.Roster.Move.Cause != 0 {
		d = f.supervise(&d)
	}
	to, _ := f.Roster.Member(d.Move.To)
	replaced := d.Action == Continue && d.Move.From == master && to.Votes
	if next := f.successors(replaced); len(next) > 0 && (replaced || f.Members[master].shouldNotLead()) {
		d.Action = HandOver
		d.Successors = next
	}
	return d
}

// successors returns the copies in sync that can take over as master. Those that are draining or in maintenance qualify
// only if must is set and there are no others.
func (f *Facts) successors(must bool) []record.ServerID {
	able := slices.DeleteFunc(roster.IDs(f.Roster.InSync), func(id record.ServerID) bool {
		return id == f.Roster.Master() || id == f.Roster.Move.From || f.Members[id].Trouble != ""
	})
	staying := slices.DeleteFunc(slices.Clone(able), func(id record.ServerID) bool { return f.Members[id].shouldNotLead() })
	if must && len(staying) == 0 {
		return able
	}
	return staying
}

// mostUrgent returns the decision for the member that should be replaced first.
func (f *Facts) mostUrgent() (best Decision) {
	for _, m := range f.Roster.Members {
		if m.ID == f.Roster.Move.From || m.ID == f.Roster.Move.To {
			continue
		}
		d := f.due(m)
		if d.Action == Start {
			d.Leaver = f.leaver(d.Move)
			if why, next := f.obstacle(m); why != "" {
				d.Action = Block
				d.Why = why
				d.Next = next
			} else if err := f.noServer(d.Leaver); err != nil {
				d.Action = Block
				d.Why = err.Error()
			}
		}
		if cmp.Or(cmp.Compare(d.Action, best.Action), cmp.Compare(d.Rank, best.Rank), cmp.Compare(best.Left, d.Left)) > 0 {
			best = d
		}
	}
	return best
}

// premature reports whether d concerns a lost member whose heal_after has not run out.
func (f *Facts) premature(d *Decision) bool {
	from := f.Members[d.Move.From]
	return d.Action == Wait || d.Action == Block && from.Outage != "" && from.For < f.Roster.HealAfter
}

// leaver describes the member that a move replaces.
func (f *Facts) leaver(m roster.Move) placement.Leaver {
	trouble := f.Members[m.From].Trouble
	return placement.Leaver{ID: m.From.String(), Lost: m.Cause == roster.Heal && !f.Roster.HasInSync(m.From), Votes: trouble == "" || trouble == Full}
}

// noServer returns an error if no server could ever replace m, without asking any server. It returns nil while a move
// is in progress, because that move may occupy the one server that fits.
func (f *Facts) noServer(m placement.Leaver) error {
	if f.NoServer == nil || f.Roster.Move.Cause != 0 {
		return nil
	}
	return f.NoServer(m)
}

// due returns whether and why m should be replaced.
func (f *Facts) due(m roster.Member) Decision {
	d := f.lost(m)
	switch {
	case d.Action == Start:
	case f.Members[m.ID].Draining:
		d = Decision{Action: Start, Move: roster.Move{From: m.ID, Cause: roster.Drain}, Rank: RankPlanned, Why: m.ID.String() + " is being drained"}
	case f.Members[m.ID].Leaving: // this applies to a witness too, because a witness that was a copy keeps its image
		d = Decision{Action: Start, Move: roster.Move{From: m.ID, Cause: roster.Drain}, Rank: RankPlanned, Why: "the disk of " + m.ID.String() + " is being drained"}
		if f.Members[m.ID].Trouble == Failed && !f.Roster.HasInSync(m.ID) {
			d.Move.Cause = roster.Heal
			d.Rank = RankDegraded
		}
	case d.Action == Idle && f.Roster.HealAfter != 0 && m.Role == roster.Copy && slices.Contains(f.Rotting, m.ID) && f.Members[m.ID].Maintenance == 0:
		// Drain the copy instead of healing it, because a drain keeps it in sync until the new copy is complete. It may
		// have blocks that the other copies have lost.
		d = Decision{Action: Start, Move: roster.Move{From: m.ID, Cause: roster.Drain}, Rank: RankDegraded, Why: "the disk of " + m.ID.String() + " keeps damaging blocks"}
	case f.Balance == m.ID:
		d = Decision{Action: Start, Move: roster.Move{From: m.ID, Cause: roster.Balance}, Rank: RankPlanned, Why: cmp.Or(f.BalanceWhy, "copies are being balanced")}
	}
	return d
}

// lost decides whether m must be replaced because it is absent: now (Start), later (Wait), not yet (Block) or not at
// all.
func (f *Facts) lost(m roster.Member) Decision {
	c := f.Members[m.ID]
	after := f.Roster.HealAfter
	expected := m.Incarnation.IsZero() && !m.Votes // the operator added this member before its server first started
	if c.Slow && m.Role == roster.Copy && after != 0 && c.For >= after {
		why := fmt.Sprintf("%s is still catching up, and is kept while it makes progress", m.ID)
		return Decision{Action: Block, Move: roster.Move{From: m.ID, Cause: roster.Heal}, Why: why, Next: finding.Advise("wait, or replace it: %v", byHand(f.Name, m.ID))}
	}
	if c.Trouble == "" || m.Role == roster.Async || after == 0 && c.Command != CommandAll || expected && c.Command == 0 {
		return Decision{}
	}
	if c.Trouble == Failed {
		after = min(after, failedGrace)
	}
	d := Decision{Action: Start, Move: roster.Move{From: m.ID, Cause: roster.Heal}, Rank: RankDegraded, Why: f.trouble(m.ID)}
	if m.Role == roster.Copy && len(f.Roster.InSync) == 1 {
		d.Rank = RankLastCopy
		if c.Spared {
			after = min(after, sparedGrace)
		}
	}
	switch left := max(max(after, f.MinGrace)-c.For, f.patience(c)-c.Stalled, c.GraceLeft, c.Maintenance); {
	case c.Command != 0:
		d.Why = fmt.Sprintf("%s is away, and the operator ordered its replacement", m.ID)
	case c.Outage != "" && c.Maintenance == 0:
		d.Action = Block
		d.Why = c.Outage
		d.Next = finding.Advise("restore those servers' network or power; %v", finding.If("they are gone for good", finding.Run("server heal")))
	case left > 0:
		d.Action = Wait
		d.Left = left
	}
	return d
}

func (f *Facts) trouble(id record.ServerID) string {
	return fmt.Sprintf("%s %s for %v", id, f.Members[id].Trouble, f.Members[id].For.Round(time.Second))
}

// obstacle returns why m cannot be replaced now, and what the operator can do about it. why is "" if there is no
// obstacle.
func (f *Facts) obstacle(m roster.Member) (why string, next client.Advice) {
	switch {
	case f.Split: // the members on the other side of the split only seem to be away
		return "the split brain must be resolved first", finding.None
	case m.Role == roster.Async:
		return "asynchronous copies are placed by the operator", byHand(f.Name, m.ID)
	case f.Pinned != "" && m.Role == roster.Copy:
		return f.Pinned, byHand(f.Name, m.ID)
	case len(f.Roster.Members) >= replica.MembersMax:
		return fmt.Sprintf("a volume cannot have more than %d members", replica.MembersMax), finding.Run("volume member remove", f.Name, m.ID.String())
	}
	return f.absentVoter(m.ID)
}

// byHand returns the commands that replace a member.
func byHand(volume string, id record.ServerID) client.Advice {
	return finding.Join(", then ", finding.Run("volume member add", volume, "SERVER"), finding.Run("volume member remove", volume, id.String()))
}

// absentVoter returns why the replacement of from could not complete because a voting member is away or has failed, or
// "". See roster.Roster.Advance.
func (f *Facts) absentVoter(from record.ServerID) (why string, next client.Advice) {
	for _, m := range f.Roster.Members {
		switch {
		case f.Members[m.ID].Trouble.votes() || !m.Votes:
		case f.Roster.HasInSync(m.ID):
			// No advice here: the volume's status gives its own, and knows whether the server is off.
			return fmt.Sprintf("writes wait for %s", m.ID), finding.None
		case f.Members[from].Trouble.votes():
			return fmt.Sprintf("%s must return or be replaced first", m.ID),
				finding.Advise("start %s; if it is gone for good: %v", m.ID, finding.Asserting(m.ID.String()+" is gone for good", finding.Run("server heal", m.ID.String(), "--all-volumes")))
		}
	}
	return "", finding.None
}

// supervise decides on the move in progress. other is the most urgent need of the remaining members.
func (f *Facts) supervise(other *Decision) Decision {
	move := f.Roster.Move
	from := f.Members[move.From]
	to := f.Members[move.To]
	target, _ := f.Roster.Member(move.To)
	d := Decision{Action: Cancel, Move: move}
	switch {
	case f.Roster.HasInSync(move.To) || target.Role == roster.Witness && target.Votes && to.Trouble == "":
		// The new member is ready, so only the removal of the old member is left.
		d.Action = Continue
		d.Why = f.Awaited
		d.Next = finding.Manual(f.AwaitedNext)
	case to.Trouble != "" && (target.Votes || to.Command != 0 || to.Stalled >= f.patience(to)):
		d.Why = f.stall(move.To)
	case f.Suspect && move.Cause != roster.Heal:
		d.Why = "verify found a difference on " + f.Roster.Master().String() + ", from which the new copy is made"
	case to.Draining:
		d.Why = move.To.String() + " is being drained"
	case move.Cause == roster.Heal && from.Maintenance > 0 && from.Command == 0 && !from.Draining && !from.Leaving:
		d.Why = move.From.String() + " is in maintenance"
	case move.Cause == roster.Heal && from.Trouble == "" && !from.Draining && !from.Leaving && (target.Role == roster.Witness || f.Roster.HasInSync(move.From)):
		d.Why = move.From.String() + " is back"
	case move.Cause == roster.Drain && from.Trouble == "" && !from.Draining && !from.Leaving && !from.MayBeLeaving && !slices.Contains(f.Rotting, move.From):
		d.Why = move.From.String() + " is no longer being drained"
	case from.Trouble.votes() && other.Action == Start && !f.Members[other.Move.From].Trouble.votes():
		d.Why = other.Move.From.String() + " must be replaced first"
	default:
		d.Action = Continue
		d.Why, d.Next = f.absentVoter(move.From)
		if to.Trouble != "" {
			d.Why = f.stall(move.To)
			d.Next = finding.None
		} else if to.Slow && d.Why == "" {
			d.Why = fmt.Sprintf("%s has been copying for %v", move.To, to.For.Round(time.Minute))
		}
	}
	return d
}

// stall describes the trouble of a move's new member, which has been absent ever since the move began.
func (f *Facts) stall(id record.ServerID) string {
	m := f.Members[id]
	if m.Trouble == Behind {
		m.Trouble = "has made no progress"
	}
	return fmt.Sprintf("%s %s for %v", id, m.Trouble, m.Stalled.Round(time.Second))
}

// patience returns how long an absent member may make no progress before it is given up.
//
// A new member on a server to which an earlier move failed gets the maximum, because there is no better server, and a
// short heal_after must not cancel a slow copy again and again. That does not apply if the member is full, failed or
// away: it is not merely slow, and a better server may have become available.
//
// A connected member also gets the time to pass its probation, the test that it keeps up. Otherwise it and an excluded
// witness would swap roles forever.
func (f *Facts) patience(m MemberCondition) time.Duration {
	maybeSlow := m.Trouble == "" || m.Trouble == Behind
	least := f.MinGrace
	if maybeSlow {
		least += m.Probation
	}
	if m.Avoided && maybeSlow || f.Roster.HealAfter == 0 {
		return max(patienceMax, least)
	}
	return max(min(f.Roster.HealAfter, patienceMax), least)
}
