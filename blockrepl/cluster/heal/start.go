package heal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Steps 3 to 6 of a heal: the master waits for a slot, chooses a server, has it add the volume, and proposes the move.
// It also cancels moves and hands volumes over here.

// slotRequestLocked returns this server's request for slots, the permissions to run moves. A move that keeps failing is
// retried at its rank, but does not hold back moves of lower rank.
func (h *Healer) slotRequestLocked() (c SlotRequest) {
	var ready []*ledVolume
	for id, l := range h.led {
		d := &l.decision
		// A stalled move gives up its slot, because it copies nothing and must not keep other volumes from healing.
		stalled := d.Action == Continue && d.Next.Text != "" && l.caughtUp(d.Move.To)
		if !d.Move.To.IsZero() && !stalled || d.Action == Start && l.tasks.Busy || !l.filling.IsZero() {
			c.Running = append(c.Running, id)
		}
		if d.Action != Start || l.status.Changing || l.blocked() && l.tasks.Pausing() {
			continue
		}
		if !l.failing() {
			c.Rank = max(c.Rank, d.Rank)
		}
		if !l.tasks.Busy && !l.tasks.Pausing() {
			ready = append(ready, l)
		}
	}
	slices.SortFunc(ready, func(a, b *ledVolume) int {
		return cmp.Or(a.tasks.Next.Compare(b.tasks.Next), cmp.Compare(a.Name(), b.Name()))
	})
	for _, l := range ready {
		if rank := l.decision.Rank; rank >= c.Rank && len(c.Running)+len(c.Wanted) < h.settings.MovesPerServer {
			c.Wanted = append(c.Wanted, l.ID())
			c.Lowest = min(rank, cmp.Or(c.Lowest, rank))
		}
	}
	return c
}

func (o *observed) caughtUp(id record.ServerID) bool {
	return slices.ContainsFunc(o.status.Peers, func(p replica.PeerStatus) bool { return p.Server == id && p.State == health.Live })
}

// startGranted sends the request to the arbiter and starts the moves that it grants. If the arbiter does not answer,
// the next round retries. A frozen arbiter loses its links, and another server then takes its role.
func (h *Healer) startGranted(ctx context.Context, c SlotRequest) {
	granted, err := ask(ctx, h, slotsRoute, h.Servers.View().Acting().ID, c)
	if err != nil {
		h.Logger.Debug("no slots for moves", "err", err)
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, id := range c.Wanted {
		if slices.Contains(granted, id) {
			h.goLocked(h.led[id], h.start)
		}
	}
}

// blocked reports whether the last task failed for a reason other than busy servers, so that waiting alone does not
// help.
func (l *ledVolume) blocked() bool {
	return l.failure != nil && !errors.Is(l.failure, placement.ErrBusy)
}

// failing reports whether the move keeps failing.
func (l *ledVolume) failing() bool { return l.blocked() && l.tasks.Failures > raceTries }

// renewJobLocked replaces the volume's job, and so resets the failures and the backoff of an earlier decision.
func (h *Healer) renewJobLocked(l *ledVolume) {
	if l.job != nil {
		l.job.End()
	}
	l.job = h.Jobs.Add(jobs.Kind{Name: "move", Offered: true, Then: h.roundJob, Retry: backoff.Between(h.PeerTimeout/2, retryTimeouts*h.PeerTimeout),
		Describe: func(j *client.Job) { h.describeJob(l, j) }}, nil)
	l.tasks = jobs.State{}
	l.failure = nil
	l.busyPause = 0
}

// goLocked runs a task for l. The task may read l's status and decision, which stay unchanged meanwhile.
func (h *Healer) goLocked(l *ledVolume, task func(context.Context, *ledVolume) error) {
	h.acting++
	l.tasks.Busy = l.job.Offer(0, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, startTimeout)
		defer cancel()
		err := task(ctx, l)
		h.mu.Lock()
		defer h.mu.Unlock()
		l.failure = err
		if l.blocked() {
			return err
		}
		l.busyPause = backoff.Between(h.PeerTimeout/2, busyTimeouts*h.PeerTimeout).Next(l.busyPause)
		l.job.Pause(l.busyPause)
		return nil
	})
}

// start chooses the new member and starts the move.
func (h *Healer) start(ctx context.Context, l *ledVolume) error {
	move := l.decision.Move
	if move.Cause != roster.Heal {
		if err := l.mayPlan(ctx); err != nil {
			return err
		}
	}
	servers := h.candidates(ctx, l)
	v := l.describe()
	v.DataBytes = l.DataBytes()
	leaver := l.decision.Leaver
	leaver.Heal = l.decision.Rank > RankPlanned
	var err error
	for range startTries {
		var step placement.Step
		if step, err = v.Replace(servers, leaver, h.rng()); err != nil {
			return err
		}
		next := roster.Move{From: record.MustServerID(step.From), To: record.MustServerID(step.To), Cause: move.Cause}
		if next.From != move.From {
			next.Cause = roster.Balance // the witness moves first; it is healthy, so any other cause would cancel the move
		}
		var want Reservation
		if q := v.Replacing(step.From); !q.Witness {
			want = Reservation{Bytes: q.Bytes, Tags: q.Tags, SizeBytes: q.SizeBytes, Heal: leaver.Heal}
		}
		var warning string
		switch warning, err = h.invite(ctx, l, next, want); {
		case err == nil:
			return h.propose(ctx, l, next, warning)
		case ctx.Err() != nil:
			return err
		case errors.Is(err, placement.ErrBusy):
			placement.Find(servers, step.To).Busy = true
		default:
			s := placement.Find(servers, step.To)
			s.Unfit = err.Error()
			s.Full = false
		}
	}
	return err
}

