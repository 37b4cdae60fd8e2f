package archive

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the manifest and the store's listings. Does: determines which records and bases exist. Goes to: the
// uploader, restore, overview and verify.
//
// The manifest is only a hint of where the records end: it is rarely written to a versioned store, and a slow server
// may have overwritten it with an older one. The log segments are authoritative, because a position in their names
// hashes all earlier history. Only the manifest, however, records where the volume abandoned records.

// Inventory lists a volume's objects in the store.
type Inventory struct {
	// Manifest has its timelines reconciled with Segments.
	Manifest *Manifest
	Segments []LogSegment // ascending
	Bases    []BaseName   // ascending
	// Lost is the reason why the manifest had to be rebuilt, or nil.
	Lost error

	Sizes   map[LogSegment]int64 // of the log segments that are larger than ChunkBytes; nil after Near's short listings
	cold    map[LogSegment]bool
	Present *StoredChunks // the chunks in the store; set while planning a restore
	Skipped error         // why planning skipped a base: the first damage that it found
}

// Inventory reads the manifest and lists the log segments and bases.
func (a *Archive) Inventory(ctx context.Context) (*Inventory, error) {
	manifest, unread, err := a.ManifestOrRebuilt(ctx)
	if err != nil {
		return nil, err
	}
	h := &Inventory{Manifest: manifest, Lost: unread}
	if err := a.listInventory(ctx, h); err != nil {
		return nil, err
	}
	if err := a.reconcile(ctx, manifest, h.Segments, DeadEnds{}); err != nil {
		return nil, err
	}
	if err := a.extendIntoGaps(ctx, manifest, h.Segments); err != nil {
		return nil, err
	}
	return h, a.addLoneBases(ctx, manifest, h.Bases)
}

// listInventory fills the log segments and bases of inv.
func (a *Archive) listInventory(ctx context.Context, inv *Inventory) (err error) {
	if a.near != nil {
		if listed, err := a.listNear(ctx, inv); listed || err != nil {
			return err
		}
	}
	inv.cold = map[LogSegment]bool{}
	inv.Sizes = map[LogSegment]int64{}
	inv.Segments, err = a.visitSegments(ctx, 0, math.MaxUint64, func(p LogSegment, o objstore.Object) {
		if o.Cold {
			inv.cold[p] = true
		}
		if o.Bytes > ChunkBytes {
			inv.Sizes[p] = o.Bytes
		}
	})
	if err != nil {
		return err
	}
	inv.Bases, err = a.Bases(ctx)
	return err
}

// extendIntoGaps extends the older timelines of h by log segments that a slow sender stored after another server had
// declared the gap.
func (a *Archive) extendIntoGaps(ctx context.Context, h *Manifest, segments []LogSegment) error {
	segments = h.Living(segments)
	chains := NewChains(segments)
	for i := range len(h.Timelines) - 1 {
		end := h.Timelines[i].To
		var late []LogSegment
		for _, p := range segments {
			if p.To.Seq > end.Seq && chains[p.To].since <= end.Seq {
				late = append(late, p)
			}
		}
		late, err := a.inHistory(ctx, h, tips(late, end.Seq, math.MaxUint64, nil), DeadEnds{})
		if err != nil {
			return err
		}
		for _, tip := range late {
			if ok, err := a.connects(ctx, chains, end.Pos, tip.To); err != nil {
				return err
			} else if ok {
				h.Timelines[i].To = TimedPos{tip.To, tip.Time}
				break
			}
		}
	}
	return nil
}

// addLoneBases adds a timeline to h for each base that lies beyond h's end and needs no records. No log segment leads
// to such a base after a gap or pruning, so a stale or rebuilt manifest would hide it.
func (a *Archive) addLoneBases(ctx context.Context, h *Manifest, bases []BaseName) error {
	for _, name := range bases {
		if name.From != name.At || h.Abandonments.Has(name.At) || len(h.Timelines) > 0 && name.At.Seq <= h.End().Seq {
			continue
		}
		b, err := a.Base(ctx, name)
		if IsDamage(err) {
			continue
		}
		if err != nil {
			return err
		}
		var last record.Record
		last.Epoch = b.Epoch
		last.Seq = name.At.Seq
		if h.InHistory(&last) || h.newer(&last) {
			h.Begin(TimedPos{name.At, name.Time})
		}
	}
	return nil
}

// DeadEnds caches the ends of log segments that are not in the volume's history, so that they are read only once.
type DeadEnds map[record.Pos]bool

// reconcile updates the timelines of h from the log segments: it merges connected timelines and adds the records after
// the newest one. segments must ascend, and may omit those that end at or before the newest timeline's end.
func (a *Archive) reconcile(ctx context.Context, h *Manifest, segments []LogSegment, skip DeadEnds) error {
	chains := NewChains(segments)
	timelines := h.Timelines[:0:0]
	for _, next := range h.Timelines {
		if n := len(timelines); n > 0 {
			joined, err := a.connects(ctx, chains, timelines[n-1].To.Pos, next.To.Pos)
			if err != nil {
				return err
			}
			if joined {
				timelines[n-1].To = next.To
				continue
			}
		}
		timelines = append(timelines, next)
	}
	h.Timelines = timelines
	return a.ExtendTimelines(ctx, h, segments, chains, skip)
}

