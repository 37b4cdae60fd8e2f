package apply

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the volume's loop, with every record written to the journal. Does: caches the newest records within a
// byte budget, or twice that for records not yet applied. Goes to: the applier and the senders, which then rarely read
// the journal, and client reads, which ask whether any unapplied record overlaps them.

// Budget is the memory that the rings of all volumes share.
type Budget struct {
	max   int64
	share atomic.Int64 // guaranteed bytes per volume
	used  atomic.Int64

	sumLoads chan struct{} // a semaphore with an entry for each read of checksums in flight; see prefetch.go
}

// ringShareMin is the minimum share of a volume, in bytes.
const ringShareMin = 256 << 10

// NewBudget returns a budget of bytesMax for the given number of volumes.
func NewBudget(bytesMax int64, volumes int) *Budget {
	b := &Budget{max: bytesMax, sumLoads: make(chan struct{}, sumLoadsMax)}
	b.Share(volumes)
	return b
}

// Share updates the number of volumes that share the budget.
func (b *Budget) Share(volumes int) {
	b.share.Store(max(ringShareMin, b.max/int64(max(1, volumes))))
}

// Used returns the bytes in use.
func (b *Budget) Used() int64 { return b.used.Load() }

// Ring holds the records first .. first+count-1 of one volume.
//
// Invariant: slots[(head+i) % len(slots)] is record first+i for every i < count;
// len(slots) is zero or a power of two, and equals len(reach).
type Ring struct {
	Budget *Budget

	mu    sync.RWMutex
	slots []*record.Record
	reach []record.Extent // the extent that each slot's record affects, so that a search touches little memory
	head  int
	count int
	first record.Seq
	bytes int64

	applied   record.Seq    // as passed to the last call of Add
	keepUntil atomic.Uint64 // applied records are evicted early only once the ring has this record number
	// evictedEarly is about how many records before first the ring would still hold, had it not evicted them early.
	evictedEarly int64
}

// lateReaderRecords is for how many new records the ring keeps applied records, after a reader has asked for one. Such
// a reader is the archiver, or the link to a copy that lags.
const lateReaderRecords = 1024

// Add appends consecutive records, and first empties the ring if they leave a gap. It evicts the oldest
// records to meet the budget, but those above applied only at twice the budget, and never the newest.
//
// A large record also evicts all applied records, unless a reader has lately asked for such a record. The next large
// record then gets a buffer that is still in the processor's cache.
func (r *Ring) Add(recs []*record.Record, applied record.Seq) {
	if len(recs) == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.applied = applied
	if r.count > 0 && recs[0].Seq != r.first+record.Seq(r.count) {
		r.clearLocked()
	}
	for _, rec := range recs {
		if r.count == 0 {
			r.first = rec.Seq
		}
		if r.count == len(r.slots) {
			r.growLocked()
		}
		i := r.slotLocked(r.count)
		r.slots[i] = rec
		r.reach[i] = reachOf(rec)
		r.count++
		r.accountLocked(cost(rec))
	}
	share := r.Budget.share.Load()
	for r.count > 1 && r.bytes > share && r.Budget.used.Load() > r.Budget.max {
		if r.first > applied && r.Budget.used.Load() <= 2*r.Budget.max {
			break
		}
		r.evictedEarly = 0
		r.evictLocked(applied)
	}
	hasLateReader := uint64(recs[0].Seq) < r.keepUntil.Load()
	if !hasLateReader && slices.ContainsFunc(recs, (*record.Record).Reusable) {
		for r.count > 1 && r.first <= applied {
			r.evictedEarly = min(r.evictedEarly+1, r.Budget.max/cost(r.slots[r.head]))
			r.evictLocked(applied)
		}
	}
}

// evictLocked drops the oldest record. If that record is applied, the journal and the state machine are done with its
// bytes, so its buffer is reused once the callers of Get have released it.
func (r *Ring) evictLocked(applied record.Seq) {
	rec := r.slots[r.head]
	r.dropFirstLocked()
	if rec.Seq <= applied {
		rec.Retire()
	}
}

// slotLocked returns the index of record first+i.
func (r *Ring) slotLocked(i int) int { return (r.head + i) & (len(r.slots) - 1) }

// cost returns the bytes charged for a record: its buffer plus overhead.
func cost(rec *record.Record) int64 { return int64(cap(rec.Raw)) + 256 }

func (r *Ring) accountLocked(n int64) {
	r.bytes += n
	r.Budget.used.Add(n)
}

func (r *Ring) growLocked() {
	grown := make([]*record.Record, max(64, 2*len(r.slots)))
	reach := make([]record.Extent, len(grown))
	for i := range r.count {
		old := r.slotLocked(i)
		grown[i] = r.slots[old]
		reach[i] = r.reach[old]
	}
	r.slots = grown
	r.reach = reach
	r.head = 0
}

func (r *Ring) dropFirstLocked() {
	r.accountLocked(-cost(r.slots[r.head]))
	r.slots[r.head] = nil
	r.head = r.slotLocked(1)
	r.count--
	r.first++
}

func (r *Ring) clearLocked() {
	for r.count > 0 {
		r.dropFirstLocked()
	}
	r.slots = nil
	r.reach = nil
	r.evictedEarly = 0
	r.head = 0
}

