package heal

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the views of this server's volumes, and the directory. Does: collects the facts of each volume
// that it leads, decides, and claims slots. Goes to: start.go and leftover.go.

// Healer is one server's part in healing. It is safe for concurrent use.
type Healer struct {
	Options
	wake, wakeDirectory chan struct{}
	saving              chan struct{}  // held while DATA/fleet is written
	tasks               sync.WaitGroup // started by Run
	claimed             bool           // the arbiter holds a claim of this server; owned by Run

	mu           sync.Mutex // guards the fields below and all they point to; never held while blocking
	settings     Settings
	revision     uint64 // counts changes of this server's profile
	stored       stored
	unsaved      bool
	changed      bool // links, profiles or orders have changed since the last round
	peers        map[record.ServerID]*peer
	led          map[record.VolumeID]*led
	leveling     map[record.VolumeID]roster.Move // ordered by the operator, and not started yet
	acting       int                             // tasks at work on volumes
	reservations map[record.VolumeID]*heldReservation
	suspects     map[record.VolumeID]*backoff
	sweeping     bool
	slots        slots
}

// observed is a volume with a recent view.
type observed struct {
	Volume
	view   replica.View
	pinned string
}

// led is the state of a volume that this server leads. None of it is needed to resume a move.
type led struct {
	observed
	decision Decision
	troubled map[record.ServerID]time.Duration // since when
	avoid    map[record.ServerID]time.Duration // targets that failed, and until when they are skipped
	reported string                            // the obstacle of the last event

	// A task is at work from acting until done. The flag is cleared only before views are taken, so that no
	// decision rests on a view that predates the task's change.
	acting, done bool
	retry        backoff
	failure      error // of the last task
	failures     int   // in a row, not counting busy servers
}

// backoff spaces out repeated attempts.
type backoff struct{ at, delay time.Duration }

func (b *backoff) extend(now, least, most time.Duration) {
	b.delay = min(max(2*b.delay, least), most)
	b.at = now + b.delay
}

// New returns a Healer with the state that the data directory holds.
func New(o Options, s Settings) *Healer {
	h := &Healer{
		Options: o, wake: make(chan struct{}, 1), wakeDirectory: make(chan struct{}, 1), saving: make(chan struct{}, 1),
		stored: stored{Profiles: map[record.ServerID]Profile{}, Orders: map[record.ServerID]Order{}},
		peers:  map[record.ServerID]*peer{}, led: map[record.VolumeID]*led{}, leveling: map[record.VolumeID]roster.Move{},
		reservations: map[record.VolumeID]*heldReservation{}, suspects: map[record.VolumeID]*backoff{},
		slots: slots{lease: leaseTimeouts * o.PeerTimeout, warmUp: warmTimeouts * o.PeerTimeout},
	}
	if err := datadir.LoadFleet(o.Data, o.Files, &h.stored); err != nil {
		o.Logger.Warn("cannot read whether this server was being drained; if so, repeat `blockrepl server drain`", "err", err)
		h.unsaved = true
	}
	h.Configure(s)
	return h
}

// Run works until ctx ends.
func (h *Healer) Run(ctx context.Context) {
	defer h.tasks.Wait()
	h.tasks.Go(func() { h.runDirectory(ctx) })
	var due time.Duration
	for pause, led := h.PeerTimeout, 0; sleep(ctx, min(pause, h.PeerTimeout), h.wake); {
		h.watchLinks()
		leads := len(h.leading())
		if h.beginRound() || leads != led || h.Clock() >= due {
			pause, led = h.round(ctx), leads
			due = h.Clock() + pause
			sleep(ctx, h.PeerTimeout/activeParts/4, nil) // a burst of changes costs one round
		}
	}
}

func (h *Healer) leading() []Volume {
	return slices.DeleteFunc(h.Host.Volumes(), func(v Volume) bool { return !v.Leads() })
}

// beginRound collects finished tasks, and reports whether anything calls for a round at once.
func (h *Healer) beginRound() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	news := h.changed || len(h.reservations) > 0
	for _, l := range h.led {
		if l.done {
			l.acting, l.done, news = false, false, true
		}
		if h.changed {
			l.retry.at = min(l.retry.at, h.Clock()+h.PeerTimeout)
		}
	}
	h.changed = false
	return news
}

