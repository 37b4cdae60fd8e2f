package heal

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Facts is a master's knowledge of one volume.
type Facts struct {
	Name    string
	Roster  roster.Roster
	Members map[record.ServerID]MemberCondition // a missing entry is a member in good order
	Least   time.Duration                       // the minimum of every grace period
	Pinned  string                              // why its copies must not move automatically, or ""
	Suspect bool                                // a verify has cast doubt on the master's image
	Level   record.ServerID                     // the member that the operator asked to move, or zero
}

// Trouble is the reason to replace a member. It completes a sentence that begins with the server's name.
type Trouble string

// The kinds of trouble.
const (
	Away   Trouble = "has been away"
	Failed Trouble = "has had a failed disk"
	Full   Trouble = "has had a full disk"
)

// MemberCondition is the condition of one member.
type MemberCondition struct {
	Trouble  Trouble
	For      time.Duration // since the trouble began
	Draining bool
	Outage   string        // the mass outage that it is part of, or ""
	Hold     time.Duration // the rest of its grace period after such an outage
	Order    Order
}

// votes reports whether the member can take part in a majority.
func (m MemberCondition) votes() bool { return m.Trouble == "" || m.Trouble == Full }

// Order is the operator's instruction to replace a server that is away without further waiting.
type Order uint8

// The orders. Zero means none.
const (
	OrderHealing Order = 1 // in volumes with heal_after
	OrderAll     Order = 2 // in all volumes
)

// Action is a master's next step.
type Action uint8

// The actions. Of a volume's members, the one with the highest action is served first.
const (
	Rest     Action = iota
	Wait            // until heal_after runs out
	Block           // until the cluster changes or the operator acts
	Start           // replace Move.From
	Continue        // the state machine completes the move
	Cancel
	HandOver // to one of Successors
)

// Rank orders moves across the cluster, the highest first.
type Rank uint8

// The ranks.
const (
	RankPlanned  Rank = 1 // drain and balance
	RankDegraded Rank = 2
	RankLastCopy Rank = 3
)

// Decision is the outcome of Decide.
type Decision struct {
	Action     Action
	Move       roster.Move // To is set once the move has started
	Rank       Rank
	Successors []record.ServerID
	Left       time.Duration // of a Wait
	Why, Next  string
}

// Decide returns the master's next step for the volume's members.
func Decide(f *Facts) Decision {
	d, master := f.mostUrgent(), f.Roster.Master()
	if f.Roster.Move.Cause != 0 {
		d = f.supervise(&d)
	}
	to, _ := f.Roster.Member(d.Move.To)
	replaced := d.Action == Continue && d.Move.From == master && to.Votes
	if next := f.successors(replaced); len(next) > 0 && (replaced || f.Members[master].Draining) {
		d.Action, d.Successors = HandOver, next
	}
	return d
}

// successors returns the servers that can take over. Draining ones qualify only as a last resort.
func (f *Facts) successors(must bool) []record.ServerID {
	able := slices.DeleteFunc(roster.IDs(f.Roster.InSync), func(id record.ServerID) bool {
		return id == f.Roster.Master() || id == f.Roster.Move.From || f.Members[id].Trouble != ""
	})
	staying := slices.DeleteFunc(slices.Clone(able), func(id record.ServerID) bool { return f.Members[id].Draining })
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
			if why, next := f.obstacle(m); why != "" {
				d.Action, d.Why, d.Next = Block, why, next
			}
		}
		if cmp.Or(cmp.Compare(d.Action, best.Action), cmp.Compare(d.Rank, best.Rank), cmp.Compare(best.Left, d.Left)) > 0 {
			best = d
		}
	}
	return best
}

// due returns whether and why m should be replaced.
func (f *Facts) due(m roster.Member) Decision {
	d := f.lost(m)
	switch {
	case d.Action == Start:
	case f.Members[m.ID].Draining:
		d = Decision{Action: Start, Move: roster.Move{From: m.ID, Cause: roster.Drain}, Rank: RankPlanned, Why: m.ID.String() + " is being drained"}
	case f.Level == m.ID:
		d = Decision{Action: Start, Move: roster.Move{From: m.ID, Cause: roster.Balance}, Rank: RankPlanned, Why: "copies are being balanced"}
	}
	return d
}

