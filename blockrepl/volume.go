package blockrepl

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

	"github.com/blockrepl/blockrepl/blockrepl/apply"
	"github.com/blockrepl/blockrepl/blockrepl/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/events"
	"github.com/blockrepl/blockrepl/blockrepl/explain"
	"github.com/blockrepl/blockrepl/blockrepl/peer"
	"github.com/blockrepl/blockrepl/blockrepl/pending"
	"github.com/blockrepl/blockrepl/blockrepl/replica"
	"github.com/blockrepl/blockrepl/blockrepl/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/resync"
	"github.com/blockrepl/blockrepl/blockrepl/roster"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Volume is one volume on this server: the state machine and the goroutines that
// do for it what it decides.
//
//	runLoop      owns rep and eff; takes the inbox, Steps, carries out (loop.go)
//	committer    waits for the journal's fsyncs
//	applier      brings committed records to the image
//	checkpointer fsyncs the image
//	sweep        sends clients away whose requests wait too long
//	resync       on demand: copies a whole image (package resync)
//
// They end in stop, in the order of its text.
type Volume struct {
	s     *Server
	names atomic.Pointer[names]
	tag   uint64
	opt   VolumeOptions // as it was opened; options has the names of now
	began time.Time
	logr  *slog.Logger

	disks     // the image, the journal's log, and what writes to them
	machine   // the state machine, which the loop turns
	published // what the loop says to all others
	copying   // images, between servers
	watching  // what people are told of it

	in *inbox

	catchUp       peer.CatchUpLimit // kept records sent while clients write
	clients       clients
	results       pending.Answers[replica.Result] // of commands
	sizing        sizing
	tidying       tidying
	marking       tidying         // of automatic bookmarks
	roomy         replica.Time    // since when there has been room for history, but none; 0: not so. The sweep's own
	met           []roster.Server // were in sync with this server; the loop's own
	newer         atomic.Bool     // one of them is new, and knows of no history yet
	held          heldViews
	meeting       meeting
	rollbackStall atomic.Pointer[RollbackStall] // nil: a rollback gets on, or there is none
	looking       atomic.Bool                   // whether the image is blank (volume_blank.go)

	archiver *archiver    // nil: there is no archive
	recorded atomic.Int64 // bytes of clients' changes since the start

	wg       sync.WaitGroup // all goroutines but the loop
	sweepEnd chan struct{}  // closed by stop
	loopDone chan struct{}
	created  chan struct{} // closed by the loop once the volume exists and its size is known
	failOnce [2]sync.Once
	failed   atomic.Pointer[string] // why, once it has failed
	broken   chan struct{}          // closed when it has
}

// newVolume opens what a volume has on this server; nothing runs yet. With an error the
// volume is returned too, and has failed: it runs to say so, to clients, operator and
// the other servers, and neither believes nor changes what is there. Where it is the image
// that cannot be opened, that is tried again (volume_reopen.go).
func newVolume(s *Server, opt VolumeOptions) (*Volume, error) {
	v := bareVolume(s, opt)
	return v, v.openAll(s.logs.Load())
}

// openAll opens what logs and the image's file hold.
func (v *Volume) openAll(logs *datadir.FoundLogs) error {
	saved, broken := v.open(logs)
	v.assemble(saved)
	if broken == nil {
		return nil
	}
	if broken.what == "image" {
		why := broken.what + ": " + broken.err.Error()
		v.late.Store(&why)
	}
	v.fail(broken.what, broken.err) // the loop's first event
	return fmt.Errorf("volume %q: %w", v.Name(), broken.err)
}

func bareVolume(s *Server, opt VolumeOptions) *Volume {
	v := &Volume{
		s: s, tag: opt.tag(), opt: opt, in: newInbox(), began: time.Now(), loopDone: make(chan struct{}), sweepEnd: make(chan struct{}), created: make(chan struct{}),
		broken: make(chan struct{}),
	}
	v.works.Clock = s.opt.Clock
	v.times = newTimes()
	v.names.Store(namesOf(&opt))
	v.logr = slog.New(named{s.opt.Logger.Handler(), v})
	v.finding.Keep = v.keepFinding
	v.waits.look.Store(true)
	return v
}