// round looks at every volume once, and returns the time until the next round.
func (h *Healer) round(ctx context.Context) time.Duration {
	volumes := observe(ctx, h.Host.Volumes())
	h.mu.Lock()
	now := h.Clock()
	h.watchOutagesLocked(now)
	h.watchReservationsLocked(now, volumes)
	h.watchLeftoversLocked(ctx, now, volumes)
	events := h.decideLocked(ctx, now, volumes)
	claim, pause := h.claimLocked(now), h.pauseLocked(volumes)
	h.mu.Unlock()
	for _, e := range events {
		h.Host.Event(e)
	}
	if active := claim.Rank != 0 || len(claim.Running)+len(claim.Wanted) > 0; active || h.claimed {
		h.claimed = active
		h.startGranted(ctx, claim)
	}
	return pause
}

// observe takes the views in parallel. It omits volumes that do not answer in time.
func observe(ctx context.Context, volumes []Volume) []observed {
	list := make([]observed, len(volumes))
	var all sync.WaitGroup
	for i, v := range volumes {
		all.Go(func() {
			if view, err := v.ViewSoon(ctx); err == nil && !v.ID().IsZero() {
				list[i] = observed{v, view, v.Pinned()}
			}
		})
	}
	all.Wait()
	return slices.DeleteFunc(list, func(o observed) bool { return o.Volume == nil })
}

func (h *Healer) pauseLocked(volumes []observed) time.Duration {
	pause := restTimeouts * h.PeerTimeout
	if len(h.suspects) > 0 || slices.ContainsFunc(volumes, func(o observed) bool { return h.stored.Draining || o.view.State != health.Healthy }) {
		pause = h.PeerTimeout
	}
	active := len(h.reservations) > 0
	for _, l := range h.led {
		active = active || l.decision.Action >= Start && !l.blocked()
	}
	if active {
		return h.PeerTimeout / activeParts
	}
	return pause
}

// decideLocked updates the decisions, and acts on those that need no slot. It returns the events to log.
func (h *Healer) decideLocked(ctx context.Context, now time.Duration, volumes []observed) (events []client.StateChange) {
	leading := map[record.VolumeID]bool{}
	for _, v := range h.leading() {
		leading[v.ID()] = true
	}
	servers := sync.OnceValue(h.serversLocked)
	for _, o := range volumes {
		l := h.led[o.ID()]
		if leading[o.ID()] = o.view.Serving; !o.view.Serving || l != nil && l.acting {
			continue
		}
		if l == nil {
			l = &led{troubled: map[record.ServerID]time.Duration{}, avoid: map[record.ServerID]time.Duration{}}
			h.led[o.ID()] = l
		}
		l.observed = o
		facts := h.factsLocked(now, l)
		d := Decide(facts)
		if d.Action == Start { // rule out a hopeless move without any message
			if err := placement.Possible(servers(), o.describe().Replacing(d.Move.From.String())); err != nil {
				d.Action, d.Why = Block, err.Error()
			}
		}
		if d.Action <= Block && d.Move.Cause == roster.Heal && d.Move.To.IsZero() && len(servers()) <= len(facts.Roster.Members) && facts.Members[d.Move.From].Order == 0 {
			d = Decision{} // every server is a member, so healing is not worth a mention
		}
		if d.Action != l.decision.Action || d.Move != l.decision.Move {
			l.retry, l.failure, l.failures = backoff{}, nil, 0
		}
		if d.Action != Start || d.Move.Cause != roster.Balance {
			delete(h.leveling, o.ID()) // it has started, or the plan is out of date
		}
		l.decision = d
		events = append(events, l.obstacleEvents(facts)...)
		h.actLocked(ctx, now, l, facts)
	}
	maps.DeleteFunc(h.led, func(id record.VolumeID, _ *led) bool { return !leading[id] })
	maps.DeleteFunc(h.leveling, func(id record.VolumeID, _ roster.Move) bool { return !leading[id] })
	return events
}

