package follow

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Follower moves the masters and copies of the volumes that this server leads toward their writers. It is safe for
// concurrent use.
type Follower struct {
	host    *volume.Host
	healer  *heal.Healer                  // moves copies
	volumes map[record.VolumeID]*followed // owned by round

	mu      sync.Mutex // guards reasons
	reasons map[record.VolumeID]string
}

// followed is the state kept between rounds for a volume that this server leads, or has led.
type followed struct {
	memory
	idleAt record.Seq // the commit number at which the volume was last seen without attached clients, or 0
}

// roundVolume is a volume together with the facts that one round has collected about it.
type roundVolume struct {
	*volume.Volume
	*followed
	facts    facts
	attached []writers.Entry
}

// New returns a Follower, and adds its job.
func New(host *volume.Host, healer *heal.Healer) *Follower {
	f := &Follower{host: host, healer: healer, volumes: map[record.VolumeID]*followed{}}
	route.Serve(host.Relay, f.serve)
	host.Jobs.Add(jobs.Kind{Name: "follow writers", Routine: true, Every: roundEvery}, f.round)
	return f
}

// Reason returns why a volume that this server leads does not follow its writer, or "".
func (f *Follower) Reason(id record.VolumeID) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.reasons[id]
}

// round decides the next step for each volume that follows its writer, runs those steps, and waits for them.
func (f *Follower) round(ctx context.Context) error {
	list := f.volumesToDecide(ctx)
	replies := f.poll(ctx, list)
	ctx, cancel := context.WithTimeout(ctx, stepsTimeout)
	defer cancel()
	var all sync.WaitGroup
	defer all.Wait()
	reasons := map[record.VolumeID]string{}
	slots := make(chan struct{}, stepsMax)
	for _, l := range list {
		f.complete(l, replies)
		requested := l.requested
		s := l.decide(&l.facts)
		if requested != l.requested {
			f.healer.WithdrawMove(l.ID())
		}
		if s.action == idle {
			reasons[l.ID()] = s.why
			continue
		}
		all.Go(func() {
			slots <- struct{}{}
			if ctx.Err() == nil {
				f.take(ctx, l, &s)
			}
			<-slots
		})
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.reasons = reasons
	return nil
}

// volumesToDecide returns the volumes that need a decision, each with its status. It skips a volume without attached
// clients until the volume commits another record.
func (f *Follower) volumesToDecide(ctx context.Context) (list []*roundVolume) {
	kept := map[record.VolumeID]*followed{}
	for _, v := range f.host.All() {
		id := v.ID()
		now := v.State()
		settings := now.Accepted.Settings
		state, follows := f.volumes[id], settings.Follow() != roster.FollowOff
		switch {
		case state != nil && !follows && !state.requested.IsZero():
			f.healer.WithdrawMove(id)
			continue
		case !follows, state == nil && !now.Leads:
			continue
		case state == nil:
			state = new(followed)
		}
		kept[id] = state
		if now.Leads && (state.idleAt != now.Committed || !promotionIn(settings).master.IsZero()) {
			list = append(list, &roundVolume{Volume: v, followed: state})
		}
	}
	f.volumes = kept
	var all sync.WaitGroup
	for _, l := range list {
		all.Go(func() {
			var err error
			if l.facts.status, l.attached, l.facts.newest, err = l.Look(ctx); err != nil {
				l.facts.status.Serving = false
			}
			l.idleAt = 0
			if l.facts.status.Serving && len(l.attached) == 0 {
				l.idleAt = l.facts.status.Committed
			}
		})
	}
	all.Wait()
	return slices.DeleteFunc(list, func(l *roundVolume) bool {
		return !l.facts.status.Serving || l.facts.status.Config.Settings.Follow() == roster.FollowOff
	})
}

// poll asks for the Presence of each volume on the servers where its clients are attached, and on the server that the
// operator promoted. Each server gets one request for all volumes. This server's own reply needs no message.
func (f *Follower) poll(ctx context.Context, list []*roundVolume) map[record.ServerID]Reply {
	wanted := map[record.ServerID][]record.VolumeID{}
	for _, l := range list {
		servers := map[record.ServerID]bool{promotionIn(l.facts.status.Config.Settings).master: true}
		for i := range l.attached {
			servers[l.attached[i].Server] = true
		}
		for id := range servers {
			wanted[id] = append(wanted[id], l.ID())
		}
	}
	linked := slices.DeleteFunc(slices.Collect(maps.Keys(wanted)), func(id record.ServerID) bool { return f.host.Links.To(id) == nil })
	replies := map[record.ServerID]Reply{f.host.ID: f.presences(wanted[f.host.ID])}
	for _, r := range relay.AskAll(ctx, linked, func(ctx context.Context, id record.ServerID) (Reply, error) {
		return route.Within(f.host.PeerTimeout).Call(ctx, f.host.Relay, id, Request{Look: wanted[id]})
	}) {
		replies[r.From] = r.Answer // after an error the answer is empty, so the server counts as not answering
	}
	return replies
}

// complete adds the servers' replies to l's facts. It ignores an attachment at a server without a link, because that is
// left over from the server's crash, or belongs to a client that cannot write.
func (f *Follower) complete(l *roundVolume, replies map[record.ServerID]Reply) {
	x := &l.facts
	x.name, x.now, x.wall, x.draining, x.unfit = l.Name(), f.host.Monotonic(), f.host.Wall(), f.draining, map[record.ServerID]string{}
	for i := range x.status.Peers {
		id := x.status.Peers[i].Server
		if p, ok := replies[id].Volumes[l.ID()]; ok {
			x.unfit[id] = p.Unfit
		}
	}
	for _, e := range l.attached {
		r, asked := replies[e.Server]
		p, answered := r.Volumes[l.ID()]
		if _, member := x.status.Config.Member(e.Server); member && asked && !answered {
			x.unanswered = e.Server
		}
		if i := slices.IndexFunc(p.Writers, func(c Client) bool { return c.Identity == e.Identity }); i >= 0 {
			x.writers = append(x.writers, writer{gen: e.Gen, member: e.Server, door: p.Writers[i].Door})
		}
	}
}

// take carries out a step. It does not log a successful handover or move, because the new master and package heal do.
func (f *Follower) take(ctx context.Context, l *roundVolume, s *step) {
	var err error
	switch s.action {
	case note:
		if err = l.change(ctx, s.changes); err == nil && s.why != "" {
			f.host.Logger.Info("the master is no longer pinned by `blockrepl volume promote`; the master follows its writer again", "volume", l.Name(), "reason", s.why)
		}
	case handOver:
		if _, err = route.Call(ctx, f.host.Relay, s.server, Request{Lead: l.ID(), Why: s.why}); err != nil {
			f.host.Logger.Warn("cannot hand over to the server that should lead; will try again", "volume", l.Name(), "to", s.server.String(), "err", err)
		}
	case fetch:
		// Stop logging at the longest backoff; the status still shows the reason.
		if err = f.fetch(ctx, l, s); err != nil && l.fetches.pause < retryMax {
			f.host.Logger.Info("cannot move a copy of the volume to the server through which its client writes", "volume", l.Name(), "to", s.server.String(), "reason", err)
		}
	}
	l.recordOutcome(s, f.host.Monotonic(), err)
}

func (f *Follower) fetch(ctx context.Context, l *roundVolume, s *step) error {
	move, err := f.healer.PlanToward(ctx, l.ID(), s.server, s.keep)
	if err == nil && s.changes != "" {
		err = l.change(ctx, s.changes)
	}
	if err == nil {
		f.healer.RequestMove(l.ID(), move, s.why)
	}
	return err
}

// change applies changes to the volume's settings, unless the operator has changed the settings since the decision.
func (l *roundVolume) change(ctx context.Context, changes roster.Settings) error {
	_, err := l.Command(ctx, func(id uint64) replica.Event {
		return replica.SetOptions{ID: id, Settings: changes, Seen: &l.facts.status.Config.Settings}
	})
	return err
}

// serve answers another Follower's request: it describes the given volumes on this server, or takes over as the master
// of q.Lead.
func (f *Follower) serve(ctx context.Context, q Request) (Reply, error) {
	if q.Lead.IsZero() {
		return f.presences(q.Look), nil
	}
	v := f.host.ByID(q.Lead)
	if v == nil {
		return Reply{}, errors.New("the volume does not run on that server")
	}
	if why := f.PresenceOf(v).Unfit; why != "" {
		return Reply{}, errors.New(why)
	}
	_, err := v.Command(ctx, func(id uint64) replica.Event { return replica.Promote{ID: id, Graceful: true, Why: q.Why} })
	return Reply{}, err
}

func (f *Follower) presences(ids []record.VolumeID) Reply {
	r := Reply{Volumes: map[record.VolumeID]Presence{}}
	for _, id := range ids {
		if v := f.host.ByID(id); v != nil {
			r.Volumes[id] = f.PresenceOf(v)
		}
	}
	return r
}

func (f *Follower) draining(id record.ServerID) bool { return f.healer.Profile(id).Draining }
