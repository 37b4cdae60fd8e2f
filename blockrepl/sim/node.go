package sim

import (
	"cmp"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/detour"
	"github.com/blockrepl/blockrepl/journal/record"
)

// node is one simulated server: its disks, which outlive a crash, and one run of its process.
//
// The process models the event loop of package volume, the shell around the state machine. Events wait in the inbox
// while the loop is busy, and are handled in the same order as there, those of the disks first.
type node struct {
	s             *Sim
	i             int8
	id            record.ServerID
	incarnation   record.Incarnation
	clock         clock
	timeout       time.Duration // the peer timeout with which the process was last started
	uplink        uplink
	journal       journal
	image         image
	highWater     highWaterMark // in memory
	highWaterFile highWaterMark // on disk

	// These fields belong to one run of the process, from a start to the next crash.
	up        bool
	run       uint32
	rep       *replica.Replica
	eff       replica.Effects
	in        inbox
	taken     []replica.Event // the events of the last round, whose slice is reused
	queued    bool            // the node is in Sim.ready
	scheduled bool            // an evRound is on the heap
	busyUntil int64
	paused    bool
	pausedTo  int64
	nextTick  replica.Time
	tickAt    int64    // the earliest evTick on the heap
	sickDisk  bool     // the next fsync fails
	dead      bool     // the journal failed
	sick      sickness // how the image's disk currently misbehaves
	ill       bool     // the image failed
	full      int64    // free bytes on its disks; 0: ample
	knownFree int64    // the free space last reported to its state machine
	slowTo    int64    // the disk is slow until then
	hungTo    int64    // the disk hangs, and no fsync ends before this time
	stall     stall
	app       applier
	sync      syncing
	copying   copying
	initRun   *initRun   // the command init that is creating the volume here, or nil
	ring      record.Seq // the records from this sequence number on are also in memory
	mends     []*mending
	mendID    uint64
	cursors   [nodesMax]cursor
	router    *detour.Router      // nil until it is needed
	rounds    map[uint64][]uint64 // the ids of the read requests that wait, by round
	roundID   uint64
	mixed     int // incremented whenever the image becomes inconsistent
	stops     map[uint64]bool

	// The loop publishes these values at the end of each round, as the real server does for its readers and senders.
	commit, floor record.Seq
	lease         replica.Time
	stale         bool
	epoch         record.Epoch

	// The oracle and the simulated operator keep this state about the node.
	timeline *timeline    // the timeline that its committed records belong to
	roster   wire.State   // the last roster it considered in force as master
	seen     record.Seq   // the last commit number that the oracle has checked
	damaged  bool         // a fault destroyed data that it had acknowledged
	warned   bool         // the operator was warned not to promote it
	leftBy   record.Epoch // the promotion that caused the warning, if any
	without  wire.State   // the automatic exclusion that caused the warning, if any
	out      bool         // it knew itself out of sync when resolve ran on it
	rash     uint64       // the id of its pending careless forget --no-majority; 0: none
	held     bool         // the operator keeps it down
	doubt    wire.State   // the newest roster at the time of the last command to exclude it
	looks    int          // counts the loop's rounds, to space out the memory checks
	aware    aware
	stopped  stops
	downAt   int64
	opened   int  // open connections known to its state machine
	ailed    int  // how often the volume's status has advised repairing this server's disk
	failed   int  // how often the operator has found this server failed
	tidy     bool // stopping gracefully
	ends     bool // its Stop was answered, so it exits at the end of this round
	copyOf   *backup
	aside    *image // the correct image, while it is swapped out
	spared   int64  // It must not crash before this time, because it alone can detect that a peer has lost data.
}

// inbox holds the loop's pending input.
type inbox struct {
	stored  uint64
	applied record.Seq
	missed  []*record.Record // applied records that were unreadable at startup
	synced  record.Seq
	events  []replica.Event
	ops     []arrival
	reads   []uint64
}

// clock is a node's boot-time clock. Each has its own offset from the simulation's time, and its own drift in ppm.
type clock struct {
	zero int64
	ppm  int64
}

func (c *clock) at(t int64) replica.Time { return replica.Time(c.zero + t + t/1e6*c.ppm) }

// until returns the simulation time by which the clock reaches t.
func (c *clock) until(t replica.Time) int64 {
	d := int64(t) - c.zero
	return d - d/(1e6+c.ppm)*c.ppm + 2000
}

