package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/base/pending"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/scrub"
	"github.com/blockrepl/blockrepl/blockrepl/link/throttle"
	"github.com/blockrepl/blockrepl/blockrepl/link/window"
	"github.com/blockrepl/blockrepl/blockrepl/report/events"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/blockrepl/report/timing"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/changes"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Volume is one volume on this server: the state machine and the goroutines that execute its decisions. These run
// from start to stop:
//
//	loop          owns rep and eff; takes the inbox, steps the state machine, carries out its effects (loop.go)
//	committer     waits for the journal's fsyncs (apply.Writer)
//	applier       brings committed records to the image (apply.Applier)
//	checkpointer  fsyncs the image (apply.Checkpointer)
//	sweep         disconnects clients whose requests wait too long, and starts the housekeeping (sweep.go)
//
// Resyncs, scrubs, backups, the care of snapshots, a rollback and the watch of the image's file are jobs (package jobs),
// which have a goroutine only during a step. These start on demand too:
//
//	resync           answers a peer's resync, or mends a record (package resync)
//	scrub            answers a peer's scrub (package scrub)
//	scanBlank        finds out whether a new image is empty (open.go)
//	prefetcher       requests the old blocks that arrived records will need (apply.Applier)
//	answerSizeQuery  answers a peer's query before a resize (resize.go)
//
// stop ends them all. The Host runs those that may replace the volume: retryOpen and openCopy (reopen.go), and
// checkIdentity (namesake.go).
//
// The exported fields are the parts that the floors above may use. They do not change.
type Volume struct {
	host  *Host
	names atomic.Pointer[names]
	tag   uint64  // identifies the volume in peer messages
	opt   Options // the options with which the volume was opened; its names here are outdated after a rename
	began time.Time
	logr  *slog.Logger

	// The path of a write, in its order.
	throttle     *throttle.Gate
	clients      clients
	in           *inbox
	rep          *replica.Replica // the state machine; owned by the loop
	writes       window.Sender    // the place of its writes in the windows of the links
	published    published        // a copy of its state, for other goroutines
	ring         apply.Ring       // the newest records, in memory
	writer       *apply.Writer
	log          atomic.Pointer[journal.Log] // nil if it could not be opened
	Applier      *apply.Applier
	Image        *image.Image // nil if opening failed or this server is a witness
	Checkpointer *apply.Checkpointer

	// Where the log is (home.go).
	home       atomic.Pointer[stores.Store]
	anchor     atomic.Pointer[stores.Anchor] // nil unless the log is on a disk; the committer uses it
	detached   bool                          // log is only the anchor of a copy on a disk
	inherited  bool                          // log has records from before the volume's creation by `volume recover`
	releaseLog func()                        // ends the hold on a new log; set before that log's first batch

	// For the move to another store (move.go).
	movingStore atomic.Bool
	logChange   clock.Mutex // see ChangeJournal

	stamping  clock.Mutex // held during saveStamp
	replacing clock.Mutex // held while Host.replace makes the successor, and until that runs

	linkReads linkReads

	// Owned by the loop.
	eff         replica.Effects
	nextTick    replica.Time
	roundAt     replica.Time  // when the last round began
	subs        []*replica.Op // scratch for Submit
	becomesCopy bool          // this witness is being turned into a copy with an image: openCopy was called

	// These fields concern the image. imageGen grows whenever anything but a record changes the image, such as a resync
	// or a repair. Reads in flight are then repeated.
	imageGen      atomic.Uint64
	thin          atomic.Pointer[thinImage] // nil unless the image is in LVM
	witness       bool                      // there is no image, since this server holds no data of the volume
	madeWitness   bool                      // the master says that this server is a witness, whatever the saved roster says
	scanning      atomic.Bool               // scanBlank is running
	initializing  atomic.Bool               // an init or a restore is running, so the content is incomplete
	sampler       *apply.Sampler
	changes       *changes.Record // nil without an image
	file          *imageWatch
	FreeSpace     *space.Account
	plainSpace    atomic.Pointer[client.SpaceStatus] // the last result of measurePlain
	SnapshotStore *snapshot.Store                    // nil without an image

	// Commands and background work.
	results           pending.Answers[replica.Result]
	sizing            sizing
	vacancy           vacancy
	identityChecks    identityChecks
	transfers         transfers
	Scrubber          *scrub.Scrubber
	pointInTime       *pointintime.Service
	snapshotTransfers snapshotTransfers
	tailer            Tailer       // nil without an image
	tailLimit         atomic.Int64 // see LimitTail
	activity          activity
	Share             *pacer.Volume // paces the volume's clients and background copies

	// For the status, the metrics and the log.
	reporter      reporter
	times         *timing.Times
	work          atomic.Pointer[work] // the operation of the last BeginWork
	ages          ages
	readErrors    unreadable
	shutOuts      shutOuts
	lateReads     atomic.Int64                  // the reads that have been in the image for longer than the I/O timeout
	hangPosted    atomic.Bool                   // the last replica.ImageHung said that the image hangs
	rollbackStall atomic.Pointer[RollbackStall] // nil unless a rollback is stuck

	awake    atomic.Bool   // the loop runs, and the volume is not quiescent
	woken    chan struct{} // capacity 1: ends the sweep's lengthened pause
	jobs     *jobs.Runner  // has all goroutines but the loop
	created  chan struct{} // closed by the loop once the volume exists and its size is known
	loopDone chan struct{}
	fault    faultState
}

