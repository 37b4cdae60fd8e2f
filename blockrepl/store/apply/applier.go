package apply

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/memory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/changes"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the volume's loop, as the highest number that is committed and durable here. Does: reads the
// records in order from the ring or the journal, decompresses them, and writes them to the image in batches.
// Goes to: the loop (Applied) and the checkpointer. One goroutine per volume.

// Limits of one batch to the image, in records and in bytes, both encoded and plain. They keep Applied
// frequent and the scratch memory within the CPU cache. A larger record forms a batch of its own. See also batchBytes.
const (
	RecordsMax = 512
	BytesMax   = 1 << 20
)

// reservationLife is how long a batch counts against memory.Applying. A batch that takes longer may have met a hung disk,
// which must not stop the volumes on other disks.
const reservationLife = 2 * time.Second

// Applier writes committed records to the image.
type Applier struct {
	v             Volume
	img           *image.Image // nil if this server has no image, and so nothing to apply
	sampler       *Sampler
	ring          *Ring
	log           func() *journal.Log
	snapshotStore *snapshot.Store // may be nil
	changeRecord  *changes.Record // records which blocks change; may be nil
	check         *Checkpointer

	mu     sync.Mutex
	wake   sync.Cond // signaled when target, closed or busy changes
	target record.Seq
	busy   bool // set from taking a batch of records until it is reported as applied
	pauses int  // calls of Pause that Resume has not ended
	resets int  // incremented at the start and at the end of each Reset
	stuck  bool // stopped at a record that could not be repaired, until the next Reset
	closed bool

	// applied is the number of the last record in the image. applying is raised before the image changes, so no
	// reader can have seen data of a later record.
	//
	// Invariant: applied <= applying; equal while nothing is under way.
	applied  atomic.Uint64
	applying atomic.Uint64

	// redoTo is the last record that the image may have held at startup, or 0 once the redo has applied that record
	// again.
	redoTo atomic.Uint64

	calls // times the writes to the image

	missed []record.Seq     // the numbers of the journal records that were unreadable at startup, so that the state machine has not seen them yet
	found  []*record.Record // those records of the current batch whose numbers are in missed

	ahead record.Seq // removeSnapshotsEarly has searched the records through this number

	// savingLarge is set if the last batch began with a large write whose old contents were saved. A failed batch leaves
	// it unchanged, because the retry must include all changes that may be half applied.
	savingLarge bool

	erasure  erasure
	prefetch prefetcher
	census   atomic.Pointer[Census] // nil unless one is open

	// Scratch buffers, which only Run's goroutine uses.
	recs    []*record.Record
	changes []image.Change
	taken   [][]byte        // the uncompressed payloads of the batch, from record.Alloc
	loans   []*journal.Loan // the journal payloads from which the current batch reflinks
}

// Options configures a volume's applier and checkpointer.
type Options struct {
	Image         *image.Image        // nil if this server has none
	Samples       *Sampler            // samples the blocks of Image
	Ring          *Ring               // the newest records; older ones are read from Log
	Log           func() *journal.Log // returns nil until the log exists
	SnapshotStore *snapshot.Store     // saves old contents for snapshots; may be nil
	Changes       *changes.Record     // notes which blocks change; may be nil
	Applied       record.Seq          // the number of the last record in the image
	Last          record.Seq          // the journal's end: the image may hold parts of the records up to it
	Missed        []record.Seq        // records unreadable at startup; later passed to Volume.Applied
	Clock         func() replica.Time
	// TookApply and TookSync receive the duration of each image write and fsync.
	TookApply, TookSync func(time.Duration)
}

// New returns a volume's applier and checkpointer. The caller must start both Run methods.
func New(v Volume, o Options) (*Applier, *Checkpointer) {
	a := &Applier{v: v, img: o.Image, sampler: o.Samples, ring: o.Ring, log: o.Log, snapshotStore: o.SnapshotStore, changeRecord: o.Changes, target: o.Applied, missed: o.Missed}
	a.calls.now = o.Clock
	a.calls.took = o.TookApply
	a.wake.L = &a.mu
	a.prefetch = prefetcher{a: a, next: o.Applied + 1, quit: make(chan struct{})}
	a.applied.Store(uint64(o.Applied))
	a.applying.Store(uint64(o.Applied))
	if o.Image != nil && o.Last > o.Applied {
		a.redoTo.Store(uint64(o.Last))
		o.Image.BeginRedo()
	}
	a.check = &Checkpointer{v: v, img: o.Image, sampler: o.Samples, app: a, wake: make(chan struct{}, 1), quit: make(chan struct{})}
	a.check.calls.now = o.Clock
	a.check.calls.took = o.TookSync
	return a, a.check
}

