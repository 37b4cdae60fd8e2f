package uploader

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: sender.go. Does: decides, without I/O, which server sends a volume to the archive. Goes to: sender.go.

const (
	// senderWait, plus twice Options.Every, is how long a sender may fail before the next server takes over.
	senderWait = 10 * time.Second
	// doublingsMax bounds how often that time doubles while all servers report failures.
	doublingsMax = 7
	// masterTurn is how long the master sends before the slaves get another chance.
	masterTurn = time.Hour
)

// maySend reports whether this server has a copy from which it can send.
func maySend(status *replica.Status) bool {
	works := status.State == health.Healthy || status.State == health.Degraded || status.State == health.Suspended
	return works && isInSync(status, status.Self) && status.Resync == nil && !status.Blank
}

func isInSync(status *replica.Status, id record.ServerID) bool {
	return slices.ContainsFunc(status.Config.InSync, func(s roster.Server) bool { return s.ID == id })
}

// senderOrder returns the in-sync slaves by their IDs, and then the master, whose clients should not share it with uploads.
func senderOrder(status *replica.Status) (order []record.ServerID) {
	master := status.Config.Master()
	for _, m := range status.Config.InSync {
		if m.ID != master {
			order = append(order, m.ID)
		}
	}
	slices.SortFunc(order, record.ServerID.Compare)
	if isInSync(status, master) {
		order = append(order, master)
	}
	return order
}

// conduct is how a sender does its work.
type conduct int

const (
	works   conduct = iota
	fails           // it reports a failure, is far behind, or its image may be damaged
	stalled         // it does not answer
)

// judgeSender returns the conduct that a sender's answer shows. A delay counts only after baseRetry, and as a failure, whose
// patience grows: records also wait during a long audit, with which the next sender would begin too.
func judgeSender(now *Progress) conduct {
	st := now.Status
	switch {
	case st == nil:
		return stalled
	case st.LeftOut != "", st.Forked, now.Paused: // no other server would do better
		return works
	case st.Failure != "", now.Suspect, st.Proof != nil && st.Proof.Failure != "":
		return fails
	case now.NoBaseFor == 0 && !st.Has(st.Number): // it is making the base without which the records are of no use
		return works
	case st.LagSeconds > baseRetry.Seconds(), st.BaselessSeconds > baseRetry.Seconds() && !st.BaseElsewhere:
		return fails
	}
	return works
}

// choice is the sender among a volume's in-sync servers.
type choice struct {
	order    []record.ServerID
	sender   record.ServerID // Invariant: it is in order.
	troubled time.Time       // since when the sender has not worked, or zero
	changes  int             // of the sender, since one has last worked for a whole patience
	chosen   time.Time       // when sender was last changed or confirmed
}

// among begins anew with the first server if the order has changed, and reports whether it has.
func (c *choice) among(order []record.ServerID) bool {
	if slices.Equal(order, c.order) {
		return false
	}
	*c = choice{order: order, sender: order[0]}
	return true
}

// obey adopts the master's choice, and reports whether that is an in-sync server.
func (c *choice) obey(sender record.ServerID, now time.Time) bool {
	known := slices.Contains(c.order, sender)
	if known {
		c.sender, c.troubled, c.chosen = sender, time.Time{}, now
	}
	return known
}

// judge moves on to the next server once the sender has not worked for patience, and reports whether it has. A failure
// that all servers share doubles the patience with each pass, because each new sender audits the archive.
func (c *choice) judge(is conduct, patience time.Duration, now time.Time) bool {
	if is == works {
		c.troubled = time.Time{}
		if now.Sub(c.chosen) > patience {
			c.changes = 0
		}
		return c.sender == c.order[len(c.order)-1] && now.Sub(c.chosen) >= masterTurn && c.moveOn(now)
	}
	if c.troubled.IsZero() {
		c.troubled = now
	}
	if is == fails {
		patience <<= min(c.changes/len(c.order), doublingsMax)
	}
	return now.Sub(c.troubled) >= patience && c.moveOn(now)
}

// moveOn chooses the next server, and reports whether there is one.
func (c *choice) moveOn(now time.Time) bool {
	if len(c.order) == 1 {
		return false
	}
	c.sender = c.order[(slices.Index(c.order, c.sender)+1)%len(c.order)]
	c.troubled, c.chosen = time.Time{}, now
	c.changes++
	return true
}