// newVolume opens a volume without starting it. On error it still returns the volume, in a failed state that
// reports the error to clients, the operator and peers, and neither trusts nor modifies its files. An image
// that cannot be opened is retried (reopen.go).
func newVolume(h *Host, opt Options) (*Volume, error) {
	v := bareVolume(h, opt)
	return v, v.openWith(opener{}, h.Logs.Load())
}

// openWith opens the log and the image, and builds the state machine.
func (v *Volume) openWith(o opener, logs *datadir.FoundLogs) error {
	o.Volume = v
	saved, broken := o.open(logs)
	v.assemble(saved)
	if broken == nil {
		return nil
	}
	if broken.what == "image" {
		v.fault.openFailed(broken)
	}
	v.fail(broken.what, broken.err) // this posts the loop's first event
	return fmt.Errorf("volume %q: %w", v.Name(), broken.err)
}

func bareVolume(h *Host, opt Options) *Volume {
	v := &Volume{
		host: h, tag: opt.Tag(), opt: opt, in: newInbox(h.received), began: time.Now(), loopDone: make(chan struct{}), created: make(chan struct{}),
		fault: faultState{happened: make(chan struct{})}, woken: make(chan struct{}, 1),
	}
	v.home.Store(h.Stores.Data)
	v.releaseLog = func() {}
	v.times = timing.New()
	v.throttle = v.newThrottle()
	v.Share = h.Pacer.NewVolume(v.reportQuiet)
	v.activity.catchUp = v.Share.NewCatchUp()
	v.names.Store(namesOf(&opt))
	v.logr = h.warnings.Logger(h.Logger.Handler(), v.Name)
	v.jobs = v.newJobs()
	v.file = v.newImageWatch()
	v.reporter.init(v)
	return v
}

// assemble builds the state machine and its helpers from the saved state.
func (v *Volume) assemble(saved saved.Start) {
	h := v.host
	opt := &v.opt
	v.ring.Budget = h.Ring
	h.Data.HighWater.Drop(datadir.NameID(v.names.Load().first)) // versions before 0.2.0 wrote this mark; the file has one slot per volume
	saved.Image.At = saved.Hard.Checkpoint
	v.newPipeline(&saved)
	v.pointInTime, v.snapshotTransfers = v.newPointInTime(), v.newSnapshotTransfers()
	v.pointInTime.NoteInSync(saved.Hard.State.InSync)
	v.snapshotTransfers.NoteRoster(&saved.Hard.State.Roster)
	v.pointInTime.NoteSettings(saved.Hard.State.Settings)
	v.throttle.Adopt(&saved.Hard.State.Roster)
	epochs := slices.Clone(saved.Hard.Epochs)
	v.published.epochs.Store(&epochs)
	v.tailer = v.newTailer()
	v.watchSpace()
	now := v.FreeSpace.Now()
	saved.Free = now.Free
	saved.Image.Bytes = now.Image.Bytes
	cfg := replica.Config{
		Self: h.ID, Incarnation: h.Data.Identity.Incarnation, PeerTimeout: h.PeerTimeout,
		First: opt.Servers[0], Absent: opt.Absent, Born: opt.Born, Staged: opt.Staged, OpBase: h.Rand() >> 16, Linger: applyLinger, QuiesceAfter: quiesceTimeouts * h.PeerTimeout, Imageless: v.witness, KeepsSnapshots: true, Say: explain.Detail,
		Admit: func(n int64, to []record.ServerID) bool { return h.Links.Admit(&v.writes, n, to) },
		Create: wire.State{
			Roster: roster.Roster{
				Members: opt.members(),
				Options: roster.Options{OnDegraded: opt.OnDegraded, Keep: opt.Keep, Settings: opt.Template.Settings},
				Healing: roster.Healing{Placement: opt.Placement},
			},
			Size: opt.Size, Shared: opt.Shared, Name: v.names.Load().first, UUID: cmp.Or(opt.UUID, NewID(h.Rand)),
		},
	}
	if opt.UUID.IsZero() { // defined by a [[volume]] section, and possibly created long ago
		cfg.Outside, cfg.Await = h.JudgeSection(opt)
	}
	v.clients.init(v)
	v.writes.Tag, v.writes.Wake = v.tag, func() { v.in.post(replica.Room{}) }
	v.rep = replica.New(cfg, saved, h.Clock())
	v.reporter.story = events.NewStory(h.ID, &saved.Hard.State)
	v.Scrubber = v.newScrubber()
	v.transfers.init(v)
	v.publish()
	v.published.updateNeededPeers(v.rep)
}

