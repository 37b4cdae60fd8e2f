package heal

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/relocate"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Options are the parts of its server that a Healer uses.
type Options struct {
	*volume.Host
	Servers   Servers
	Storage   Storage
	Lifecycle *lifecycle.Volumes
}

// Settings are the options that can change while the server runs.
type Settings struct {
	Place map[string]string
	Tags  []string
	// MovesPerServer limits the concurrent moves that this server sends, and likewise those that it receives.
	// MovesPerCluster limits those of the whole cluster, and applies while this server grants the slots for moves. Zero
	// selects the default.
	MovesPerServer, MovesPerCluster int
	// Overcommit is the limit of each disk that sets none; see placement.Disk.
	Overcommit float64
}

// Check validates the settings.
func (s Settings) Check() error {
	if s.MovesPerServer < 0 || s.MovesPerCluster < 0 {
		return fmt.Errorf("moves_per_server %d, moves_per_cluster %d: neither may be negative", s.MovesPerServer, s.MovesPerCluster)
	}
	if err := placement.CheckOvercommit(s.Overcommit); err != nil {
		return err
	}
	if err := placement.CheckPlace(s.Place); err != nil {
		return err
	}
	return placement.CheckTags(s.Tags)
}

// Servers is the part of membership.Servers that a Healer uses. No method blocks.
type Servers interface {
	View() directory.View
	Entry(record.ServerID) directory.Server
	Reconsider()
	Remembered(record.ServerID, directory.Profile)
}

// Volume is the part of volume.Volume that a Healer uses, and that its tests replace.
type Volume interface {
	lifecycle.Volume
	DataBytes() int64
	Resyncing() *client.ResyncStatus
	UnreadableFor() record.ServerID
	Pinned() string
	MoveWaits() (why, next string)
	Findings(context.Context, *roster.Roster) (map[record.ServerID]*client.VerifyFinding, error)
	RepairedLately(context.Context, []record.ServerID) []record.ServerID
	Rotting() []record.ServerID
	Vetted() bool
	CommandOnce(context.Context, func(id uint64) replica.Event) (replica.Result, error)
}

// running returns the volumes of the Host.
func (o *Options) running() (list []Volume) {
	for _, v := range o.All() {
		list = append(list, v)
	}
	return list
}

// Healer replaces members of the volumes that this server leads, and receives copies from other masters. It is safe for
// concurrent use.
type Healer struct {
	Options
	volumes                                          func() []Volume // Options.running, except in tests
	roundJob, announcer, poller, reserveJob, diskJob *jobs.Job
	mover                                            *relocate.Mover
	saving                                           chan struct{} // a lock, held while the file DATA/fleet is written
	started                                          time.Duration
	movesMax                                         atomic.Int64  // Settings.MovesPerServer
	saveAt                                           time.Duration // when ongoing absences are next saved; only saveState uses it

	// Only the job that runs the rounds uses these fields, so they need no lock.
	requested              bool          // the last SlotRequest was not empty, so the arbiter needs another to clear it
	roundEnded, roundPause time.Duration // when the last round ended, and the pause that it asked for
	leads                  int           // the led volumes that countLeads counted at the last round; a change triggers a new round

	mu           sync.Mutex // guards the fields below and all they point to; never held while blocking
	settings     Settings
	revision     uint64 // counts changes of this server's profile
	stored       stored
	unsaved      bool
	leaving      []record.VolumeID                               // the copies that must leave this server; nil until that is known
	diskTags     []string                                        // the tags of this server's disks
	absent       map[record.VolumeID]map[record.ServerID]absence // the absent members of each volume that runs here
	heals        bool                                            // some volume that runs here has heal_after set
	avoid        map[record.ServerID]time.Duration               // servers to which a move has failed, and until when they are chosen last
	diskCheck    *diskCheck                                      // the latest test write to the disks, or nil
	changed      bool                                            // links, profiles or commands have changed since the last round
	peers        map[record.ServerID]*peer
	led          map[record.VolumeID]*ledVolume
	balancing    map[record.VolumeID]roster.Move // balance moves that were requested but have not started yet
	acting       int                             // how many volumes have a task running
	receiveSlots map[record.VolumeID]*receiveSlot
	evicted      map[record.VolumeID]time.Duration // since when this server has been evicted from each volume; see orphaned
	slots        slots

	maintenanceEnds map[record.ServerID]time.Duration // when each server's maintenance ends, as of the last round
}

// observed is a volume with a recent status.
type observed struct {
	Volume
	status        replica.Status
	pinned        string
	unreadableFor record.ServerID
}