func (h *Healer) actLocked(ctx context.Context, now time.Duration, l *led, f *Facts) {
	switch d := &l.decision; {
	case now < l.retry.at || l.view.Changing || h.acting >= parallelMax:
	case d.Action == HandOver:
		h.goLocked(ctx, l, h.handOver)
	case d.Action == Cancel:
		if f.Members[d.Move.To].Trouble != "" {
			l.avoid[d.Move.To] = now + f.targetGrace()
		}
		h.goLocked(ctx, l, h.cancel)
	}
}

// factsLocked combines a volume's view with the directory.
func (h *Healer) factsLocked(now time.Duration, l *led) *Facts {
	f := &Facts{
		Name: l.Name(), Roster: l.view.Config.Roster, Least: leastTimeouts * h.PeerTimeout, Pinned: l.pinned, Suspect: l.view.Suspect, Level: h.leveling[l.ID()].From,
		Members: map[record.ServerID]MemberCondition{h.ID: {Draining: h.stored.Draining}},
	}
	for i := range l.view.Peers {
		id := l.view.Peers[i].Server
		m := MemberCondition{Trouble: troubleOf(&l.view.Peers[i]), Draining: h.stored.Profiles[id].Draining}
		if m.Trouble != "" {
			if _, ok := l.troubled[id]; !ok {
				l.troubled[id] = now
			}
			m.For = now - l.troubled[id]
		}
		if p := h.peers[id]; m.Trouble != "" && p != nil && p.Session == 0 { // the link's time outlasts a change of master
			m.For, m.Outage, m.Order = max(m.For, now-p.since), p.outage, h.stored.Orders[id]
			if p.inOutage != 0 {
				m.Hold = min(outageWindow, f.Roster.HealAfter) - (now - p.inOutage)
			}
		} else if m.Trouble == Away && p != nil {
			m.For = min(m.For, now-p.since) // its server has just returned, and the volume may be about to
		}
		f.Members[id] = m
	}
	maps.DeleteFunc(l.troubled, func(id record.ServerID, _ time.Duration) bool { return f.Members[id].Trouble == "" })
	maps.DeleteFunc(l.avoid, func(_ record.ServerID, until time.Duration) bool { return now > until })
	return f
}

func troubleOf(p *replica.PeerView) Trouble {
	switch {
	case p.Failed:
		return Failed
	case p.State == health.Down:
		return Away
	case p.Role == roster.Copy && !p.InSync && p.Disk.Short():
		return Full
	}
	return ""
}

// obstacleEvents reports a blocked move once per obstacle. An outage is reported only when it starts to delay
// healing; otherwise every restart of the cluster would raise an alarm.
func (l *led) obstacleEvents(f *Facts) []client.StateChange {
	m, from := l.status(), f.Members[l.decision.Move.From]
	if m == nil {
		l.reported = ""
	}
	if m == nil || m.State != client.MoveBlocked || m.Reason == l.reported || from.Outage != "" && from.For < f.Roster.HealAfter {
		return nil
	}
	l.reported = m.Reason
	return []client.StateChange{l.event(client.EventMoveBlocked, l.decision.Move, fmt.Sprintf("server %s is not being replaced", m.From), m.Reason)}
}

func (o *observed) event(kind client.EventKind, m roster.Move, text, reason string) client.StateChange {
	args := map[string]string{"from": m.From.String(), "cause": m.Cause.String(), "reason": reason}
	if !m.To.IsZero() {
		args["to"] = m.To.String()
	}
	return client.StateChange{Volume: o.Name(), Kind: kind, Text: text + ": " + reason, Warn: kind == client.EventMoveBlocked, Args: args}
}

// describe returns the volume for package placement, without DataBytes.
func (o *observed) describe() *placement.Volume {
	r := &o.view.Config
	v := &placement.Volume{Name: o.Name(), SizeBytes: o.view.Size, Tags: placement.Split(r.Tags), Apart: r.Apart}
	lists := map[roster.Role]*[]string{roster.Copy: &v.Copies, roster.Witness: &v.Witnesses, roster.Async: &v.Async}
	for _, m := range r.Members {
		if list := lists[m.Role]; list != nil {
			*list = append(*list, m.ID.String())
		}
	}
	return v
}

func (h *Healer) rng() *rand.Rand { return rand.New(rand.NewPCG(h.Rand(), 0)) }

// sleep waits for d or a signal. It returns false once ctx has ended.
func sleep(ctx context.Context, d time.Duration, wake <-chan struct{}) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-wake:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