// start starts the goroutines.
func (v *Volume) start() {
	v.jobs.Start()
	v.startScrubber()
	for _, run := range []func(){v.writer.Run, v.Applier.Run, v.Checkpointer.Run} {
		v.jobs.Go(func(context.Context) { run() }) // they ignore the context: stop closes them before it stops the jobs
	}
	v.jobs.Go(v.runSweep)
	if v.opt.Staged && v.Image != nil {
		v.Checkpointer.Ask(1) // ask for a checkpoint now: a swapped image goes undetected until the first one
	}
	if v.scanning.Load() {
		v.jobs.Go(v.scanBlank)
	}
	v.snapshotTransfers.Start()
	go func() {
		defer close(v.loopDone)
		v.runLoop()
	}()
}

// newJobs returns a new job runner for the volume, or for a component of it that stops its jobs separately.
func (v *Volume) newJobs() *jobs.Runner { return v.host.Jobs.Part(v.Name, v.logr) }

// faultState is a volume's failure on this server, which lasts until the volume is reopened.
type faultState struct {
	journal, image sync.Once
	reason         atomic.Pointer[string] // of the first failure; nil before
	inJournal      atomic.Bool
	imageErr       atomic.Pointer[string] // of the image's first failure; set before reason
	happened       chan struct{}          // closed at the first failure
	openErr        atomic.Pointer[string] // the last open error, while the image is being retried (reopen.go)
	awaitsRescuer  atomic.Bool            // disks.Rescuer retries the image, and retryOpen does not
}

// record notes a failure of the image or the journal. It calls the function first only on the first failure of each of
// the two.
func (f *faultState) record(what string, err error, first func(why string)) {
	once := &f.journal
	if what == "image" {
		once = &f.image
	} else {
		f.inJournal.Store(true)
	}
	once.Do(func() {
		if once == &f.image {
			f.imageErr.Store(new(fmt.Sprint(err)))
		}
		why := fmt.Sprintf("%s: %v", what, err)
		if f.reason.CompareAndSwap(nil, &why) {
			close(f.happened)
		}
		first(why)
	})
}

// onlyImage reports whether the image has failed, and the journal has not.
func (f *faultState) onlyImage() bool { return f.reason.Load() != nil && !f.inJournal.Load() }

// openFailed notes a failed attempt to open the image.
func (f *faultState) openFailed(e *failure) { f.openErr.Store(new(e.what + ": " + e.err.Error())) }

// retrying reports whether the image could not be opened, and is being retried.
func (f *faultState) retrying() bool { return f.openErr.Load() != nil }

// fail reports a journal or image failure to the state machine, once each. It disconnects all clients itself,
// because the state machine does not track read-only ones.
func (v *Volume) fail(what string, err error) {
	what = v.failedPart(what, err)
	v.fault.record(what, err, func(why string) {
		late := v.fault.retrying()
		if !late && (what != "image" || !v.votesOnly()) { // otherwise the state machine's note suffices
			v.logr.Error("volume failed", "what", what, "err", err)
		}
		late = late || what == "image" && v.Image != nil && v.Image.Guarded() // disks.Rescuer opens it again
		v.in.post(replica.Failed{What: what, Err: err, Late: late, Witness: v.madeWitness})
		// Fail the commands that wait; later ones reach the state machine after its Failed event.
		v.results.DeliverAll(replica.Result{Err: replica.ErrFailed, Why: []health.Reason{{Why: health.WhyFailed, Text: why}}})
		v.clients.abortAll("the volume failed on this server")
	})
}

// Status returns the state machine's status.
func (v *Volume) Status(ctx context.Context) (replica.Status, error) {
	status, err := askLoop(ctx, v, func() replica.Status { return v.rep.Status(v.host.Clock()) })
	status.Name = v.Name()
	return status, err
}

// askLoop runs f on the volume's loop and returns its result.
func askLoop[T any](ctx context.Context, v *Volume, f func() T) (answer T, err error) {
	got := make(chan T, 1)
	if !v.in.call(func() { got <- f() }) {
		return answer, ErrStopped
	}
	select {
	case answer = <-got:
		return answer, nil
	case <-ctx.Done():
		return answer, fmt.Errorf("volume %q: ask for its state: %w", v.Name(), ctx.Err())
	case <-v.loopDone:
		return answer, ErrStopped
	}
}