// Applied returns the number of the last record that was written to the image.
func (a *Applier) Applied() record.Seq { return record.Seq(a.applied.Load()) }

// Applying returns the highest record number whose data the image may hold. It includes the batch in progress.
func (a *Applier) Applying() record.Seq { return record.Seq(a.applying.Load()) }

// To allows all records through seq to be applied.
func (a *Applier) To(seq record.Seq) {
	a.mu.Lock()
	if seq > a.target {
		a.target = seq
		a.wake.Broadcast()
	}
	a.mu.Unlock()
}

// Reset restarts the applier after record seq, once the journal was dropped. It waits for the current batch and for all
// pauses to end.
func (a *Applier) Reset(seq record.Seq) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.target = a.Applied() // start no further batch
	a.resets++             // a caller of Pause that sees the count change does not pause again
	for a.busy || a.pauses > 0 {
		a.wake.Wait()
	}
	a.resets++
	if a.img != nil {
		a.img.ForgetTorn() // a change that ran out of space will not be retried
		a.img.AbandonRedo()
		a.img.Withhold(record.Extent{})
	}
	a.erasure = erasure{}
	a.prefetch.again(seq)
	a.redoTo.Store(0)
	a.target = seq
	a.stuck = false
	a.ahead = 0
	a.applied.Store(uint64(seq))
	a.applying.Store(uint64(seq))
	a.wake.Broadcast()
}

// Cut tells the applier that the journal was truncated after record last, so that it no longer expects the removed
// records. They were not committed, so the image has none of them.
func (a *Applier) Cut(last record.Seq) {
	a.prefetch.again(last)
	if to := a.redoTo.Load(); to > uint64(last) {
		// Lower the end of the redo (journal replay) to the next record, because last itself may be applied already.
		a.redoTo.CompareAndSwap(to, uint64(last)+1)
	}
}

// Close makes Run return after the batch in progress.
func (a *Applier) Close() {
	a.mu.Lock()
	a.closed = true
	a.wake.Broadcast()
	a.mu.Unlock()
}

// next waits until there are records to apply, and returns their first and last number. ok is false after Close.
func (a *Applier) next() (from, to record.Seq, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.busy {
		a.busy = false
		a.wake.Broadcast()
	}
	for !a.closed && (a.pauses > 0 || a.stuck || a.target <= a.Applied()) {
		a.wake.Wait()
	}
	if a.closed {
		return 0, 0, false
	}
	a.busy = true
	from = a.Applied() + 1
	to = a.target
	// End the batch where the redo ends, because no damaged block is repaired during a redo.
	if end := record.Seq(a.redoTo.Load()); end >= from {
		to = min(to, end)
	}
	return from, to, true
}

// Run applies records until Close or a disk failure.
func (a *Applier) Run() {
	defer a.prefetch.stop()
	account := a.ring.Budget.batches.Open(a)
	defer account.Close()
	for {
		from, to, ok := a.next()
		if !ok {
			return
		}
		resets := a.v.JournalResets()
		imageResets := a.ImageVersion().Resets
		release := a.reserve(account, from)
		last, bytes, failed := a.step(from, to)
		release()
		if failed != nil {
			damage, damaged := errors.AsType[*journal.CorruptError](failed.err)
			switch {
			case damaged && a.repair(resets, failed.err):
			case errors.Is(failed.err, image.ErrNoSpace):
				a.removeSnapshotsEarly(from, to)
				a.v.Full(failed.err)
				a.backOff()
			case damaged:
				a.stopAtDamage(imageResets, damage.Seq, failed.err)
			default:
				a.v.Fail(failed.what, failed.err)
				a.Close() // the following call of next clears busy, and ends Run
			}
			continue
		}
		if to := a.redoTo.Load(); to != 0 && uint64(last) >= to {
			a.redoTo.Store(0)
			a.img.EndRedo()
		}
		a.v.Applied(resets, last, a.found) // report first: the loop ignores a checkpoint above its applied number
		a.applied.Store(uint64(last))
		a.ring.noteApplied(last)
		a.v.Fits()
		a.check.Dirtied(bytes)
	}
}

