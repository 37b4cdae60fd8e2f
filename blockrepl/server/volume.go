package server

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

	"github.com/blockrepl/blockrepl/blockrepl/base/pending"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/archiver"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/timeline"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/link/resync"
	"github.com/blockrepl/blockrepl/blockrepl/link/scrub"
	"github.com/blockrepl/blockrepl/blockrepl/link/throttle"
	"github.com/blockrepl/blockrepl/blockrepl/report/events"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/blockrepl/report/timing"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/past"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Volume is one volume on this server: the state machine and the goroutines that execute its decisions.
//
//	runLoop      owns rep and eff; takes the inbox, Steps, carries out (loop.go)
//	committer    waits for the journal's fsyncs
//	applier      brings committed records to the image
//	checkpointer fsyncs the image
//	sweep        disconnects clients whose requests wait too long
//	resync       on demand: copies a whole image (package resync)
//
// stop ends them.
type Volume struct {
	s     *Server
	names atomic.Pointer[names]
	tag   uint64        // identifies the volume in peer messages
	opt   VolumeOptions // as opened; options returns the current names
	began time.Time
	logr  *slog.Logger

	// The path of a write, in its order.
	throttle     *throttle.Gate
	clients      clients
	in           *inbox
	rep          *replica.Replica // the state machine; owned by the loop
	published    published        // its position, for other goroutines
	ring         apply.Ring       // the newest records, in memory
	writer       *apply.Writer
	log          atomic.Pointer[journal.Log] // nil if it could not be opened
	applier      *apply.Applier
	img          *image.Image // nil if opening failed or this server is a witness
	checkpointer *apply.Checkpointer

	// Owned by the loop.
	eff         replica.Effects
	nextTick    replica.Time
	roundAt     replica.Time  // when the last round began
	subs        []*replica.Op // scratch for Submit
	becomesCopy bool          // openCopy was called

	// The image. imageGen grows whenever anything but a record changes it; reads in flight are then repeated.
	imageGen     atomic.Uint64
	thin         atomic.Pointer[thinImage] // nil unless package lvm holds it
	witness      bool                      // there is no image, since this server holds no data of the volume
	scanning     atomic.Bool               // scanBlank is running
	initializing atomic.Bool               // an init or a restore is running, so the content is incomplete
	sampler      *apply.Sampler
	file         *fileWatch
	freeSpace    *space.Account
	past         *past.Past // nil without an image

	// Commands and background work.
	results        pending.Answers[replica.Result]
	sizing         sizing
	identityChecks identityChecks
	transfers      transfers
	scrubber       *scrub.Scrubber
	timeline       *timeline.Timeline
	travels        travels
	archiver       *archiver.Archiver // nil: there is no archive
	activity       activity

	// For the status, the metrics and the log.
	reporter      reporter
	times         *timing.Times
	works         resync.Works
	ages          ages
	readErrors    unreadable
	rollbackStall atomic.Pointer[RollbackStall] // nil unless a rollback is stuck

	wg       sync.WaitGroup // all goroutines but the loop
	created  chan struct{}  // closed by the loop once the volume exists and its size is known
	stopping chan struct{}  // closed by stop
	loopDone chan struct{}
	fault    fault
}

// newVolume opens a volume without starting it. On error it still returns the volume, in a failed state that
// reports the error to clients, the operator and peers, and neither trusts nor modifies its files. An image
// that cannot be opened is retried (volume_reopen.go).
func newVolume(s *Server, opt VolumeOptions) (*Volume, error) {
	v := bareVolume(s, opt)
	return v, v.openAll(s.logs.Load(), false)
}

// openAll opens the log and the image, and builds the state machine.
func (v *Volume) openAll(logs *datadir.FoundLogs, wantsImage bool) error {
	return v.openWith(opener{wantsImage: wantsImage}, logs)
}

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
	v.fail(broken.what, broken.err) // the loop's first event
	return fmt.Errorf("volume %q: %w", v.Name(), broken.err)
}

func bareVolume(s *Server, opt VolumeOptions) *Volume {
	v := &Volume{
		s: s, tag: opt.tag(), opt: opt, in: newInbox(), began: time.Now(), loopDone: make(chan struct{}), stopping: make(chan struct{}), created: make(chan struct{}),
		fault: fault{happened: make(chan struct{})}, file: newFileWatch(),
	}
	v.works.Clock = s.opt.Clock
	v.times, v.throttle = timing.New(), v.newThrottle()
	v.activity.share = s.fair.NewVolume(v.reportQuiet)
	v.names.Store(namesOf(&opt))
	v.logr = s.logMerger.Logger(s.opt.Logger.Handler(), v.Name)
	v.reporter.init(v)
	return v
}

