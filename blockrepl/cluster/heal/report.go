package heal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the decisions of this server. Does: describes its volumes and their moves. Goes to: status, and
// commands.go on the server that the operator asked.

// Query selects the volumes of a Report. The zero value selects those with a move.
type Query struct {
	Member record.ServerID `json:"member,omitzero"` // if set, only the volumes of which this server is a member
	Plan   bool            `json:"plan,omitempty"`  // also select volumes without a move, and fill in Led.Fixed
}

// Report is one server's answer to a Query.
type Report struct {
	Led []Led `json:"led,omitempty"`
	// Volumes lists the reporting server's volumes, if that server is Query.Member. The value is true if the server has
	// been evicted from the volume.
	Volumes map[string]bool `json:"held,omitempty"`
	// Orphans lists the volumes from which the server was evicted, but whose eviction no master has confirmed for a
	// long time.
	Orphans []string `json:"orphans,omitempty"`
	// Copying holds the seconds left for each copy that is arriving.
	Copying map[string]int64 `json:"copying,omitempty"`
	// Local lists the moves between the server's disks.
	Local []client.CopyMove `json:"local,omitempty"`
	// Disks holds the disk of each of the server's copies, for Query.Plan.
	Disks map[record.VolumeID]string `json:"disks,omitempty"`
	// Former holds the bytes of the former copies on each SERVER/DISK, for Query.Plan.
	Former map[string]int64 `json:"former,omitempty"`
}

// Led is a volume as its master reports it.
type Led struct {
	placement.Volume
	ID record.VolumeID `json:"id"`
	// Spared is set if heal_after is off, so that the volume's members are not replaced automatically.
	Spared  bool             `json:"spared,omitempty"`
	Healthy bool             `json:"healthy"`
	Move    *client.CopyMove `json:"move,omitempty"`
}

// Status returns the move that a volume needs or has under way, or nil. Only the master knows of a move that
// has not started.
func (h *Healer) Status(status *replica.Status) *client.CopyMove {
	h.mu.Lock()
	defer h.mu.Unlock()
	id := status.Config.UUID
	running := status.Config.Move
	l := h.led[id]
	switch {
	// Trust the roster's running move, because the decision may be a round behind.
	case running.Cause != 0 && (l == nil || l.decision.Move != running):
		return copyMove(status.Name, running, client.MoveRunning)
	case (l == nil || l.decision.Action == Idle) && h.balancing[id].Cause != 0:
		return copyMove(status.Name, h.balancing[id], client.MoveWaiting)
	case l == nil || !status.Serving:
		return nil
	}
	m := l.decision.Move
	_, member := status.Config.Member(m.From)
	if !member || m.To != running.To || running.Cause == 0 && m.Cause == roster.Heal && status.State == health.Healthy {
		return nil
	}
	return l.report()
}

func copyMove(volume string, m roster.Move, state client.MoveState) *client.CopyMove {
	return &client.CopyMove{Volume: volume, From: m.From.String(), To: m.To.String(), Cause: m.Cause.String(), State: state}
}

func advise(m *client.CopyMove, next client.Advice) {
	if next.Text != "" {
		m.Next = next.Text
		m.Advice = next
	}
}

func (l *ledVolume) report() *client.CopyMove {
	d := &l.decision
	if d.Move.Cause == 0 {
		return nil
	}
	m := copyMove(l.Name(), d.Move, client.MoveWaiting)
	switch {
	case d.Action == Block || d.Action == Continue && (d.Next.Text != "" || d.Why != "" && l.status.State == health.Suspended):
		m.State = client.MoveBlocked
		m.Reason = d.Why
		advise(m, d.Next)
	case l.failing():
		m.Reason = l.failure.Error()
		m.State = client.MoveBlocked
		switch none, _ := errors.AsType[*placement.NoServerError](l.failure); {
		case none == nil:
		case none.Removed != "":
			advise(m, finding.Advise("set the old copy aside: %v", finding.Run("volume remove", l.Name(), "--copy", none.Removed)))
		case none.Kept != "":
			advise(m, finding.Advise("add space; or, %v", finding.If("you will never restore "+none.Kept, finding.Run("volume remove", none.Kept))))
		}
	case errors.Is(l.failure, errVetting):
		m.Reason = l.failure.Error()
	case d.Action == Wait:
		m.Reason = d.Why
		m.LeftSeconds = int64(math.Ceil(d.Left.Seconds()))
	case !d.Move.To.IsZero():
		m.State = client.MoveRunning
		m.Reason = d.Why
	}
	return m
}