// ledVolume is the state of a volume that this server leads. None of it is needed to resume a move.
type ledVolume struct {
	observed
	since    time.Duration // when this server began to lead the volume
	decision Decision
	progress map[record.ServerID]*progress // of the absent members
	filling  record.ServerID               // the witness that this server has turned into a copy, until that is in sync
	reported string                        // the obstacle that was last reported in an event, so that it is not repeated
	// requestedFor is the reason that RequestMove gave for the volume's entry in Healer.balancing. It is "" if the
	// operator requested that move.
	requestedFor string

	// job runs the volume's tasks: starting or canceling a move, or handing over. tasks is the job's state. A round
	// reads it before it takes the volume's status, so that no decision rests on a status from before a finished task's
	// change.
	job       *jobs.Job
	tasks     jobs.State
	failure   error         // the last task's error; placement.ErrBusy is stored here too, but is not counted in tasks.Failures
	busyPause time.Duration // the last backoff after a task that succeeded or found the servers busy
}

// New returns a Healer with the state that the data directory holds.
func New(o Options, s Settings) *Healer {
	now := o.Monotonic()
	h := &Healer{
		Options: o, volumes: o.running, saving: make(chan struct{}, 1),
		stored: stored{Commands: map[record.ServerID]Command{}},
		peers:  map[record.ServerID]*peer{}, led: map[record.VolumeID]*ledVolume{}, balancing: map[record.VolumeID]roster.Move{},
		receiveSlots: map[record.VolumeID]*receiveSlot{},
		absent:       map[record.VolumeID]map[record.ServerID]absence{}, avoid: map[record.ServerID]time.Duration{}, started: now,
		slots: slots{lease: leaseTimeouts * o.PeerTimeout, warmUp: warmTimeouts * o.PeerTimeout, started: now, first: true},
	}
	h.addJobs()
	h.diskTags = o.Storage.Tags()
	if len(o.Storage.Draining()) == 0 {
		h.leaving = []record.VolumeID{}
	}
	if err := datadir.LoadFleet(o.DataDir, o.Files, &h.stored); err != nil {
		o.Logger.Warn("cannot read whether this server was being drained; if it was, repeat `blockrepl server drain`", "err", err)
		h.unsaved = true
	}
	for id, p := range h.stored.Profiles {
		o.Servers.Remembered(id, p.Announcement())
	}
	h.stored.Profiles = nil
	h.Configure(s)
	h.watchLinks()
	h.adoptLocked(now, h.stored.Absences)
	h.serveRoutes()
	return h
}

// addJobs adds the Healer's background jobs. They are separate jobs, so that a frozen peer or a disk that hangs delays
// only one of them.
func (h *Healer) addJobs() {
	timeout := h.PeerTimeout
	h.roundJob = h.Jobs.Add(jobs.Kind{Name: "watch members", Routine: true, Every: timeout, Gap: timeout / activeParts / 4}, h.look)
	h.announcer = h.Jobs.Queue(jobs.Kind{Name: "watch links", Routine: true, Every: timeout},
		jobs.Kind{Name: "announce", Routine: true, Retry: backoff.Between(timeout, retryTimeouts*timeout)}, h.dueAnnouncements)
	h.poller = h.Jobs.Queue(jobs.Kind{Name: "watch resyncs", Routine: true}, jobs.Kind{Name: "poll resyncs", Routine: true, Gap: timeout / 2}, h.duePolls)
	h.reserveJob = h.Jobs.Add(jobs.Kind{Name: "book resyncs", Routine: true, Offered: true}, nil)
	h.diskJob = h.Jobs.Add(jobs.Kind{Name: "watch disks", Routine: true, Every: timeout}, h.moveLocally)
	h.mover = relocate.New(relocate.Options{Host: moverHost{h}, Reservations: h.Reservations, Pacer: h.Pacer, Jobs: h.Jobs, Then: h.diskJob, Patience: timeout, Clock: h.Monotonic})
	h.Jobs.Add(jobs.Kind{Name: "save absences", Routine: true, Every: timeout, Warn: "cannot save the places and absences of the servers; retrying"}, h.saveState)
}

// look runs a round over all volumes if one is due, or if links, tasks or masters have changed.
func (h *Healer) look(ctx context.Context) error {
	h.watchLinks()
	leads := h.countLeads()
	if h.beginRound() || leads != h.leads || h.untilRound() <= 0 {
		h.roundPause = h.round(ctx)
		h.roundEnded = h.Monotonic()
		h.leads = leads
	}
	h.roundJob.WakeIn(h.untilRound())
	return nil
}

// untilRound returns the time until the next round. The job runner's idle factor lengthens the pause only if the Healer
// has nothing to do.
func (h *Healer) untilRound() time.Duration {
	pause := h.roundPause
	if pause >= idleTimeouts*h.PeerTimeout {
		pause = h.Jobs.IdlePause(pause)
	}
	return h.roundEnded + pause - h.Monotonic()
}