// stopAtDamage reports a damaged record to the state machine, and stops applying until the state machine resets the journal.
func (a *Applier) stopAtDamage(resets int, seq record.Seq, damage error) {
	a.mu.Lock()
	if a.resets == resets { // otherwise the reset has already happened
		a.stuck = true
		a.v.Unreadable(seq, damage)
	}
	a.mu.Unlock()
}

// failure is an error together with what failed: "journal" or "image".
type failure struct {
	what string
	err  error
}

// repair fetches a damaged record from the peers and reports whether to retry. It clears busy meanwhile, so
// that a Reset does not wait for unresponsive peers. After a Reset the record no longer matters.
func (a *Applier) repair(resets uint64, err error) bool {
	a.mu.Lock()
	a.busy = false
	a.wake.Broadcast()
	a.mu.Unlock()
	return a.v.Mend(err) || a.v.JournalResets() != resets
}

// reserve waits until the server has the memory for the batch that begins with record seq, and returns the function that
// releases it. Small records from the ring need none.
func (a *Applier) reserve(account *memory.Account, seq record.Seq) (release func()) {
	h, inRing := a.ring.header(seq)
	if log := a.log(); !inRing && log != nil {
		h, _ = log.Header(seq) // step meets the same error, and reports it
	}
	n := int64(h.Stored)
	if h.Codec != record.CodecNone {
		n += h.Length
	}
	if inRing && n < largeWrite {
		return func() {}
	}
	n = min(max(n, a.batchBytes()), memory.Applying)
	_ = account.Take(context.Background(), n) // needs no context, because each batch ahead ends within reservationLife
	give := sync.OnceFunc(func() { account.Give(n) })
	expiry := time.AfterFunc(reservationLife, give)
	return func() {
		expiry.Stop()
		give()
	}
}

// step applies one batch, a prefix of the records from..to.
func (a *Applier) step(from, to record.Seq) (last record.Seq, bytes int64, failed *failure) {
	recs, own, err := a.read(from, to)
	if err != nil {
		return 0, 0, &failure{"journal", fmt.Errorf("read record %d to apply it: %w", from, err)}
	}
	defer a.releaseLoans()
	all := recs
	recs = recs[:fits(recs, a.batchBytes())]
	// A resize is applied in a batch of its own, because a batch that runs out of space is retried from its start. So
	// is a snapshot record, because the image must be exactly at its number.
	if i := slices.IndexFunc(recs, func(rec *record.Record) bool { return rec.Kind == record.KindResize || writers.CommandOf(rec) != nil }); i >= 0 {
		recs = recs[:max(1, i)]
	}
	recs = a.limitErasing(recs)
	last = recs[len(recs)-1].Seq
	a.note(recs)
	a.census.Load().beforeApplying(recs)
	a.prefetch.batch(recs)
	a.applying.Store(uint64(last))
	a.changes = a.changes[:0]
	a.found = nil
	for _, rec := range recs {
		if slices.Contains(a.missed, rec.Seq) {
			a.found = append(a.found, rec)
		}
		if !rec.Kind.ChangesImage() && rec.Kind != record.KindResize {
			if err := a.snapshot(rec); err != nil {
				return 0, 0, err
			}
			continue
		}
		if rec.Kind == record.KindResize {
			if err := a.v.Resize(rec.Length); err != nil {
				return 0, 0, &failure{"image", fmt.Errorf("record %d: %w", rec.Seq, err)}
			}
			continue
		}
		c := image.Change{Kind: a.kindOf(rec), Off: rec.Offset, Len: rec.Length}
		if rec.Kind == record.KindWrite {
			if c.Data, err = a.payload(rec); err != nil {
				return 0, 0, &failure{"journal", err}
			}
			c.From = a.borrow(rec)
		}
		a.changes = append(a.changes, c)
		bytes += checkpointCost(a.log(), rec, len(c.Data))
	}
	savingLarge := a.willSaveLarge(recs[0])
	if err := a.change(recs[0].Seq); err != nil {
		return 0, 0, err
	}
	a.savingLarge = savingLarge
	a.free(all, own)
	clear(all)
	a.recs = all
	return last, bytes, nil
}

// read returns records from the ring or, failing that, the journal. In the second case own is true.
func (a *Applier) read(from, to record.Seq) (recs []*record.Record, own bool, err error) {
	recs = a.ring.Get(a.recs[:0], from, to, RecordsMax, a.batchBytes())
	if len(recs) > 0 {
		return recs, false, nil
	}
	recs, err = ReadLog(a.log(), a.recs[:0], from, to, RecordsMax, a.batchBytes())
	return recs, true, err
}