// assemble builds the state machine and its helpers from the saved state.
func (v *Volume) assemble(saved saved.Start) {
	s, opt := v.s, &v.opt
	v.ring.Budget = s.ring
	s.data.HighWater.Drop(datadir.NameID(v.names.Load().first)) // written by versions before 0.2.0; the file has one slot per volume
	saved.Image.At = saved.Hard.Checkpoint
	v.newPipeline(&saved)
	v.timeline, v.travels = v.newTimeline(), v.newTravels()
	v.timeline.NoteSettings(saved.Hard.State.Settings)
	v.throttle.Adopt(&saved.Hard.State.Roster)
	epochs := slices.Clone(saved.Hard.Epochs)
	v.published.epochs.Store(&epochs)
	v.archiver = v.newArchiver()
	v.watchSpace()
	now := v.freeSpace.Now()
	saved.Free, saved.Image.Bytes = now.Free, now.Image.Bytes
	cfg := replica.Config{
		Self: s.opt.ID, Incarnation: s.data.Identity.Incarnation, PeerTimeout: s.opt.PeerTimeout,
		First: opt.Servers[0], Absent: opt.Absent, Drafted: opt.drafted, OpBase: s.opt.Rand() >> 16, Linger: applyLinger, Imageless: v.witness, KeepsSnapshots: true, Say: explain.Detail,
		Create: wire.State{
			Roster: roster.Roster{
				Members: opt.members(),
				Options: roster.Options{OnDegraded: opt.OnDegraded, Keep: opt.Keep, Settings: opt.Template.Settings},
				Healing: roster.Healing{Placement: opt.Placement},
			},
			Size: opt.Size, Shared: opt.Shared, Name: v.names.Load().first, UUID: cmp.Or(opt.UUID, record.VolumeID(draw16(s.opt.Rand))),
		},
	}
	if opt.UUID.IsZero() { // defined by a table, and possibly created long ago
		cfg.Outside, cfg.Await = s.outside(opt), s.membership.JudgeTable(opt.Name).Await
	}
	v.clients.init(v)
	v.rep = replica.New(cfg, saved, s.opt.Clock())
	v.reporter.story = events.NewStory(s.opt.ID, &saved.Hard.State)
	v.activity.catchUp = peer.NewCatchUpLimit()
	v.scrubber = v.newScrubber()
	v.transfers.init(v)
	v.publish()
	v.published.updateCircle(v.rep)
}

// start starts the goroutines.
func (v *Volume) start() {
	v.startScrubber()
	for _, run := range []func(){v.writer.Run, v.applier.Run, v.checkpointer.Run, v.runSweep} {
		v.wg.Go(run)
	}
	if v.opt.drafted && v.img != nil {
		v.checkpointer.Ask(1) // a swapped image goes undetected until the first checkpoint
	}
	if v.scanning.Load() {
		v.wg.Go(v.scanBlank)
	}
	if v.archiver != nil {
		v.wg.Go(func() {
			ctx, cancel := v.untilStop()
			defer cancel()
			v.archiver.Run(ctx)
		})
	}
	v.travels.Start()
	travelAdapter{v}.Go(v.travels.Run)
	go func() {
		defer close(v.loopDone)
		v.runLoop()
	}()
}

// untilStop returns a context that ends when the volume stops. The caller must be a goroutine of v.wg.
func (v *Volume) untilStop() (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.Background())
	v.wg.Go(func() {
		select {
		case <-v.stopping:
			cancel()
		case <-ctx.Done():
		}
	})
	return ctx, cancel
}

// fault is a volume's failure on this server, which lasts until the volume is reopened.
type fault struct {
	journal, image sync.Once
	reason         atomic.Pointer[string] // of the first failure; nil before
	inJournal      atomic.Bool
	imageErr       atomic.Pointer[string] // of the image's first failure; set before reason
	happened       chan struct{}          // closed at the first failure
	openErr        atomic.Pointer[string] // the last open error, while the image is being retried (volume_reopen.go)
}