// assemble makes the state machine, and what surrounds it, from what open found.
func (v *Volume) assemble(saved saved.Start) {
	s, opt := v.s, &v.opt
	v.ring.Budget = s.ring
	s.data.Marks.Drop(datadir.NameID(v.names.Load().first)) // older servers wrote it, and the file has room for one a volume
	saved.Image.At = saved.Hard.Checkpoint
	v.keepDisks(&saved)
	history := slices.Clone(saved.Hard.History)
	v.history.Store(&history)
	if s.opt.Archive != nil && v.img != nil {
		v.archiver = newArchiver(v)
	}
	v.addRoom()
	now := v.room.Now()
	saved.Free, saved.Image.Bytes = now.Free, now.Image.Bytes
	cfg := replica.Config{
		Self: s.opt.ID, Incarnation: s.data.Identity.Incarnation, PeerTimeout: s.opt.PeerTimeout,
		First: opt.Servers[0], OpBase: s.opt.Rand() >> 16, Imageless: v.witness, Say: explain.Detail,
		Create: wire.State{
			Roster: roster.Roster{
				Members: opt.members(),
				Options: roster.Options{OnDegraded: opt.OnDegraded, Keep: opt.Keep},
			},
			Size: opt.Size, Shared: opt.Shared, Name: v.names.Load().first, UUID: cmp.Or(opt.UUID, record.VolumeID(draw16(s.opt.Rand))),
		},
	}
	if opt.UUID.IsZero() { // a table makes it, and may have made it long ago
		cfg.Outside = s.outside(opt)
	}
	v.clients.init(v)
	v.rep = replica.New(cfg, saved, s.opt.Clock())
	v.story = events.NewStory(s.opt.ID, &saved.Hard.State)
	v.catchUp = peer.NewCatchUpLimit()
	v.copier = resync.NewCopier(resynced{v}, v.img, &v.extents, s.copyings, s.opt.Clock)
	v.mender = resync.NewMender(resynced{v}, v.tag, v.logr)
	v.answer = resync.NewAnswerer(resynced{v}, v.img, v.tag, v.logr)
	v.publish()
}

// start lets the goroutines run.
func (v *Volume) start() {
	for _, run := range []func(){v.writer.Run, v.app.Run, v.check.Run, v.runSweep} {
		v.wg.Go(run)
	}
	if v.looking.Load() {
		v.wg.Go(v.lookWhetherBlank)
	}
	if v.archiver != nil {
		v.wg.Go(v.archiver.run)
	}
	if v.finding.Now() != nil {
		v.in.post(replica.Compared{Differs: true})
	}
	go func() {
		defer close(v.loopDone)
		v.runLoop()
	}()
}

// fail tells the state machine, once, that the journal or the image failed, and sends
// all clients away: also those that only read, of whom it does not know.
func (v *Volume) fail(what string, err error) {
	i := 0
	if what == "image" {
		i = 1
	}
	v.failOnce[i].Do(func() {
		why := fmt.Sprintf("%s: %v", what, err)
		if v.failed.CompareAndSwap(nil, &why) {
			close(v.broken)
		}
		late := v.late.Load() != nil
		if !late { // else the state machine's note is enough
			v.logr.Error("volume failed", "what", what, "err", err)
		}
		v.in.post(replica.Failed{What: what, Err: err, Late: late})
		v.results.DeliverAll(replica.Result{Err: replica.ErrFailed, Why: []health.Reason{{Why: health.WhyFailed, Text: why}}}) // a later command is answered behind that event
		v.clients.abortAll("the volume failed on this server")
	})
}

// View asks the loop for a snapshot: what Status says of the volume, as data.
func (v *Volume) View(ctx context.Context) (replica.View, error) {
	view, err := askLoop(ctx, v, func() replica.View { return v.rep.View(v.s.opt.Clock()) })
	view.Name = v.Name()
	return view, err
}

// askLoop has f called by the volume's loop, and waits for what it gives.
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

// ErrStopped says that the server is stopping or has stopped.
var ErrStopped = apply.ErrStopped

// Members are the servers that the volume was made with here. View has those of now.
func (v *Volume) Members() []record.ServerID { return v.opt.all() }

// Exported reports whether clients may open the volume at this server: a witness holds no data of it, nor
// does a server that was removed from it.
func (v *Volume) Exported() bool { return v.shown.Load() }

// Size is its present size in bytes.
func (v *Volume) Size() int64 { return v.size.Load() }

// handOver asks the state machine to stop and waits for its answer, then until
// everything committed is in the image and fsynced, each for a bounded time.
func (v *Volume) handOver(ctx context.Context, handover bool) {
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

// drain waits until everything that may be applied is, fsyncs the image, and has
// the checkpoint stored, so that the next start has nothing to redo.
func (v *Volume) drain(ctx context.Context) {
	if !v.app.Wait(ctx) || v.failed.Load() != nil || v.img == nil {
		return
	}
	if err := v.check.Sync(); err != nil {
		v.fail("image", err)
		return
	}
	// Two rounds: the first takes ImageSynced and orders the Store, whose end the
	// committer waits for when its queue is closed.
	for range 2 {
		if _, err := v.View(ctx); err != nil {
			return
		}
	}
}

// stop ends the goroutines: clients, resync, loop, committer, applier,
// checkpointer; then it closes the image. The links are closed before. running
// says whether they were started.
func (v *Volume) stop(running bool) {
	v.clients.abortAll("the server stops")
	v.copier.Stop()
	v.answer.Stop()
	v.mender.Stop()
	v.in.close()
	if running {
		<-v.loopDone
		v.writer.Close()
		v.app.Close()
		v.check.Close()
		close(v.sweepEnd)
		v.wg.Wait()
	}
	callAll(v.lines.Due(v.s.opt.Clock(), true))
	v.results.Close(replica.Result{Err: ErrStopped})
	v.ring.Clear()
	v.room.Close()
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
