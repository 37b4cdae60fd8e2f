package heal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a decision. Does: gets a slot, chooses a server and reserves room there; or cancels a move; or
// hands the volume over. Goes to: the volume's state machine.

// blocked reports whether the last attempt failed for a reason that waiting for a turn does not cure.
func (l *led) blocked() bool { return l.failure != nil && !errors.Is(l.failure, placement.ErrBusy) }

// failing reports whether the move keeps failing.
func (l *led) failing() bool { return l.blocked() && l.failures > raceTries }

// claimLocked returns this server's demand for slots. A move that keeps failing is retried at its rank, but holds
// back no other.
func (h *Healer) claimLocked(now time.Duration) (c Claim) {
	var ready []*led
	for id, l := range h.led {
		d := &l.decision
		// A stalled move copies nothing, and must not keep other volumes from healing.
		stalled := d.Action == Continue && d.Next != "" && l.caughtUp(d.Move.To)
		if !d.Move.To.IsZero() && !stalled || d.Action == Start && l.acting {
			c.Running = append(c.Running, id)
		}
		if d.Action != Start || l.view.Changing || l.blocked() && now < l.retry.at {
			continue
		}
		if !l.failing() {
			c.Rank = max(c.Rank, d.Rank)
		}
		if !l.acting && now >= l.retry.at {
			ready = append(ready, l)
		}
	}
	slices.SortFunc(ready, func(a, b *led) int {
		return cmp.Or(cmp.Compare(a.retry.at, b.retry.at), cmp.Compare(a.Name(), b.Name()))
	})
	for _, l := range ready {
		if rank := l.decision.Rank; rank >= c.Rank && len(c.Running)+len(c.Wanted) < h.settings.MovesPerServer {
			c.Wanted, c.Least = append(c.Wanted, l.ID()), min(rank, cmp.Or(c.Least, rank))
		}
	}
	return c
}

func (o *observed) caughtUp(id record.ServerID) bool {
	return slices.ContainsFunc(o.view.Peers, func(p replica.PeerView) bool { return p.Server == id && p.State == health.Live })
}

// startGranted sends the claim to the arbiter and starts the moves that it grants. If the arbiter does not
// answer, the next round retries; a frozen one loses its links, and with them its office.
func (h *Healer) startGranted(ctx context.Context, c Claim) {
	reply, err := h.ask(ctx, h.askable()[0], Request{Do: doClaim, Claim: c})
	if err != nil {
		h.Logger.Debug("no slots for moves", "err", err)
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, id := range c.Wanted {
		if slices.Contains(reply.Granted, id) {
			h.goLocked(ctx, h.led[id], h.start)
		}
	}
}

// goLocked runs a task for l. The task may read l's view, decision and avoid, which stay unchanged meanwhile.
func (h *Healer) goLocked(ctx context.Context, l *led, task func(context.Context, *led) error) {
	l.acting = true
	h.acting++
	h.tasks.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, startTimeout)
		defer cancel()
		err := task(ctx, l)
		h.mu.Lock()
		defer h.mu.Unlock()
		h.acting--
		l.done, l.failure = true, err
		if l.blocked() {
			l.failures++
			l.retry.extend(h.Clock(), h.PeerTimeout/2, retryTimeouts*h.PeerTimeout)
		} else {
			l.failures = 0
			l.retry.extend(h.Clock(), h.PeerTimeout/2, busyTimeouts*h.PeerTimeout)
		}
		if l.failures >= levelTries {
			delete(h.leveling, l.ID())
		}
		signal(h.wake)
	})
}

// start chooses the new member and starts the move.
func (h *Healer) start(ctx context.Context, l *led) error {
	move := l.decision.Move
	if move.Cause != roster.Heal {
		if why := l.unsettled(ctx); why != "" {
			return errors.New(why)
		}
	} else if h.yieldIfSuspect(ctx, l) {
		return nil
	}
	if l.keepsBookmarks() {
		bookmarks, _ := l.AllBookmarks(ctx)
		switch why := l.soleBookmark(&bookmarks, move.From); {
		case why == "":
		case move.Cause == roster.Heal: // a full server cannot apply the bookmark's removal
			why, _, _ = strings.Cut(why, ";")
			return fmt.Errorf("%s; make room on %s, or give up its bookmarks: %s", why, move.From, byHand(l.Name(), move.From))
		default:
			return errors.New(why)
		}
	}
	servers, err := h.candidates(ctx, l)
	if err != nil {
		return err
	}
	q := l.describe().Replacing(move.From.String())
	q.Bytes = l.DataBytes()
	for range startTries {
		var to string
		if to, err = placement.Choose(servers, q, h.rng()); err != nil {
			return err
		}
		move.To = record.MustServerID(to)
		switch err = h.invite(ctx, l, move.To, &q); {
		case err == nil:
			return h.propose(ctx, l, move)
		case errors.Is(err, placement.ErrBusy):
			placement.Find(servers, to).Busy = true
		default:
			placement.Find(servers, to).Unfit = err.Error()
		}
	}
	return err
}