func newNode(s *Sim, i int) *node {
	n := &node{s: s, i: int8(i), id: serverIDs[i]}
	r := s.dice.node
	n.clock = clock{zero: r.Int64N(int64(time.Hour)), ppm: r.Int64N(20001) - 10000}
	n.newData()
	n.timeline = s.truth.timelines[0]
	return n
}

// newData installs an empty data directory.
func (n *node) newData() {
	r := n.s.dice.node
	for i := range n.incarnation {
		n.incarnation[i] = byte(r.Uint32())
	}
	n.incarnation[0] |= 1
	n.journal = newJournal()
	n.image.init(n.s.prof.sectors)
	n.s.disks++
	n.image.disk = n.s.disks
	n.highWater = highWaterMark{}
	n.highWaterFile = highWaterMark{}
}

func (n *node) now() replica.Time { return n.clock.at(n.s.now) }

// after schedules ev for n after d nanoseconds. The event is dropped if n crashes first.
func (n *node) after(d int64, ev event) {
	ev.n = n.i
	ev.run = n.run
	n.s.at(d, ev)
}

// start boots the node from its disks.
func (n *node) start() {
	if n.up || n.held {
		return
	}
	n.drawTimeout()
	n.run++
	n.up = true
	n.paused = false
	n.dead = false
	n.scheduled = false
	n.queued = false
	n.tidy = false
	n.ends = false
	n.in = inbox{}
	n.app = applier{}
	n.sync = syncing{}
	n.copying = copying{}
	n.unstream()
	n.rash = 0
	n.initRun = nil
	n.mends = nil
	n.opened = 0
	n.stopped = stops{}
	n.stall = stall{}
	n.aware = aware{at: n.s.now, awake: n.s.now}
	n.ring = n.journal.os.last.Seq + 1
	n.rounds = map[uint64][]uint64{}
	n.stops = map[uint64]bool{}
	n.eff = replica.Effects{}
	n.highWater = n.highWaterFile
	n.nextTick = n.now()
	n.busyUntil = 0
	n.tickAt = 0
	saved := n.journal.saved()
	saved.Free = cmp.Or(n.full, n.s.prof.free)
	saved.DistrustReason = n.highWaterFile.forgot(&saved, &n.journal)
	if saved.Hard.State.Epoch.IsZero() && n.image.val != [sectorsMax]uint64{} && saved.DistrustReason == "" {
		saved.ImageMismatch = "the image has content, and the journal knows nothing of it"
	}
	if saved.DistrustReason == "" && saved.ImageMismatch == "" {
		saved.ImageMismatch = n.imageMismatch()
	}
	n.image.evict(n, false)
	if n.sick == sickFull {
		saved.Image = wire.ImageSpace{Bytes: 1, At: saved.Hard.Checkpoint}
	}
	conf := n.config()
	n.s.misconfigure(n, &conf)
	n.rep = replica.New(conf, saved, n.now())
	n.knownFree = saved.Free
	n.app.missed = saved.Missed
	at := saved.Hard.Checkpoint
	if m := saved.Hard.Resync; m != nil {
		at = max(at, m.Base)
	}
	n.app.target = at
	n.app.applied = at
	n.image.sum = n.journal.os.sumAt(at)
	n.image.seq = at
	n.timeline = n.s.truth.timelineOf(n)
	n.seen = saved.Hard.Checkpoint
	n.s.logf(n.i, "starts: journal %v..%v, checkpoint %v, forgot %q", saved.First, saved.Last.Seq, at, saved.DistrustReason)
	n.publish()
	n.kick()
	n.s.connectAll(n)
}

// kick schedules a round of n's event loop, for as soon as the loop is neither busy nor paused.
func (n *node) kick() {
	if !n.up {
		return
	}
	until := n.busyUntil
	if n.paused {
		until = max(until, n.pausedTo)
	}
	if until <= n.s.now {
		if !n.queued {
			n.queued = true
			n.s.ready = append(n.s.ready, n)
		}
		return
	}
	if !n.scheduled {
		n.scheduled = true
		n.after(until-n.s.now, event{what: evRound})
	}
}

// wakes returns the delay after which to retry an event on a paused node.
func (n *node) wakes() int64 { return max(n.pausedTo-n.s.now, 0) + 1000 }

