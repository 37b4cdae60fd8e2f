package snapshot

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the applier, with pending changes and snapshots; the volume, when its image is discarded. Does:
// maintains the list of snapshots and the log of old contents. Goes to: the journal and the views.

// MetaKey is the meta key that marks a journal log as one of a snapshot store. In the log of old contents, its value is
// the list of snapshots.
const MetaKey = "past"

// keyMarked is a meta key of the log of old contents. It shows that Options.Reached has been called for this log, and
// not only for an earlier one. Release 0.3.0 may have deleted the log and begun another without updating the position that
// the caller has saved.
const keyMarked = "marked"

// Options configures a Store.
type Options struct {
	Image *image.Image
	Self  record.ServerID
	Log   func() (*journal.Log, error) // opens or creates the log of old contents
	// Fetched opens or creates the log for the contents of snapshots that come from other servers.
	Fetched func() (*journal.Log, error)
	// Reached, if not nil, is called with the durable end of the log of old contents. It must not block.
	Reached func(record.Pos)
	// Records returns the volume's own log, or nil until it exists.
	Records func() *journal.Log
	// Trim asks the volume to trim its own log again, as far as Store.Trim allows. It must not block.
	Trim func()
	Wall func() time.Time
	// Space frees space on the journal's disk. Until Close, it may ask the Store to drop history or automatic snapshots.
	Space *reclaim.Reclaimer
	// FileSystem identifies the file system that holds the journal; see image.SpaceNeed.
	FileSystem uint64
	// Mixed returns the sequence number through which the image is inconsistent, as during a resync, or 0.
	Mixed func() record.Seq
	// Scratch creates a temporary file for views on the journal's disk. If it is nil, views use none.
	Scratch func() (Scratch, error)
	// Pacer paces compactions and the building of layouts. It may be nil.
	Pacer  *pacer.Server
	Logger *slog.Logger
	// Gone is called with the reason when a snapshot is dropped without a command. It must not block.
	Gone func(b *Snapshot, why string)
	// Removed, if not nil, is called when a record has removed a snapshot. It must not block.
	Removed func(b *Snapshot)
}

// Store holds one volume's snapshots and old contents on one server. Only the applier may call Keep and Take;
// the other methods are safe from any goroutine.
type Store struct {
	o     Options
	idle  atomic.Bool                       // set while there are no snapshots, and no writes await durability
	log   atomic.Pointer[journal.Log]       // the log of old contents, or nil; set under changeLock
	space atomic.Pointer[reclaim.Reclaimer] // Options.Space, until MoveTo
	pins  pins
	// shelved is set while the logs must stay as they are; see shelve.go.
	shelved atomic.Bool
	// fetched is the log of the layers, which hold fetched or compacted snapshots. It is set under changeLock, before
	// the first layer is begun.
	fetched atomic.Pointer[journal.Log]
	// unsynced is set from the completion of an incoming snapshot until Sync has stored the list of snapshots. It is
	// set under changeLock.
	unsynced atomic.Bool
	// mayCompact is set when Compact may have work, because snapshots have changed. compacting is set while Compact copies
	// old contents.
	mayCompact, compacting atomic.Bool
	pinned                 atomic.Bool // an open view still reads old contents that a compaction has replaced, so no new compaction starts
	// fetchedBefore is the size of the log of layers when the last compaction began. thinnedBytes is the size of the
	// enclosed snapshots that were dropped, until Compact has freed it or found it needed.
	fetchedBefore, thinnedBytes atomic.Int64
	// putOff is the estimate of a compaction that waits for space or for a better gain, or nil.
	putOff      atomic.Pointer[waste]
	pausesUntil atomic.Pointer[time.Time] // when the pause after the last compaction ends; see waste.worthwhile

	// changeLock is the lock for changing the snapshots or the log, and guards the fields below. It is held across
	// disk I/O. It is a channel because synctest time does not advance while a goroutine waits for a mutex.
	changeLock chan struct{}
	pending    []*journal.Pending
	owed       bool // the list of snapshots must be stored again, because the disk was full
	// unstored is set when the list of snapshots has a change that need not be stored before the next Tidy.
	unstored bool
	stored   []Snapshot    // the list of snapshots at the last call of store
	warned   bool          // the early loss of an automatic snapshot was reported
	spent    time.Duration // the time deducted from retentions since the list was last stored
	batch    []*record.Record
	bytes    int64 // the size of the records in batch
	habit    record.Habit
	loan     loan
	// These fields hold the limits of the constants with the same names, so that tests can lower them.
	listMax     int
	spillPieces int
	layLeast    int64
	laySlow     time.Duration
	layStep     int

	// since holds the blocks that were saved since the newest snapshot. Its writers hold both changeLock and sinceMu.
	since   blocks
	sinceMu sync.Mutex // guards since; never held during I/O

	// mu guards the fields below, and is never held during I/O. The writers of snapshots, tail and usage also hold
	// changeLock.
	mu        sync.Mutex
	snapshots snapshots
	tail      []content // the old contents that no list record indexes yet
	tailBytes int64     // the estimated size of the records of tail
	usage     usage
	views     map[*View]struct{}
	edits     uint64       // counts the possible changes of the list of snapshots, for Inventory.Edits; changed without changeLock
	damage    []record.Seq // records that readers found damaged; changed without changeLock
	// closed is set by Close, and keeps views from starting to build new layouts.
	closed bool
	// spared and trimmedTo are sequence numbers in the volume's own log. Only this store still needs the records
	// through spared. The records through trimmedTo may have been trimmed.
	spared, trimmedTo record.Seq
	// exact is the sequence number of the automatic snapshot above which the volume's records are retained for history,
	// or 0.
	exact record.Seq
	auto  struct { // the newest automatic snapshot seen
		seq record.Seq
		at  time.Time
	}

	checkedClean atomic.Bool // no damage was met since Check last began with the first record

	layouts sync.WaitGroup // counts the goroutines that build layouts or spill maps to files
	laying  chan struct{}  // a lock: one layout is built at a time
}