// keepsBookmarks reports whether the move must wait if it would lose a bookmark. A server that is away or has
// failed cannot show its bookmarks anyway, and the last copy of the present content matters more than they do.
func (l *led) keepsBookmarks() bool {
	d := &l.decision
	return d.Move.Cause != roster.Heal || d.Rank != RankLastCopy &&
		slices.ContainsFunc(l.view.Peers, func(p replica.PeerView) bool { return p.Server == d.Move.From && troubleOf(&p) == Full })
}

// candidates surveys the servers, and marks those that this move must not use.
func (h *Healer) candidates(ctx context.Context, l *led) ([]placement.Server, error) {
	servers := h.Survey(ctx)
	h.mu.Lock()
	planned := h.leveling[l.ID()].To
	h.mu.Unlock()
	for i := range servers {
		s := &servers[i]
		id := record.MustServerID(s.ID)
		switch _, member := l.view.Config.Member(id); {
		case member && s.Unfit == MuteOld: // as the next master it would forget the move
			return nil, fmt.Errorf("server %s runs an older version", id)
		case l.avoid[id] != 0:
			s.Unfit = cmp.Or(s.Unfit, "failed during the last attempt")
		case l.decision.Move.Cause == roster.Balance && id != planned:
			s.Unfit = "not planned"
		}
	}
	return servers, nil
}

// soleBookmark returns an explanation if from may be the last server with the content of a named bookmark, or
// "". A new copy receives only the current content.
func (o *observed) soleBookmark(all *client.BookmarkList, from record.ServerID) string {
	for _, b := range all.Bookmarks {
		if !b.Automatic && slices.Equal(b.Servers, []string{from.String()}) {
			return fmt.Sprintf("only %s has the content of bookmark %s; clone the bookmark if you need it, then remove it", from, b.Name)
		}
	}
	if why := all.Silent[from.String()]; why != "" {
		return fmt.Sprintf("the bookmarks of %s are unknown: %s", from, why)
	}
	return ""
}

// invite reserves room on a server and has it add the volume.
func (h *Healer) invite(ctx context.Context, l *led, to record.ServerID, q *placement.Request) error {
	want, role := Reservation{Volume: l.ID(), Epoch: l.view.Config.Epoch, Number: l.view.Config.Number}, roster.Witness
	if !q.Witness {
		want.Bytes, role = q.Bytes, roster.Copy
	}
	switch reply, err := h.ask(ctx, to, Request{Do: doReserve, Reservation: want}); {
	case err != nil:
		return err
	case reply.Unfit != "":
		return errors.New(reply.Unfit)
	case reply.Load.Busy:
		return placement.ErrBusy
	}
	err := l.Invite(ctx, to, role)
	if err != nil {
		h.release(ctx, l, to)
	}
	return err
}

func (h *Healer) release(ctx context.Context, l *led, at record.ServerID) {
	_, _ = h.ask(ctx, at, Request{Do: doRelease, Reservation: Reservation{Volume: l.ID()}}) // otherwise it expires
}

func (h *Healer) propose(ctx context.Context, l *led, m roster.Move) error {
	if err := l.Move(ctx, replica.Move{Start: m, Epoch: l.view.Config.Epoch, Number: l.view.Config.Number}); err != nil {
		h.release(ctx, l, m.To)
		return err
	}
	h.Logger.Info("replacing a member", "volume", l.Name(), "from", m.From.String(), "to", m.To.String(), "reason", l.decision.Why)
	h.Host.Event(l.event(client.EventMove, m, fmt.Sprintf("server %s is replacing %s", m.To, m.From), l.decision.Why))
	return nil
}

func (h *Healer) cancel(ctx context.Context, l *led) error {
	if err := l.Move(ctx, replica.Move{Epoch: l.view.Config.Epoch, Number: l.view.Config.Number}); err != nil {
		return err
	}
	m := l.decision.Move
	h.Logger.Info("replacement canceled", "volume", l.Name(), "from", m.From.String(), "to", m.To.String(), "reason", l.decision.Why)
	h.Host.Event(l.event(client.EventMoveCanceled, m, fmt.Sprintf("server %s is no longer replacing %s", m.To, m.From), l.decision.Why))
	h.release(ctx, l, m.To)
	return nil
}

func (h *Healer) handOver(ctx context.Context, l *led) error {
	return h.handOverTo(ctx, l, l.decision.Successors)
}

// handOverTo promotes one of the servers. It begins at a random one, so that a server's masterships spread, and
// skips those that refuse, as one with a suspect image does.
func (h *Healer) handOverTo(ctx context.Context, l *led, servers []record.ServerID) error {
	var refusal error
	first := h.rng().IntN(len(servers))
	for i := range servers {
		to := servers[(first+i)%len(servers)]
		report, err := h.Host.Promote(ctx, to, l.Name(), l.ID())
		if err != nil {
			return fmt.Errorf("hand over to %s: %w", to, err)
		}
		if report.Allowed {
			return nil
		}
		refusal = fmt.Errorf("hand over to %s: %s", to, report.Reason)
	}
	return refusal
}
