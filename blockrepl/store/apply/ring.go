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

// Comes from: the volume's loop, with every record written to the journal. Does: caches the newest records, within the
// budget of the server (budget.go). Goes to: the applier and the senders, which then rarely read
// the journal, and client reads, which ask whether any unapplied record overlaps them.

// slotsLeast is the fewest slots of a ring that has any.
const slotsLeast = 64

// Ring holds the records first .. first+count-1 of one volume.
//
// Invariant: slots[(head+i) % len(slots)] is record first+i for every i < count;
// len(slots) is zero or a power of two, and equals len(reach).
type Ring struct {
	Budget *Budget
	listed atomic.Bool  // the budget knows the ring
	bytes  atomic.Int64 // the cost of all slots; changes only under mu

	mu    sync.RWMutex
	slots []slot
	reach []record.Extent // the extent that each slot's record affects, so that a search touches little memory
	head  int
	count int
	first record.Seq

	applied   record.Seq    // the last record that is known to be in the image
	keepUntil atomic.Uint64 // applied records are evicted early only once the ring has this record number
	// evictedEarly is about how many records before first the ring would still hold, had it not evicted them early.
	evictedEarly int64
}

// lateReaderRecords is for how many new records the ring keeps applied records, after a reader has asked for one. Such
// a reader is the archiver, or the link to a copy that lags.
const lateReaderRecords = 1024

// slot is a record in a ring.
type slot struct {
	rec  *record.Record
	cost int64 // the bytes that the budget is charged
}

// Add appends consecutive records, and first empties the ring if they leave a gap. It then has the budget evict old
// records, from this ring or from others. The newest of recs stays.
func (r *Ring) Add(recs []*record.Record, applied record.Seq) {
	if len(recs) == 0 {
		return
	}
	r.add(recs, applied)
	r.Budget.settle(r)
}

// add is Add without the budget. A large record evicts all applied records, unless a reader has lately asked for such a
// record. The next large record then gets a buffer that is still in the processor's cache.
func (r *Ring) add(recs []*record.Record, applied record.Seq) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.count > 0 && recs[0].Seq != r.first+record.Seq(r.count) {
		r.clearLocked()
	}
	if r.count == 0 {
		r.first = recs[0].Seq
		r.applied = applied // the numbers may have begun anew
	}
	r.noteAppliedLocked(applied)
	var bytes int64
	for _, rec := range recs {
		if r.count == len(r.slots) {
			r.resizeLocked(max(slotsLeast, 2*len(r.slots)))
		}
		i := r.slotLocked(r.count)
		r.slots[i] = slot{rec, cost(rec) + int64(rec.CachedBytes())}
		r.reach[i] = reachOf(rec)
		r.count++
		bytes += r.slots[i].cost
	}
	r.accountLocked(bytes)
	hasLateReader := uint64(recs[0].Seq) < r.keepUntil.Load()
	if !hasLateReader && slices.ContainsFunc(recs, (*record.Record).Reusable) {
		for r.count > 1 && r.first <= r.applied {
			r.evictedEarly = min(r.evictedEarly+1, r.Budget.max/r.slots[r.head].cost)
			r.evictLocked()
		}
	}
}

// noteApplied tells the ring that the image has the records through seq.
func (r *Ring) noteApplied(seq record.Seq) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.noteAppliedLocked(seq)
}

// noteAppliedLocked also stops charging for the uncompressed payloads of those records, which the applier has taken.
func (r *Ring) noteAppliedLocked(seq record.Seq) {
	var freed int64
	for next := max(r.applied+1, r.first); next <= seq && next < r.first+record.Seq(r.count); next++ {
		s := &r.slots[r.slotLocked(int(next-r.first))]
		freed += s.cost - cost(s.rec)
		s.cost = cost(s.rec)
	}
	r.accountLocked(-freed)
	r.applied = max(r.applied, seq)
}

// shed evicts the oldest records until the ring has at most share bytes, or all rings have at most total. It keeps the
// newest keep records, and with onlyApplied those that are not applied.
func (r *Ring) shed(share, total int64, keep int, onlyApplied bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.count > keep && r.bytes.Load() > share && r.Budget.Used() > total {
		if onlyApplied && r.first > r.applied {
			break
		}
		r.evictedEarly = 0
		r.evictLocked()
	}
	size := len(r.slots)
	for size > slotsLeast && r.count < size/4 { // or each volume would keep the slots of its busiest moment
		size /= 2
	}
	if size != len(r.slots) {
		r.resizeLocked(size)
	}
}

// evictLocked drops the oldest record. If that record is applied, the journal and the state machine are done with its
// bytes, so its buffer is reused once the callers of Get have released it.
func (r *Ring) evictLocked() {
	rec := r.slots[r.head].rec
	r.dropFirstLocked()
	if rec.Seq <= r.applied {
		rec.Retire()
	}
}

// slotLocked returns the index of record first+i.
func (r *Ring) slotLocked(i int) int { return (r.head + i) & (len(r.slots) - 1) }

// cost returns the bytes charged for a record: its buffer plus overhead.
func cost(rec *record.Record) int64 { return int64(cap(rec.Raw)) + 256 }

func (r *Ring) accountLocked(n int64) {
	r.bytes.Add(n)
	r.Budget.used.Add(n)
}

func (r *Ring) resizeLocked(size int) {
	slots := make([]slot, size)
	reach := make([]record.Extent, size)
	for i := range r.count {
		old := r.slotLocked(i)
		slots[i] = r.slots[old]
		reach[i] = r.reach[old]
	}
	r.slots = slots
	r.reach = reach
	r.head = 0
}

func (r *Ring) dropFirstLocked() {
	r.accountLocked(-r.slots[r.head].cost)
	r.slots[r.head] = slot{}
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
	r.Budget.forget(r)
}

// Cut drops the cached records with numbers above last.
func (r *Ring) Cut(last record.Seq) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.count > 0 && r.first+record.Seq(r.count)-1 > last {
		r.count--
		i := r.slotLocked(r.count)
		r.accountLocked(-r.slots[i].cost)
		r.slots[i] = slot{}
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
		rec := r.slots[r.slotLocked(int(seq-r.first))].rec
		n += int64(len(rec.Raw))
		if n > bytesMax && added > 0 {
			break
		}
		rec.Hold()
		dst = append(dst, rec)
	}
	return dst
}

// header returns the header of record seq, if the ring holds that record.
func (r *Ring) header(seq record.Seq) (_ record.Header, ok bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if seq < r.first || seq >= r.first+record.Seq(r.count) {
		return record.Header{}, false
	}
	return r.slots[r.slotLocked(int(seq-r.first))].rec.Header, true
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
		if n >= bytesMax {
			return errEnough // without reading the next record, which may be as large
		}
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