func (n *node) post(ev replica.Event) {
	n.in.events = append(n.in.events, ev)
	n.kick()
}

// round runs n's event loop once. It feeds all pending input to the state machine in the real server's order, and
// carries out the effects.
func (n *node) round() {
	if !n.up || n.paused && n.s.now < n.pausedTo {
		return
	}
	if n.paused {
		n.paused = false
		n.aware.awake = n.s.now
		n.s.logf(n.i, "wakes")
	}
	in := n.in
	n.in = inbox{events: n.taken[:0]}
	now := n.now()
	n.rep.SetWall(1<<60 + n.s.now)
	if in.stored > 0 {
		n.step(now, replica.Stored{ID: in.stored})
	}
	if in.applied > 0 {
		n.step(now, replica.Applied{Seq: in.applied, Missed: in.missed})
	}
	if in.synced > 0 {
		n.step(now, replica.ImageSynced{Seq: in.synced, Image: n.samples()})
	}
	for _, ev := range in.events {
		n.step(now, ev)
	}
	n.admit(now, in.ops)
	if len(in.reads) > 0 {
		n.roundID++
		n.rounds[n.roundID] = in.reads
		n.step(now, replica.Read{ID: n.roundID})
	}
	if now >= n.nextTick {
		n.nextTick = now.Add(n.timeout / 8)
		n.step(now, replica.Tick{})
	}
	clear(in.events)
	n.taken = in.events
	n.finish()
	if n.up {
		n.s.holding(n)
		n.s.checkStatus(n)
	}
	if n.up && chance(n.s.dice.node, 0.5) {
		n.busyUntil = n.s.now + n.s.dice.node.Int64N(int64(200*time.Microsecond))
	}
	n.armTick()
}

// armTick schedules the next tick.
func (n *node) armTick() {
	if !n.up || n.rep.Quiescent() {
		return
	}
	at := max(n.clock.until(n.nextTick), n.s.now+1)
	if n.tickAt <= n.s.now || at < n.tickAt {
		n.tickAt = at
		n.after(at-n.s.now, event{what: evTick})
	}
}

// step feeds one event to the state machine, and checks its invariants. A truncation (cut) or reset of the journal is
// carried out at once, because the same sequence numbers name different records afterwards.
func (n *node) step(now replica.Time, ev replica.Event) {
	if m, ok := ev.(replica.Received); ok && n.up {
		if _, join := m.Msg.(*wire.Join); join {
			n.finish() // Carry out the pending effects before a Join is handled. That may stop the node.
		}
	}
	if !n.up {
		return
	}
	stores := len(n.eff.Stores)
	rested := n.rep.Quiescent()
	n.rep.Step(now, ev, &n.eff)
	if _, silent := ev.(replica.Silent); silent && rested {
		n.s.coverage.note(ntUnquiesced)
	}
	if err := n.rep.CheckInvariants(); err != nil {
		n.s.fail("the invariants hold", "%v, after %T: %v", n.id, ev, err)
	}
	n.s.watch(n)
	n.s.checkSpace(n, ev, n.eff.Stores[stores:])
	if k := len(n.eff.Stores); k > 0 && (n.eff.Stores[k-1].Cut != nil || n.eff.Stores[k-1].Reset != nil) || n.eff.Resync != nil {
		n.finish()
	}
}

// publish copies the commit number, lease and epoch from the state machine to the fields that readers and senders use.
func (n *node) publish() {
	n.commit, n.lease, n.floor = n.rep.Commit(), n.rep.Lease(), n.rep.Floor()
	n.stale = n.rep.StaleReadable()
	n.epoch = n.rep.Epoch()
}

// finish publishes the state machine's position, and carries out and clears its pending effects.
func (n *node) finish() {
	n.publish()
	if n.s.onEffects != nil {
		n.s.onEffects(n)
	}
	if w := n.eff.Wake; w != 0 {
		n.nextTick = min(n.nextTick, w)
	}
	n.carryOut(&n.eff)
	n.eff.Reset()
}