// free frees or releases the records from read, except those in a.found, which go to the volume's loop.
func (a *Applier) free(recs []*record.Record, own bool) {
	for _, rec := range recs {
		switch {
		case slices.Contains(a.found, rec):
		case own:
			rec.Free()
		default:
			rec.Release()
		}
	}
}

// fits returns how many leading records, at least one, decompress to at most plainMax bytes together. A limit on their
// encoded size does not bound that.
func fits(recs []*record.Record, plainMax int64) int {
	n := int64(0)
	for i, rec := range recs {
		if rec.Kind == record.KindWrite {
			n += rec.Length
		}
		if i > 0 && n > plainMax {
			return i
		}
	}
	return len(recs)
}

// payload returns the uncompressed data of a write, which stays valid until the changes are flushed. The applier keeps no
// buffer for it, because a server may have a thousand appliers.
func (a *Applier) payload(rec *record.Record) (p []byte, err error) {
	if rec.Codec == record.CodecNone {
		return rec.Payload(nil)
	}
	p = rec.TakePlain()
	if p == nil {
		if p, err = rec.AppendPayload(record.Alloc(int(rec.Length))[:0]); err != nil {
			return nil, err
		}
	}
	a.taken = append(a.taken, p)
	return p, nil
}

func (a *Applier) flush() *failure {
	if len(a.changes) == 0 {
		return nil
	}
	a.begin()
	err := a.img.Apply(a.changes)
	a.end()
	a.sampler.Note(a.changes[len(a.changes)-1].Off)
	clear(a.changes)
	a.changes = a.changes[:0]
	for i, p := range a.taken {
		record.Free(p)
		a.taken[i] = nil
	}
	a.taken = a.taken[:0]
	if err != nil {
		return &failure{"image", err}
	}
	return nil
}

func (a *Applier) wakeAll() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.wake.Broadcast()
}

// Wait blocks until the applier has no more work. It returns false if ctx ends or the applier closes first.
func (a *Applier) Wait(ctx context.Context) bool {
	stop := context.AfterFunc(ctx, a.wakeAll)
	defer stop()
	a.mu.Lock()
	defer a.mu.Unlock()
	for (a.busy || !a.stuck && a.target > a.Applied()) && !a.closed && ctx.Err() == nil {
		a.wake.Wait()
	}
	return !a.closed && ctx.Err() == nil
}

// ImageVersion identifies a state of the image: the number of its last record, and the journal to which that number
// belongs.
type ImageVersion struct {
	Seq    record.Seq
	Resets int // changes whenever the journal is dropped
}

// ImageVersion returns the image's current version.
func (a *Applier) ImageVersion() ImageVersion {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.versionLocked()
}

func (a *Applier) versionLocked() ImageVersion { return ImageVersion{a.Applied(), a.resets} }

// Pause stops the applier until Resume and returns the image's version. The caller must not wait for the
// volume's loop in between.
func (a *Applier) Pause() ImageVersion {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.pauses++
	for a.busy {
		a.wake.Wait()
	}
	return a.versionLocked()
}

// Resume ends one Pause.
func (a *Applier) Resume() {
	a.mu.Lock()
	a.pauses--
	a.wake.Broadcast()
	a.mu.Unlock()
}

// ErrStopped means that the server is stopping or has stopped.
var ErrStopped = errors.New("server has stopped")

// Reach waits until all records through seq are applied to the image.
func (a *Applier) Reach(ctx context.Context, seq record.Seq) error {
	if a.Applied() < seq {
		a.v.Awaited(seq)
	}
	stop := context.AfterFunc(ctx, a.wakeAll)
	defer stop()
	a.mu.Lock()
	defer a.mu.Unlock()
	for a.Applied() < seq {
		if a.closed {
			return ErrStopped
		}
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("wait until number %d is applied: %w", seq, err)
		}
		a.wake.Wait()
	}
	return nil
}

// backOff waits before a retry, without blocking Pause or Reset.
func (a *Applier) backOff() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.busy = false
	a.wake.Broadcast()
	pause, cancel := context.WithTimeout(context.Background(), space.Every)
	defer cancel()
	stop := context.AfterFunc(pause, a.wakeAll)
	defer stop()
	for pause.Err() == nil && !a.closed {
		a.wake.Wait()
	}
}