// describeJob fills in how a volume's move appears in the list of jobs; it implements jobs.Kind.Describe. The job is
// shown as running even while it has no task, because the state machine carries out the move.
func (h *Healer) describeJob(l *ledVolume, j *client.Job) {
	h.mu.Lock()
	defer h.mu.Unlock()
	m := l.report()
	if m == nil {
		j.Volume = l.Name()
		return
	}
	j.Volume = m.Volume
	j.Detail = fmt.Sprintf("from %s (%s)", m.From, m.Cause)
	j.Obstacle = cmp.Or(m.Reason, j.Obstacle)
	if m.To != "" {
		j.Detail = fmt.Sprintf("from %s to %s (%s)", m.From, m.To, m.Cause)
	}
	switch to := h.peers[l.decision.Move.To]; {
	case m.State == client.MoveRunning:
		j.State = client.JobRunning
		j.Obstacle = m.Reason
		j.NextTrySeconds = 0
		j.TotalBytes = l.status.Size
		if l.caughtUp(l.decision.Move.To) {
			j.DoneBytes = l.status.Size
		} else if to != nil {
			j.DoneBytes, j.LeftSeconds = min(to.resyncs.Offsets[l.ID()], l.status.Size), to.resyncs.Left[l.ID()]
		}
	case j.State == client.JobRunning:
	case j.Obstacle != "":
		j.State = client.JobWaiting
		j.NextTrySeconds = max(j.NextTrySeconds, float64(m.LeftSeconds))
	default:
		j.State = client.JobQueued
		j.NextTrySeconds = 0
	}
}

func (h *Healer) report(ctx context.Context, q Query) Report {
	r := Report{Volumes: map[string]bool{}, Copying: map[string]int64{}}
	for _, o := range observe(ctx, h.leading()) {
		_, member := o.status.Config.Member(q.Member)
		move := h.Status(&o.status)
		if !o.status.Serving || !member && (!q.Member.IsZero() || !q.Plan && move == nil) {
			continue
		}
		led := Led{Volume: *o.describe(), ID: o.ID(), Spared: o.status.Config.HealAfter == 0, Healthy: o.status.State == health.Healthy, Move: move}
		led.DataBytes = o.DataBytes()
		if q.Plan {
			led.Fixed = o.fixed(ctx)
		}
		r.Led = append(r.Led, led)
	}
	for _, v := range h.incoming() {
		if st := v.Resyncing(); st != nil {
			r.Copying[v.Name()] = int64(math.Ceil(st.LeftSeconds))
		}
	}
	for _, st := range h.mover.Moves() {
		if !st.Log && (st.Requested || st.Obstacle == "") { // a copy that must go to another server is reported by its master
			r.Local = append(r.Local, localMove(h.ID, st))
		}
	}
	r.Local = append(r.Local, h.logMoves()...)
	if q.Plan {
		r.Disks = h.diskOfEach()
		r.Former = h.Storage.FormerBytes()
	}
	if q.Member != h.ID {
		return r
	}
	volumes := h.volumes()
	for _, v := range volumes { // list every volume first, because observe omits those that do not answer
		r.Volumes[v.Name()] = false
	}
	for _, o := range observe(ctx, volumes) {
		evicted := slices.Contains(o.status.Config.Evicted, h.ID)
		if _, member := o.status.Config.Member(h.ID); member || evicted {
			r.Volumes[o.Name()] = evicted
			if evicted && h.orphaned(o.ID()) {
				r.Orphans = append(r.Orphans, o.Name())
			}
		} else {
			delete(r.Volumes, o.Name()) // the operator removed this member, and decides what happens to its data
		}
	}
	for _, name := range h.Storage.UnservedNames() {
		r.Volumes[name] = false
	}
	return r
}

// fixed returns the members that could not move now, each with the reason.
func (o *observed) fixed(ctx context.Context) map[string]string {
	f := Facts{Name: o.Name(), Roster: o.status.Config.Roster, Pinned: o.pinned, Members: map[record.ServerID]MemberCondition{}}
	for i := range o.status.Peers {
		f.Members[o.status.Peers[i].Server] = MemberCondition{Trouble: troubleOf(&o.status.Peers[i])}
	}
	fixed := map[string]string{}
	unsettled := o.unsettled(ctx)
	for _, m := range f.Roster.Members {
		why, _ := f.obstacle(m)
		why = cmp.Or(why, unsettled)
		if why != "" {
			fixed[m.ID.String()] = why
		}
	}
	return fixed
}