// spentMax bounds the time that Tidy deducts from the snapshots' retention before it stores the list. A crash can
// therefore delay an expiry by at most this much.
const spentMax = 10 * time.Minute

// New returns a Store without snapshots.
func New(o Options) *Store {
	p := newStore(o)
	p.space.Store(o.Space)
	o.Space.Add(p)
	return p
}

func newStore(o Options) *Store {
	p := &Store{o: o, changeLock: make(chan struct{}, 1), laying: make(chan struct{}, 1), views: map[*View]struct{}{}, listMax: listMax, spillPieces: spillPieces, layLeast: layLeast, laySlow: laySlow, layStep: layStep}
	p.idle.Store(true)
	return p
}

// Load restores the last run's state from log, and must be called before any record is applied. A non-empty broken
// explains that the image changed without saving old contents, possibly for all records through last; Load then drops
// the snapshots. It also drops them if log ends below reached, the last end that was passed to Options.Reached. The
// image may be ahead of such a log, and the redo after a crash would save new contents as old ones.
func (p *Store) Load(log *journal.Log, last, reached record.Seq, broken string) error {
	value, ok, err := log.Meta(MetaKey)
	if err != nil || !ok && reached == 0 {
		return err
	}
	_, marked, err := log.Meta(keyMarked)
	if err != nil {
		return err
	}
	if !ok || marked && log.Last().Seq < reached {
		broken = cmp.Or(broken, "the journal has lost old contents of snapshots that it had stored")
	}
	p.changeLock <- struct{}{}
	defer p.unlockChanges()
	p.log.Store(log)
	if ok {
		err = p.snapshots.decode(value)
		p.stored = slices.Clone(p.snapshots.List)
	}
	if err == nil && len(p.snapshots.List) > 0 && broken == "" {
		err = p.loadTail()
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok && errno != syscall.ENOENT {
		return err // keep the snapshots, because the next read may succeed
	}
	if err != nil {
		broken = err.Error()
	}
	if err := p.loadFetched(); err != nil {
		return err
	}
	if broken != "" {
		return p.drop(broken, snapshots{Passed: last, History: p.snapshots.History, Missing: p.snapshots.Missing, Ended: p.snapshots.Ended, ListUnknown: p.snapshots.ListUnknown})
	}
	if a := p.snapshots.Incoming; a != nil && a.Local {
		p.change(func() { p.snapshots.Incoming = nil }) // drop the interrupted compaction; the next one starts over
		p.report(p.store(nil))
	}
	p.change(p.loadHistory)
	p.markDamageOfStart()
	p.freeFetched()
	p.mayCompact.Store(true)
	return nil
}

// unlockChanges updates p.idle and releases changeLock.
func (p *Store) unlockChanges() {
	p.idle.Store(len(p.snapshots.List)+len(p.snapshots.Missing) == 0 && len(p.pending) == 0 && !p.owed)
	<-p.changeLock
}

// Snapshots returns the snapshots available on this server, oldest first.
func (p *Store) Snapshots() []Snapshot {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(append([]Snapshot(nil), p.snapshots.List...), isPartial)
}

// Bytes returns the size of the old contents in the journal.
func (p *Store) Bytes() (n int64) {
	for _, log := range []*journal.Log{p.log.Load(), p.fetched.Load()} {
		if log != nil {
			n += log.Bytes()
		}
	}
	return n
}

// Take creates a snapshot at b.Seq, which must be the last applied record, and returns once it is durable. It
// sets Size and After itself.
func (p *Store) Take(b Snapshot) error {
	p.changeLock <- struct{}{}
	defer p.unlockChanges()
	p.change(func() { p.noteAutomatic(&b) })
	if err := p.makeLog(); err != nil {
		return err
	}
	b.Size, b.After = p.o.Image.Size(), p.log.Load().Last().Seq
	if b.Seq <= p.o.Mixed() {
		return p.takeMixed(b)
	}
	var gone []Snapshot
	taken := false
	p.change(func() {
		p.snapshots.setRetention(&b)
		gone, taken = p.snapshots.take(b)
		if taken && p.exact == 0 && b.Automatic() {
			p.exact = b.Seq
		}
	})
	// Clear the set of saved blocks even if the record is a replay, because the set may then wrongly show blocks as
	// saved.
	p.setSince(blocks{})
	if taken {
		if b.Automatic() && b.Back == 0 && p.FreeSpace() < 0 {
			p.change(func() { p.snapshots.remove(b.Name, b.Seq+1) })
			p.reportGone([]Snapshot{b}, noSpace)
		}
		p.reportGone(gone, tooMany)
		if err := p.storeAndTrim(); err != nil {
			return err
		}
	}
	return p.awaitDurable()
}

// makeLog opens the log of old contents unless it is open.
func (p *Store) makeLog() error {
	if p.log.Load() != nil {
		return nil
	}
	log, err := p.o.Log()
	if err != nil {
		return fmt.Errorf("open the log of old contents of snapshots: %w", err)
	}
	p.log.Store(log)
	return nil
}

// Back returns the snapshot at which a running rollback started, or false if there is none.
func (p *Store) Back() (Snapshot, bool) {
	if p.idle.Load() {
		return Snapshot{}, false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.snapshots.back()
}

// Arrived marks the rollback that started at the named snapshot as finished. seq is the number of the journal record
// that ends the rollback.
func (p *Store) Arrived(name string, seq record.Seq) error {
	return p.update(func() bool { return p.snapshots.endRollback(name, seq) })
}

func (p *Store) update(do func() (changed bool)) error {
	p.change(func() { p.edits++ })
	if p.idle.Load() {
		return nil
	}
	p.changeLock <- struct{}{}
	defer p.unlockChanges()
	return p.edit(do)
}

// edit runs do under mu. If do reports that it has changed the list of snapshots, edit returns once the list is
// durable. The caller holds changeLock.
func (p *Store) edit(do func() (changed bool)) error {
	changed := false
	p.change(func() { changed = do() })
	if changed {
		if err := p.storeAndTrim(); err != nil {
			return err
		}
	}
	return p.awaitDurable()
}

// Drop removes all snapshots. It is called before the volume's journal is reset and the image is changed other than by
// records, as in a resync. It does not wait for the disk, because later journal writes become durable only after its
// own write.
func (p *Store) Drop(why string) {
	p.change(func() {
		p.spared = 0
		p.trimmedTo = 0
		p.edits++
	})
	if p.log.Load() == nil {
		return
	}
	p.changeLock <- struct{}{}
	defer p.unlockChanges()
	p.tellGone(p.snapshots.List, why)
	// Do not note the snapshots as missing, because the records that this server skips may remove them.
	p.change(func() { p.snapshots.List = nil })
	p.report(p.drop(why, snapshots{}))
}

// drop replaces the store's persistent state with now, and reports the previous snapshots as gone for the reason why.
func (p *Store) drop(why string, now snapshots) error {
	gone := p.snapshots.List
	now.Lists = p.snapshots.Lists
	p.change(func() { p.snapshots = now })
	p.reportGone(gone, why)
	return p.storeAndTrim()
}

// Idle reports whether the store has no snapshots and no pending writes, so that Tidy has nothing to do.
func (p *Store) Idle() bool { return p.idle.Load() }

// Tidy deducts the time passed from the snapshots' retention, drops those that have expired, and measures the space of
// the others. It is called periodically and may block on the disk.
func (p *Store) Tidy(passed time.Duration) {
	p.changeLock <- struct{}{}
	defer p.unlockChanges()
	var over []Snapshot
	p.change(func() { over = p.snapshots.deductRetention(passed) })
	p.reportGone(over, timeOver)
	p.markDamaged()
	p.spent += passed
	if len(over) > 0 || p.spent >= spentMax || p.unstored {
		p.report(p.store(nil))
	}
	if len(over) > 0 || p.pinned.Load() {
		p.trimUnneeded()
	}
	p.report(p.awaitDurable())
	p.measure()
}

func (p *Store) report(err error) {
	if err != nil && !errors.Is(err, journal.ErrClosed) {
		p.o.Logger.Warn("the list of snapshots is not stored yet, because writing it to the journal failed", "err", err)
	}
}

// Close ends all views and waits for pending writes. The applier must have stopped.
func (p *Store) Close() {
	p.space.Load().Remove(p)
	p.changeLock <- struct{}{}
	defer p.unlockChanges()
	p.owed = p.owed || p.unstored
	if err := p.awaitDurable(); err != nil {
		p.o.Logger.Debug("past not closed gracefully", "err", err)
	}
	p.change(func() { p.closed = true })
	for _, v := range p.openViews() {
		v.end("the server stops")
	}
	p.layouts.Wait()
}

// change runs f under mu.
func (p *Store) change(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

// Reasons for dropping a snapshot without a command.
const (
	noSpace  = "the disk has too little free space for old contents of snapshots"
	timeOver = "its time is over"
	tooMany  = "a volume has at most 1024 snapshots"
)

// storeAndTrim writes the list of snapshots to the journal, and then trims the old contents that no snapshot needs.
// If the list cannot be written, the contents stay.
func (p *Store) storeAndTrim() error {
	if err := p.store(nil); err != nil {
		return err
	}
	p.trimUnneeded()
	return nil
}

// trimUnneeded trims the contents that no snapshot needs, and ends the views of dropped snapshots.
func (p *Store) trimUnneeded() {
	if p.Shelved() {
		return
	}
	there := map[record.Seq]bool{}
	for _, b := range p.snapshots.List {
		there[b.Seq] = true
	}
	log := p.log.Load()
	upto := p.snapshots.needs(log.Last().Seq)
	pinned := false
	for _, v := range p.openViews() {
		if !there[v.below.Seq] {
			v.end("snapshot " + v.below.Name + " is gone")
		} else if !v.Gone() && !slices.ContainsFunc(p.snapshots.List, v.below.storedAs) {
			upto = min(upto, v.below.After)
			pinned = true
		}
	}
	p.change(p.advanceExact)
	p.release()
	defer func() { // after the trims, so that Use never counts both copies
		p.pinned.Store(pinned)
		p.mayCompact.Store(true)
	}()
	if !pinned {
		p.freeFetched()
	}
	before := log.Bytes()
	if err := log.Trim(upto); err != nil {
		p.o.Logger.Warn("unused old contents of snapshots are not freed yet, and keep taking disk space", "err", err)
		return
	}
	p.space.Load().Freed(before - log.Bytes())
	p.change(func() {
		for len(p.tail) > 0 && p.tail[0].Seq <= upto {
			p.tailBytes -= p.tail[0].weight()
			p.tail = p.tail[1:]
		}
		if p.snapshots.Lists <= upto {
			p.snapshots.Lists = 0
		}
	})
}

func (p *Store) openViews() []*View {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Collect(maps.Keys(p.views))
}

// store writes recs to the log of old contents or, if recs is nil, the list of snapshots. Call awaitDurable to wait until
// the write is durable.
func (p *Store) store(recs []*record.Record) error {
	if p.Shelved() && recs == nil {
		return nil
	}
	// The write is urgent, because the changes that wait for it are committed, and reads wait for those changes.
	b := journal.Batch{Records: recs, Pack: true, Urgent: true, ReflinkFrom: p.loan.file}
	if recs == nil {
		p.change(func() {
			p.snapshots.prune()
			p.snapshots.noteRemovals(p.stored)
		})
		p.stored = append(p.stored[:0], p.snapshots.List...)
		b.Meta = []journal.MetaOp{{Key: MetaKey, Value: p.snapshots.encode()}, {Key: keyMarked, Value: []byte{1}}}
		p.owed = true
	}
	w, err := p.log.Load().Write(b)
	if err != nil {
		return fmt.Errorf("keep old contents: %w", err)
	}
	if recs == nil {
		p.owed = false
		p.unstored = false
		p.spent = 0
	}
	p.pending = append(p.pending, w)
	return nil
}

// awaitDurable waits until all of the store's writes to the journal are durable. It first stores the list of snapshots if
// that is still owed.
func (p *Store) awaitDurable() error {
	if p.owed {
		if err := p.store(nil); errors.Is(err, journal.ErrNoSpace) {
			return fmt.Errorf("%w: %w", image.ErrNoSpace, err) // the applier must wait for space before it changes the image
		} else if err != nil {
			return err
		}
	}
	wrote := len(p.pending) > 0
	for len(p.pending) > 0 {
		w := p.pending[0]
		p.pending = p.pending[1:]
		if err := w.Wait(); err != nil {
			return fmt.Errorf("keep old contents: %w", err)
		}
	}
	p.pending = nil
	if log := p.log.Load(); wrote && log != nil && p.o.Reached != nil {
		p.o.Reached(log.Last())
	}
	return nil
}