// lost returns whether m should be replaced because of its trouble.
func (f *Facts) lost(m roster.Member) Decision {
	c, after := f.Members[m.ID], f.Roster.HealAfter
	expected := m.Incarnation.IsZero() && !m.Votes // the operator added it ahead of its first start
	if c.Trouble == "" || m.Role == roster.Async || after == 0 && c.Order != OrderAll || expected && c.Order == 0 {
		return Decision{}
	}
	if c.Trouble == Failed {
		after = min(after, failedGrace)
	}
	d := Decision{Action: Start, Move: roster.Move{From: m.ID, Cause: roster.Heal}, Rank: RankDegraded, Why: f.trouble(m.ID)}
	if m.Role == roster.Copy && len(f.Roster.InSync) == 1 {
		d.Rank = RankLastCopy
	}
	switch left := max(max(after, f.Least)-c.For, c.Hold); {
	case c.Order != 0:
		d.Why = fmt.Sprintf("%s is away, and the operator ordered its replacement", m.ID)
	case c.Outage != "":
		d.Action, d.Why, d.Next = Block, c.Outage, "restore their network or power; if they are gone for good: blockrepl heal"
	case left > 0:
		d.Action, d.Left = Wait, left
	}
	return d
}

func (f *Facts) trouble(id record.ServerID) string {
	return fmt.Sprintf("%s %s for %v", id, f.Members[id].Trouble, f.Members[id].For.Round(time.Second))
}

// obstacle returns why m cannot be replaced now, and the way out.
func (f *Facts) obstacle(m roster.Member) (why, next string) {
	switch {
	case m.Role == roster.Async:
		return "asynchronous copies are placed by the operator", byHand(f.Name, m.ID)
	case f.Pinned != "" && m.Role == roster.Copy:
		return f.Pinned, byHand(f.Name, m.ID)
	case len(f.Roster.Members) >= replica.MembersMax:
		return fmt.Sprintf("a volume cannot have more than %d members", replica.MembersMax), fmt.Sprintf("blockrepl member remove %s %s", f.Name, m.ID)
	}
	return f.absentVoter(m.ID)
}

// byHand returns the commands that replace a member.
func byHand(volume string, id record.ServerID) string {
	return fmt.Sprintf("blockrepl member add %s SERVER, then blockrepl member remove %[1]s %s", volume, id)
}

// absentVoter returns why the replacement of from could not complete; see roster.Roster.Advance.
func (f *Facts) absentVoter(from record.ServerID) (why, next string) {
	for _, m := range f.Roster.Members {
		switch {
		case f.Members[m.ID].votes() || !m.Votes:
		case f.Roster.HasInSync(m.ID):
			return fmt.Sprintf("writes wait for %s", m.ID), fmt.Sprintf("start %s, or: blockrepl forget %s %[1]s", m.ID, f.Name)
		case f.Members[from].votes():
			return fmt.Sprintf("%s must return or be replaced first", m.ID), fmt.Sprintf("start %s; if it is gone for good: blockrepl heal %[1]s --all-volumes", m.ID)
		}
	}
	return "", ""
}

// supervise decides on the move in progress. other is the most urgent need of the remaining members.
func (f *Facts) supervise(other *Decision) Decision {
	move := f.Roster.Move
	from, to := f.Members[move.From], f.Members[move.To]
	target, _ := f.Roster.Member(move.To)
	d := Decision{Action: Cancel, Move: move}
	switch {
	case f.Roster.HasInSync(move.To) || target.Role == roster.Witness && target.Votes && to.Trouble == "":
		d.Action = Continue // only the removal is left
	case to.Trouble != "" && (target.Votes || to.Order != 0 || to.For >= f.targetGrace()):
		d.Why = f.trouble(move.To)
	case f.Suspect && move.Cause != roster.Heal:
		d.Why = "verify found a difference on " + f.Roster.Master().String() + ", from which the new copy is made"
	case to.Draining:
		d.Why = move.To.String() + " is being drained"
	case move.Cause == roster.Heal && from.Trouble == "" && !from.Draining && (target.Role == roster.Witness || f.Roster.HasInSync(move.From)):
		d.Why = move.From.String() + " is back"
	case move.Cause == roster.Drain && from.Trouble == "" && !from.Draining:
		d.Why = move.From.String() + " is no longer being drained"
	case from.votes() && other.Action == Start && !f.Members[other.Move.From].votes():
		d.Why = other.Move.From.String() + " must be replaced first"
	default:
		d.Action = Continue
		if d.Why, d.Next = f.absentVoter(move.From); to.Trouble != "" {
			d.Why, d.Next = f.trouble(move.To), ""
		}
	}
	return d
}

func (f *Facts) targetGrace() time.Duration {
	return max(min(cmp.Or(f.Roster.HealAfter, targetGrace), targetGrace), f.Least)
}