// ExtendTimelines adds to h the log segments stored after its newest timeline.
func (a *Archive) ExtendTimelines(ctx context.Context, h *Manifest, segments []LogSegment, chains Chains, skip DeadEnds) error {
	segments = h.Living(segments)
	var end TimedPos
	if len(h.Timelines) > 0 {
		end = h.End()
	}
	// sure is false if an epoch began after end, because the next segments may then come from the new master or from
	// the history that it replaced.
	sure := len(h.Timelines) > 0 && len(h.Epochs) > 0 && h.Epochs[len(h.Epochs)-1].First <= end.Seq
	var more []Timeline // the newest first
	for below := record.Seq(math.MaxUint64); ; {
		tips := tips(segments, end.Seq, below, skip)
		if len(tips) == 0 {
			break
		}
		chain := chains.To(tips[0].To, end.Seq)
		if len(tips) > 1 || !sure || chain[0].From.Seq > end.Seq {
			var err error
			if tips, err = a.inHistory(ctx, h, tips, skip); err != nil {
				return err
			}
			if len(tips) == 0 {
				break
			}
			chain = chains.To(tips[0].To, end.Seq)
		}
		tip := tips[0] // the other tips end earlier on the same history, or are abandoned
		to := TimedPos{tip.To, tip.Time}
		if len(h.Timelines) == 0 || chain[0].From.Seq > end.Seq { // a gap precedes this chain, so it starts a new timeline
			more = append(more, Timeline{TimedPos{chain[0].From, chain[0].Time}, to, len(h.Timelines) > 0})
			below = chain[0].From.Seq
			continue
		}
		joined, err := a.connects(ctx, chains, end.Pos, tip.To)
		if err != nil {
			return err
		}
		if joined {
			h.Timelines[len(h.Timelines)-1].To = to
			break
		}
		skip[tip.To] = true
	}
	slices.Reverse(more)
	h.Timelines = append(h.Timelines, more...)
	return nil
}

// tipsMax bounds the tips (log segments that no other continues) that are examined. Concurrent senders leave more than
// one.
const tipsMax = 16

// tips returns the log segments that end in (above, upto] and have no successor in that range, highest first.
func tips(segments []LogSegment, above, upto record.Seq, skip DeadEnds) (list []LogSegment) {
	followed := map[record.Pos]bool{}
	for _, p := range slices.Backward(segments) {
		if p.To.Seq > upto {
			continue
		}
		if p.To.Seq <= above || len(list) == tipsMax {
			break
		}
		if !followed[p.To] && !skip[p.To] && !slices.ContainsFunc(list, func(t LogSegment) bool { return t.To == p.To }) {
			list = append(list, p)
		}
		followed[p.From] = true
	}
	return list
}

// inHistory returns the log segments whose last record is in the volume's history, newest mastership first.
func (a *Archive) inHistory(ctx context.Context, h *Manifest, list []LogSegment, skip DeadEnds) (past []LogSegment, err error) {
	epochs := map[record.Pos]record.Epoch{}
	for _, p := range list {
		recs, err := a.Records(ctx, p)
		if IsDamage(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		last := recs[len(recs)-1]
		if !h.InHistory(last) && !h.newer(last) {
			skip[p.To] = true
			continue
		}
		epochs[p.To] = last.Epoch
		past = append(past, p)
	}
	slices.SortStableFunc(past, func(a, b LogSegment) int {
		return cmp.Or(epochs[b.To].Compare(epochs[a.To]), cmp.Compare(b.To.Seq, a.To.Seq))
	})
	return past, nil
}

// newer reports whether r belongs to an epoch later than any in h.
func (h *Manifest) newer(r *record.Record) bool {
	if len(h.Epochs) == 0 {
		return true
	}
	last := h.Epochs[len(h.Epochs)-1]
	return last.Epoch.Less(r.Epoch) && r.Seq > last.First
}

// connects reports whether the store has all records in (from, to].
func (a *Archive) connects(ctx context.Context, chains Chains, from, to record.Pos) (bool, error) {
	if from == to {
		return true, nil
	}
	chain := chains.To(to, from.Seq)
	if len(chain) == 0 || chain[0].From.Seq > from.Seq {
		return false, nil
	}
	ok, err := a.Passes(ctx, chain, from)
	if IsDamage(err) {
		return false, nil
	}
	return ok, err
}

// IsDamage reports whether err concerns a single object rather than the store, so that another way through the
// archive may avoid it.
func IsDamage(err error) bool {
	return errors.Is(err, objstore.ErrCorrupt) || errors.Is(err, objstore.ErrMissing) || errors.Is(err, ErrKey) || errors.Is(err, record.ErrCorrupt)
}

// IsUnreadable reports whether err concerns one object, so that the other volumes can still be read.
func IsUnreadable(err error) bool { return IsDamage(err) || IsWithheld(err) }

// IsWithheld reports whether err concerns an object that is intact, but has a newer format or is in cold storage.
func IsWithheld(err error) bool {
	return errors.Is(err, ErrVersion) || errors.Is(err, objstore.ErrCold)
}

// OnChain reports whether a base belongs to a timeline, that is, only records of the chain produced its content.
func (a *Archive) OnChain(ctx context.Context, chain []LogSegment, timeline Timeline, b BaseName) (bool, error) {
	if b.At.Seq > timeline.To.Seq {
		return false, nil
	}
	if b.From == timeline.To.Pos { // the base needs no records, and all records may have been pruned
		return b.From == b.At, nil
	}
	for _, at := range []record.Pos{b.From, b.At} {
		if ok, err := a.Passes(ctx, chain, at); !ok || err != nil {
			return false, err
		}
	}
	return true, nil
}