// Overcommit returns the present Settings.Overcommit.
func (h *Healer) Overcommit() float64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.settings.Overcommit
}

// MovesPerServer returns the present limit on the copies that this server sends, and on those that it receives.
// It takes no lock.
func (h *Healer) MovesPerServer() int { return int(h.movesMax.Load()) }

// countLeads counts the volumes that this server leads, so that a change of master triggers a round. Beyond manyVolumes
// it omits the volumes that still have their first master, so that creating a volume causes no round over all the
// others.
func (h *Healer) countLeads() (leads int) {
	volumes := h.volumes()
	for _, v := range volumes {
		if now := v.State(); now.Leads && (len(volumes) <= manyVolumes || now.Epoch.Counter > 1) {
			leads++
		}
	}
	return leads
}

func (h *Healer) leading() []Volume {
	return slices.DeleteFunc(h.volumes(), func(v Volume) bool { return !v.State().Leads })
}

// beginRound collects finished tasks, and reports whether anything calls for a round at once.
func (h *Healer) beginRound() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	roundDue := h.changed || len(h.receiveSlots) > 0
	h.acting = 0
	for id, l := range h.led {
		if h.changed {
			l.job.WakeIn(h.PeerTimeout)
		}
		was := l.tasks
		l.tasks = l.job.State()
		if l.tasks.Busy {
			h.acting++
		} else if was.Busy {
			roundDue = true
			if l.tasks.Failures >= balanceTries {
				delete(h.balancing, id)
			}
		}
	}
	h.changed = false
	return roundDue
}

// round looks at every volume once, and returns the time until the next round.
func (h *Healer) round(ctx context.Context) time.Duration {
	volumes := observe(ctx, h.volumes())
	h.mu.Lock()
	now := h.Monotonic()
	h.watchAbsencesLocked(now, volumes)
	h.watchOutagesLocked(now)
	h.watchReceiveSlotsLocked(now, volumes)
	h.reserveResyncsLocked(volumes)
	h.watchEvictionsLocked(now, volumes)
	events := append(h.watchMaintenanceLocked(now), h.decideLocked(now, volumes)...)
	h.poller.Wake()
	request := h.slotRequestLocked()
	pause := h.pauseLocked(volumes)
	h.mu.Unlock()
	for _, e := range events {
		h.Emit(e)
	}
	if active := request.Rank != 0 || len(request.Running)+len(request.Wanted) > 0; active || h.requested {
		h.requested = active
		h.startGranted(ctx, request)
	}
	return pause
}

// observe takes the statuses in parallel. It omits volumes that do not answer in time.
func observe(ctx context.Context, volumes []Volume) []observed {
	list := make([]observed, len(volumes))
	var all sync.WaitGroup
	for i, v := range volumes {
		all.Go(func() {
			if status, err := v.StatusSoon(ctx); err == nil && !v.ID().IsZero() {
				list[i] = observed{v, status, v.Pinned(), v.UnreadableFor()}
			}
		})
	}
	all.Wait()
	return slices.DeleteFunc(list, func(o observed) bool { return o.Volume == nil })
}

func (h *Healer) pauseLocked(volumes []observed) time.Duration {
	pause := idleTimeouts * h.PeerTimeout
	if len(h.evicted)+len(h.absent) > 0 || slices.ContainsFunc(volumes, func(o observed) bool { return h.stored.Draining || o.status.State != health.Healthy }) {
		pause = h.PeerTimeout
	}
	active := len(h.receiveSlots) > 0
	for _, l := range h.led {
		active = active || l.decision.Action >= Start && !l.blocked()
	}
	if active {
		return h.PeerTimeout / activeParts
	}
	return pause
}