// record notes a failure of the image or the journal, and calls first if that part has not failed before.
func (f *fault) record(what string, err error, first func(why string)) {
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
func (f *fault) onlyImage() bool { return f.reason.Load() != nil && !f.inJournal.Load() }

// openFailed notes a failed attempt to open the image.
func (f *fault) openFailed(e *failure) { f.openErr.Store(new(e.what + ": " + e.err.Error())) }

// retrying reports whether the image could not be opened, and is being retried.
func (f *fault) retrying() bool { return f.openErr.Load() != nil }

// fail reports a journal or image failure to the state machine, once each. It disconnects all clients itself,
// because the state machine does not track read-only ones.
func (v *Volume) fail(what string, err error) {
	v.fault.record(what, err, func(why string) {
		late := v.fault.retrying()
		if !late { // otherwise the state machine's note suffices
			v.logr.Error("volume failed", "what", what, "err", err)
		}
		late = late || what == "image" && v.img != nil && v.img.Guarded() // disks.Keeper opens it again
		v.in.post(replica.Failed{What: what, Err: err, Late: late})
		v.results.DeliverAll(replica.Result{Err: replica.ErrFailed, Why: []health.Reason{{Why: health.WhyFailed, Text: why}}}) // later commands are queued after Failed
		v.clients.abortAll("the volume failed on this server")
	})
}

// Status returns the state machine's status.
func (v *Volume) Status(ctx context.Context) (replica.Status, error) {
	status, err := askLoop(ctx, v, func() replica.Status { return v.rep.Status(v.s.opt.Clock()) })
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

// ErrStopped means that the server is stopping or has stopped.
var ErrStopped = apply.ErrStopped

// Members returns the servers that the volume was opened with. Status has the current ones.
func (v *Volume) Members() []record.ServerID { return v.opt.all() }

// Exported reports whether clients may open the volume here. Witnesses and removed members have no copy.
func (v *Volume) Exported() bool { return v.published.hasCopy.Load() }

// Size returns the current size in bytes.
func (v *Volume) Size() int64 { return v.published.size.Load() }

// handOver asks the state machine to stop, and waits up to handoverTimeout for its answer.
func (v *Volume) handOver(ctx context.Context, handover bool) {
	v.awaitCommit(ctx)
	wait, cancel := context.WithTimeout(ctx, handoverTimeout)
	var watch sync.WaitGroup
	watch.Go(func() { v.s.links.WhenAlone(wait, cancel) })
	defer watch.Wait()
	defer cancel()
	_, err := v.Command(wait, func(id uint64) replica.Event { return replica.Stop{ID: id, Handover: handover} })
	if err != nil && !errors.Is(err, ErrStopped) {
		v.logr.Warn("stopping without handover", "err", err)
	}
}

// awaitCommit waits until the whole journal is applied, but only briefly. A slave receives the commit number up to
// applyLinger late, and its image should hold every answered write after a stop.
func (v *Volume) awaitCommit(ctx context.Context) {
	if log := v.log.Load(); log != nil && v.img != nil {
		wait, cancel := context.WithTimeout(ctx, 4*applyLinger)
		defer cancel()
		_ = v.applier.Reach(wait, log.Last().Seq) // the rest may never commit
	}
}

// drain waits for the applier, fsyncs the image and stores a checkpoint, so that the next start has nothing
// to redo.
func (v *Volume) drain(ctx context.Context) {
	if !v.applier.Wait(ctx) || v.fault.reason.Load() != nil || v.img == nil {
		return
	}
	if err := v.checkpointer.Sync(); err != nil {
		v.fail("image", err)
		return
	}
	// Two rounds ensure that ImageSynced was processed and its Store queued. The committer waits for the
	// Store on close.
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
	v.scrubber.Stop() // first: a resync may be waiting for a repair
	v.transfers.stop()
	v.in.close()
	if running {
		<-v.loopDone
		v.writer.Close()
		v.applier.Close()
		v.checkpointer.Close()
		close(v.stopping)
		v.wg.Wait()
	}
	v.throttle.Close()
	v.reporter.close()
	v.results.Close(replica.Result{Err: ErrStopped})
	v.ring.Clear()
	v.freeSpace.Close()
	if v.img == nil {
		return
	}
	if v.past != nil {
		v.past.Close()
	}
	if err := v.img.Close(); err != nil {
		v.logr.Warn("image not closed", "err", err)
	}
}