// carryOut executes the state machine's effects, in the order that effect.go in package replica prescribes.
func (n *node) carryOut(e *replica.Effects) {
	s := n.s
	for i := range e.Stores {
		n.store(&e.Stores[i])
	}
	for _, c := range e.CloseLinks {
		s.logf(n.i, "closes the link to %v: %s", c.Peer, c.Reason)
		s.closeSession(n, c.Session)
	}
	for i := range e.Sends {
		m := &e.Sends[i]
		s.send(n, m.Session, m.Msg)
	}
	for i := range e.Streams {
		n.stream(&e.Streams[i])
	}
	if e.Apply != 0 {
		n.applyTo(e.Apply)
	}
	if e.SyncImage != 0 {
		n.sync.want = e.SyncImage
		n.checkpoint(true)
	}
	for i := range e.Complete {
		n.complete(&e.Complete[i])
	}
	for _, round := range e.Reads {
		n.grant(round)
	}
	for _, a := range e.Abort {
		n.abort(a.Conn)
	}
	for _, l := range e.Lookups {
		if p := n.journal.spotAt(l.Seq); l.Mend && p != nil && n.journal.lookUp(l.Seq) == 0 {
			n.mend(p, p.Seq, forLookup)
			continue
		}
		n.looked(l.Seq)
	}
	if e.Resync != nil {
		n.submitResync(e.Resync)
	}
	if e.Trim != 0 && !n.dead {
		s.trimmed(n, e.Trim)
		n.journal.trim(e.Trim)
	}
	if e.Fail != nil {
		n.failRead(e.Fail.Err)
	}
	for i := range e.Results {
		s.oper.result(s, n, &e.Results[i])
	}
	for i := range e.Notes {
		t := &e.Notes[i]
		s.logf(n.i, "%s %v", t.Text, t.Args)
		s.oper.noted(s, n, t)
	}
	if n.ends {
		n.ends = false
		s.oper.end(s, n)
	}
}

func (n *node) looked(seq record.Seq) {
	ev := replica.Looked{Seq: seq}
	if sum := n.journal.lookUp(seq); sum != 0 {
		ev.Pos = record.Pos{Seq: seq, Sum: sum}
		ev.OK = true
	}
	n.post(ev)
}

// store hands one batch to the journal.
func (n *node) store(st *saved.Store) {
	if n.dead {
		return
	}
	n.s.storing(n, st)
	if st.Cut != nil || st.Reset != nil {
		n.unstream()
	}
	if st.Cut != nil {
		n.ring = min(n.ring, st.Cut.Seq+1)
	}
	if st.Reset != nil {
		n.ring = st.Reset.Seq + 1
		n.app.reset(st.Reset.Seq)
		n.image.seq = st.Reset.Seq
		n.image.sum = st.Reset.Sum
		n.in.applied = 0
		n.in.missed = nil
		n.in.synced = 0
		n.sync.gen++
		n.mixed++
	}
	n.journal.write(*st)
	n.fsync()
}

// fsync starts syncing all pending stores, unless an fsync is running.
func (n *node) fsync() {
	j := &n.journal
	if j.syncing || len(j.pending) == 0 || n.dead {
		return
	}
	j.syncing = true
	n.after(n.diskTime(), event{what: evFsynced, a: j.pending[len(j.pending)-1].ID})
}

// diskTime returns a random duration for one fsync, in nanoseconds.
func (n *node) diskTime() int64 {
	mean := n.s.prof.disk
	if n.slowTo > n.s.now {
		mean = peerTimeout / 2
	}
	return int64(50*time.Microsecond) + exp(n.s.dice.disk, mean)
}

func (n *node) fsynced(store uint64) {
	j := &n.journal
	if n.hungTo > n.s.now { // The disk hangs. Check again soon, because the end of the faults or the operator may end the hang early.
		n.after(min(n.hungTo-n.s.now, int64(peerTimeout)/4), event{what: evFsynced, a: store})
		return
	}
	j.syncing = false
	if n.sickDisk {
		n.sickDisk = false
		n.dead = true
		n.s.logf(n.i, "journal fsync fails")
		n.post(replica.Failed{What: "journal", Err: errDisk})
		return
	}
	j.durableThrough(store)
	n.highWater = highWaterMark{j.durable.last, j.durable.hard.Following, j.durable.hard.Promised}
	if !n.sync.highWater {
		n.sync.highWater = true
		n.after(exp(n.s.dice.disk, peerTimeout/4), event{what: evHighWater})
	}
	n.in.stored = max(n.in.stored, store)
	n.kick()
	n.fsync()
}