// decideLocked updates the decisions, and acts on those that need no slot. It returns the events to log.
func (h *Healer) decideLocked(now time.Duration, volumes []observed) (events []client.StateChange) {
	leading := map[record.VolumeID]bool{}
	for _, v := range h.leading() {
		leading[v.ID()] = true
	}
	servers := sync.OnceValue(h.serversLocked)
	maps.DeleteFunc(h.avoid, func(_ record.ServerID, until time.Duration) bool { return now > until })
	for _, o := range volumes {
		l := h.led[o.ID()]
		leading[o.ID()] = o.status.Serving
		if !o.status.Serving || l != nil && l.tasks.Busy {
			continue
		}
		if l == nil {
			l = &ledVolume{since: now, progress: map[record.ServerID]*progress{}}
			h.led[o.ID()] = l
		}
		l.observed = o
		facts := h.factsLocked(now, l)
		facts.NoServer = func(m placement.Leaver) error { return o.describe().Replaceable(servers(), m) }
		d := Decide(facts)
		if facts.premature(&d) && len(servers()) <= len(facts.Roster.Members) && facts.NoServer(facts.leaver(d.Move)) != nil {
			d = Decision{} // no other server could take the copy, so show no countdown to a replacement
		}
		if facts.Members[l.filling].Stalled >= facts.MinGrace || !slices.Contains(facts.Roster.OutOfSync(), l.filling) {
			l.filling = record.ServerID{}
		}
		if l.job == nil || d.Action != l.decision.Action || d.Move != l.decision.Move {
			h.renewJobLocked(l)
		}
		if d.Action != Start || d.Move.Cause != roster.Balance {
			delete(h.balancing, o.ID()) // the requested move has started, or is out of date
			l.requestedFor = ""
		}
		l.decision = d
		events = append(events, l.obstacleEvents(facts)...)
		h.actLocked(now, l, facts)
	}
	for id, l := range h.led {
		if !leading[id] {
			l.job.End()
			delete(h.led, id)
		}
	}
	maps.DeleteFunc(h.balancing, func(id record.VolumeID, _ roster.Move) bool { return !leading[id] })
	return events
}

func (h *Healer) actLocked(now time.Duration, l *ledVolume, f *Facts) {
	switch d := &l.decision; {
	case l.tasks.Pausing() || l.status.Changing || h.acting >= parallelMax:
	case d.Action == HandOver:
		h.goLocked(l, h.handOver)
	case d.Action == Cancel:
		if f.Members[d.Move.To].Trouble != "" {
			h.avoid[d.Move.To] = now + avoidTime
		}
		h.goLocked(l, h.cancel)
	}
}

// factsLocked builds the input of Decide from a volume's status and from what is known of its members' servers.
func (h *Healer) factsLocked(now time.Duration, l *ledVolume) *Facts {
	f := &Facts{
		Name: l.Name(), Roster: l.status.Config.Roster, MinGrace: minGraceTimeouts * h.PeerTimeout, Pinned: l.pinned, Suspect: l.status.Suspect, Balance: h.balancing[l.ID()].From,
	}
	own := MemberCondition{Draining: h.stored.Draining, Maintenance: h.listed(h.ID).Maintenance}
	h.leavingLocked(&own, l.ID(), h.leaving)
	f.Members = map[record.ServerID]MemberCondition{h.ID: own}
	if f.Roster.Move.Planned() {
		f.Awaited, f.AwaitedNext = l.MoveWaits()
	}
	f.Rotting, f.Split = l.Rotting(), l.status.State == health.SplitBrain
	f.BalanceWhy = l.requestedFor
	h.conditionsLocked(now, l, f)
	return f
}

// obstacleEvents reports a blocked move once per obstacle. An outage is reported only when it starts to delay
// healing; otherwise every restart of the cluster would raise an alarm.
func (l *ledVolume) obstacleEvents(f *Facts) []client.StateChange {
	m := l.report()
	if m == nil {
		l.reported = ""
	}
	if m == nil || m.State != client.MoveBlocked || m.Reason == l.reported || f.premature(&l.decision) {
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

// describe converts the volume to a placement.Volume. It leaves DataBytes zero.
func (o *observed) describe() *placement.Volume {
	r := &o.status.Config
	v := &placement.Volume{Name: o.Name(), SizeBytes: o.status.Size, Tags: parse.List(r.Tags), Apart: r.Apart}
	lists := map[roster.Role]*[]string{roster.Copy: &v.Copies, roster.Witness: &v.Witnesses, roster.Async: &v.Async}
	for _, m := range r.Members {
		if list := lists[m.Role]; list != nil {
			*list = append(*list, m.ID.String())
		}
	}
	return v
}

func (h *Healer) rng() *rand.Rand { return rand.New(rand.NewPCG(h.Rand(), 0)) }

func route[Request, Answer any](name string) relay.Route[Request, Answer] {
	return relay.Route[Request, Answer]{Path: PathPrefix + name}
}

// ask calls a route on a server, which may be this one.
func ask[Request, Answer any](ctx context.Context, h *Healer, rt relay.Route[Request, Answer], to record.ServerID, q Request) (Answer, error) {
	return rt.Within(askTimeouts*h.PeerTimeout).Call(ctx, h.Relay, to, q)
}

// askAll sends the request q to several servers, and returns their replies.
func askAll[Request, Answer any](ctx context.Context, h *Healer, rt relay.Route[Request, Answer], to []record.ServerID, q Request) relay.Replies[Answer] {
	return rt.Within(askTimeouts*h.PeerTimeout).All(ctx, h.Relay, to, q)
}