// candidates polls the servers for their load. For a balance move, it marks all but the planned target as unfit.
func (h *Healer) candidates(ctx context.Context, l *ledVolume) []placement.Server {
	servers := h.pollLoadsFor(ctx, l.ID())
	h.mu.Lock()
	planned := h.balancing[l.ID()].To
	h.mu.Unlock()
	for i := range servers {
		s := &servers[i]
		if l.decision.Move.Cause == roster.Balance && record.MustServerID(s.ID) != planned {
			s.Unfit = "not planned"
			s.Full = false
		}
	}
	return servers
}

// invite reserves space on the move's new server, and asks that server to add the volume or, if it is the volume's
// witness, to test that it can create an image. If that fails, later moves avoid the server. The warning says that its
// disk is short of space.
func (h *Healer) invite(ctx context.Context, l *ledVolume, m roster.Move, want Reservation) (warning string, err error) {
	r := &l.status.Config
	from, _ := r.Member(m.From)
	_, witness := r.Member(m.To)
	want.Volume = l.ID()
	want.Epoch = r.Epoch
	want.Number = r.Number
	want.Witness = witness
	reply, err := ask(ctx, h, reserveRoute, m.To, want)
	switch {
	case err != nil:
	case reply.Unfit != "":
		return "", errors.New(reply.Unfit)
	case reply.Load.Busy:
		return "", placement.ErrBusy
	default:
		adding, cancel := context.WithTimeout(ctx, inviteTimeouts*h.PeerTimeout)
		defer cancel()
		if err = h.Lifecycle.Invite(adding, l, m.To, from.Role, false); err != nil {
			h.release(ctx, l, m.To)
		}
	}
	if err != nil {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.avoid[m.To] = h.Monotonic() + avoidTime
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return "", errors.New("no answer in time")
	}
	switch {
	case reply.Overcommitted != "":
		warning = fmt.Sprintf("the new copy passes the overcommit limit of %s/%s: the disk is promised more space than its overcommit setting allows", m.To, reply.Overcommitted)
	case reply.Cramped != "":
		warning = fmt.Sprintf("disk %s/%s has too little free space for the whole volume", m.To, reply.Cramped)
	}
	return warning, err
}

func (h *Healer) release(ctx context.Context, l *ledVolume, at record.ServerID) {
	_, _ = ask(ctx, h, releaseRoute, at, Reservation{Volume: l.ID()}) // if the call fails, the reservation expires by itself
}

func (h *Healer) propose(ctx context.Context, l *ledVolume, m roster.Move, warning string) error {
	if err := h.move(ctx, l, m); err != nil {
		h.release(ctx, l, m.To)
		return err
	}
	text := fmt.Sprintf("server %s is replacing %s", m.To, m.From)
	why := l.decision.Why
	if _, witness := l.status.Config.Member(m.To); witness {
		text = fmt.Sprintf("the witness %s becomes a copy, and %s the witness: the two servers exchange their roles", m.To, m.From)
		h.mu.Lock()
		l.filling = m.To
		h.mu.Unlock()
	} else if m.From != l.decision.Move.From {
		why += fmt.Sprintf(", and only %s can take its copy", m.From)
	}
	if warning != "" {
		why += "; " + warning
	}
	h.Logger.Info("replacing a member", "volume", l.Name(), "from", m.From.String(), "to", m.To.String(), "reason", why)
	e := l.event(client.EventMove, m, text, why)
	e.Warn = warning != ""
	h.Emit(e)
	return nil
}

// move has the state machine start m, unless the roster has changed since the decision. A zero m cancels the move.
func (h *Healer) move(ctx context.Context, l *ledVolume, m roster.Move) error {
	if !m.To.IsZero() {
		release, err := h.Lifecycle.Directory.Admit(l.ID(), m.To)
		if err != nil {
			return err
		}
		defer release()
	}
	_, err := l.CommandOnce(ctx, func(id uint64) replica.Event {
		return replica.Move{ID: id, Start: m, Epoch: l.status.Config.Epoch, Number: l.status.Config.Number}
	})
	return err
}

func (h *Healer) cancel(ctx context.Context, l *ledVolume) error {
	if err := h.move(ctx, l, roster.Move{}); err != nil {
		return err
	}
	m := l.decision.Move
	h.Logger.Info("replacement canceled", "volume", l.Name(), "from", m.From.String(), "to", m.To.String(), "reason", l.decision.Why)
	h.Emit(l.event(client.EventMoveCanceled, m, fmt.Sprintf("server %s is no longer replacing %s", m.To, m.From), l.decision.Why))
	h.release(ctx, l, m.To)
	return nil
}

// handOver makes one of the decision's successors the master. It begins with a random one, so that a server's volumes
// spread over the others, and skips those that refuse, as a server with a suspect image does. Servers whose images were
// repaired lately are tried last.
func (h *Healer) handOver(ctx context.Context, l *ledVolume) error {
	servers := l.decision.Successors
	var refusal error
	first := h.rng().IntN(len(servers))
	last := l.RepairedLately(ctx, servers)
	order := slices.DeleteFunc(slices.Concat(servers[first:], servers[:first]), func(id record.ServerID) bool { return slices.Contains(last, id) })
	for _, to := range append(order, last...) {
		report, err := volume.PromoteRoute.On(l.Name(), l.ID()).Command(ctx, h.Relay, to, client.PromoteRequest{})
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