// Post passes an event to the state machine without blocking.
func (v *Volume) Post(ev replica.Event) { v.in.post(ev) }

// OnLoop has the loop run f, which must not block. After the stop it returns false, and f never runs.
func (v *Volume) OnLoop(f func()) bool { return v.in.call(f) }

// Path returns the path of the image, or of the link to it.
func (v *Volume) Path() string { return v.opt.Image }

// ErrStopped means that the server is stopping or has stopped.
var ErrStopped = apply.ErrStopped

// handOver asks the state machine to stop, and waits up to handoverTimeout for its answer.
func (v *Volume) handOver(ctx context.Context, handover bool) {
	v.awaitCommit(ctx)
	wait, cancel := context.WithTimeout(ctx, handoverTimeout)
	var watch sync.WaitGroup
	watch.Go(func() { v.host.Links.WhenAlone(wait, cancel) })
	defer watch.Wait()
	defer cancel()
	_, err := v.Command(wait, func(id uint64) replica.Event { return replica.Stop{ID: id, Handover: handover} })
	if err != nil && !errors.Is(err, ErrStopped) {
		v.logr.Warn("stopping without handover", "err", err)
	}
}

// awaitCommit waits until the whole journal is applied to the image, but only briefly. A slave learns the commit number
// up to applyLinger late, and its image should hold every answered write after a stop.
func (v *Volume) awaitCommit(ctx context.Context) {
	if log := v.log.Load(); log != nil && v.Image != nil {
		wait, cancel := context.WithTimeout(ctx, 4*applyLinger)
		defer cancel()
		_ = v.Applier.Reach(wait, log.Last().Seq) // the last records may never commit
	}
}

// drain waits for the applier, fsyncs the image and stores a checkpoint, so that the next start has nothing
// to redo.
func (v *Volume) drain(ctx context.Context) {
	if !v.Applier.Wait(ctx) || v.fault.reason.Load() != nil || v.Image == nil {
		return
	}
	if v.Checkpoint() != nil {
		return
	}
	// Wait for two rounds of the loop, so that it has processed the checkpoint's ImageSynced event and queued the
	// resulting Store. The committer waits for that Store on close.
	for range 2 {
		if _, err := v.Status(ctx); err != nil {
			return
		}
	}
}

// stop ends clients, resync, loop, committer, applier and checkpointer, in that order, then closes the image.
// The links must already be closed. running reports whether start was called.
func (v *Volume) stop(running bool) {
	v.clients.abortAll("the server stops")
	v.Scrubber.Stop() // first: a resync may be waiting for a repair
	v.transfers.jobs.Stop()
	v.in.close()
	if running {
		<-v.loopDone
		v.writer.Close()
		v.Applier.Close()
		v.Checkpointer.Close()
		v.jobs.Stop()
		v.snapshotTransfers.Close()
		if v.tailer != nil {
			v.tailer.Close()
		}
	}
	v.throttle.Close()
	v.reporter.close()
	v.results.Close(replica.Result{Err: ErrStopped})
	v.ring.Clear()
	v.FreeSpace.Close()
	v.releaseLog()
	if v.Image == nil {
		return
	}
	if v.SnapshotStore != nil {
		v.SnapshotStore.Close()
	}
	if err := v.Image.Close(); err != nil {
		v.logr.Warn("image not closed", "err", err)
	}
}

// ID returns the volume's uuid. Unlike UUID, it also returns the uuid of a volume that a command is still creating.
func (v *Volume) ID() record.VolumeID {
	if id := v.published.uuid.Load(); id != nil {
		return *id
	}
	return v.opt.UUID
}

// UUID returns the volume's uuid, or zero before the volume has been created.
func (v *Volume) UUID() record.VolumeID {
	if id := v.published.uuid.Load(); id != nil {
		return *id
	}
	return record.VolumeID{}
}

// Ready returns a channel that is closed once Connect no longer waits for the volume's creation, or for the replay of
// its journal after a restart.
func (v *Volume) Ready() <-chan struct{} { return v.created }

// Throttle returns the gate at which clients' requests wait for the volume's rate limits. The caller passes the gate,
// not the Conn, so clone, rollback and restore are not limited.
func (v *Volume) Throttle() *throttle.Gate { return v.throttle }

func (v *Volume) newThrottle() *throttle.Gate {
	return throttle.New(throttle.Options{Self: v.host.ID, IOTimeout: v.host.IOTimeout, Send: func(to record.ServerID, m *wire.Allowance) bool {
		l := v.host.Links.To(to)
		if l == nil {
			return false
		}
		l.Send(v.tag, m)
		return true
	}, Ceilings: func() (iops, bandwidthBytes int64) { return v.host.Quotas.Ceilings(v) }})
}