// Clear drops all cached records, for when the journal is reset or the volume closes.
func (r *Ring) Clear() {
	r.mu.Lock()
	r.clearLocked()
	r.mu.Unlock()
}

// Cut drops the cached records with numbers above last.
func (r *Ring) Cut(last record.Seq) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.count > 0 && r.first+record.Seq(r.count)-1 > last {
		r.count--
		i := r.slotLocked(r.count)
		r.accountLocked(-cost(r.slots[i]))
		r.slots[i] = nil
	}
}

// Get appends the records from..to to dst as far as they are held without a gap,
// at most recordsMax of them and bytesMax encoded bytes (but at least one). It
// appends nothing when from is not held. The caller should call Release on each record when it is done with it, so
// that the record's buffer can be reused.
func (r *Ring) Get(dst []*record.Record, from, to record.Seq, recordsMax int, bytesMax int64) []*record.Record {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if from <= r.applied {
		r.keepUntil.Store(uint64(r.first) + uint64(r.count) + lateReaderRecords)
	}
	if from < r.first || from >= r.first+record.Seq(r.count) {
		return dst
	}
	last := min(to, r.first+record.Seq(r.count)-1)
	var n int64
	for seq, added := from, 0; seq <= last && added < recordsMax; seq, added = seq+1, added+1 {
		rec := r.slots[r.slotLocked(int(seq-r.first))]
		n += int64(len(rec.Raw))
		if n > bytesMax && added > 0 {
			break
		}
		rec.Hold()
		dst = append(dst, rec)
	}
	return dst
}

// within returns the highest number n, up to to, such that the ring holds the records from..n and they together change
// at most bytesMax. No record counts for more than eachMax. It returns from-1 if not even the first qualifies.
func (r *Ring) within(from, to record.Seq, bytesMax, eachMax int64) record.Seq {
	r.mu.RLock()
	defer r.mu.RUnlock()
	seq := from
	for ; seq <= to && seq >= r.first && seq < r.first+record.Seq(r.count); seq++ {
		bytesMax -= min(r.reach[r.slotLocked(int(seq-r.first))].Len(), eachMax)
		if bytesMax < 0 {
			break
		}
	}
	return seq - 1
}

// IsRecent reports whether the ring holds record seq, or lacks it only because it was evicted early.
func (r *Ring) IsRecent(seq record.Seq) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return seq+record.Seq(r.evictedEarly) >= r.first && seq < r.first+record.Seq(r.count)
}

// Everything is an extent that covers any volume.
var Everything = record.Extent{Hi: math.MaxInt64}

// reachOf returns the bytes whose reads must wait for a record. A change of the volume's state, such as a resize
// or the start of a rollback, concerns all of them.
func reachOf(rec *record.Record) record.Extent {
	if !rec.Kind.ChangesImage() {
		return Everything
	}
	return record.Extent{Lo: rec.Offset, Hi: rec.Offset + rec.Length}
}

// searchMax bounds the records that Spares searches, and so the time for which it keeps Add waiting.
const searchMax = 4096

// Spares reports whether the records from..to are known to leave x unchanged. They must be committed. It
// returns false if the ring lacks one of them, or if there are more than searchMax.
func (r *Ring) Spares(x record.Extent, from, to record.Seq) bool {
	if from > to {
		return true
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	if from < r.first || to >= r.first+record.Seq(r.count) || to-from >= searchMax {
		return false
	}
	for seq := from; seq <= to; seq++ {
		if y := r.reach[r.slotLocked(int(seq-r.first))]; y.Lo < x.Hi && x.Lo < y.Hi {
			return false
		}
	}
	return true
}

// Read returns a non-empty prefix of the records from..to, from the ring or else from log, which may be nil.
// It passes on journal errors such as ErrTrimmed.
func (r *Ring) Read(log *journal.Log, dst []*record.Record, from, to record.Seq, recordsMax int, bytesMax int64) ([]*record.Record, error) {
	dst = r.Get(dst, from, to, recordsMax, bytesMax)
	if len(dst) > 0 {
		return dst, nil
	}
	return ReadLog(log, dst, from, to, recordsMax, bytesMax)
}

// ReadLog appends a non-empty prefix of the journal's records from..to to dst, which must be empty. The
// caller owns the records.
func ReadLog(log *journal.Log, dst []*record.Record, from, to record.Seq, recordsMax int, bytesMax int64) ([]*record.Record, error) {
	if log == nil {
		return dst, fmt.Errorf("record %d: %w", from, journal.ErrNotYet)
	}
	var n int64
	err := datadir.ReadRecords(log, from, to, func(rec *record.Record) error {
		n += int64(len(rec.Raw))
		if len(dst) > 0 && (n > bytesMax || len(dst) >= recordsMax) {
			rec.Free()
			return errEnough
		}
		dst = append(dst, rec)
		return nil
	})
	if err != nil && !errors.Is(err, errEnough) {
		return dst, err
	}
	if len(dst) == 0 {
		return dst, fmt.Errorf("record %d: %w", from, journal.ErrNotYet)
	}
	return dst, nil
}

// errEnough stops an iteration over records early.
var errEnough = errors.New("enough")
