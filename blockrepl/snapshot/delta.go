package snapshot

import (
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a server that fetches a snapshot from this one. Does: finds the blocks that were written between
// that snapshot and a later state, and reads them. Goes to: incoming.go on that server.

// ErrUnlisted means that this server does not know which blocks were written since a snapshot.
var ErrUnlisted = errors.New("the changes since the snapshot are not recorded here, so this server cannot list the blocks that differ from the snapshot")

// Delta reads a snapshot's content in only those blocks that were overwritten between the snapshot and a later state. A
// server that has the later state needs no other blocks.
type Delta struct {
	v *View
	// Until is the sequence number of the later snapshot at which the delta ends, or 0 if it ends at the current image.
	Until record.Seq
	// Bytes is an upper estimate of the space that the delta takes when it is stored.
	Bytes int64
	// stored is the size of the records that the delta reads from. likely is the delta's own size if it compresses as
	// well as those records do.
	stored, likely int64
	compared       bool // the delta uses a layer that was found by comparing two states, and so may omit blocks that changed and changed back
}

// DeltaEnd returns the sequence number of the first snapshot at or above through, or 0 if there is none. A Delta
// through that record ends at this snapshot.
func (p *Store) DeltaEnd(through record.Seq) record.Seq {
	if b := p.deltaEnd(through); b != nil {
		return b.Seq
	}
	return 0
}

func (p *Store) deltaEnd(through record.Seq) *Snapshot {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.IndexFunc(p.snapshots.List, func(b Snapshot) bool { return b.Seq >= through && !b.Partial }); i >= 0 {
		return new(p.snapshots.List[i])
	}
	return nil
}

// Delta opens the content of snapshot b in the blocks that were overwritten between b and record through, which must
// have been applied. It also includes the blocks that were overwritten later, up to the next snapshot. Its cost depends
// only on these blocks, however many snapshots come after.
func (p *Store) Delta(b Snapshot, through record.Seq) (*Delta, error) {
	d, err := p.localDelta(b, through)
	if err == nil && d.compared {
		d.Close()
		return nil, ErrUnlisted
	}
	return d, err
}

// localDelta is like Delta, but also accepts layers whose blocks were found by comparing contents (layer.Compared).
// Such a delta is valid only against this server's own snapshots.
func (p *Store) localDelta(b Snapshot, through record.Seq) (*Delta, error) {
	until := p.deltaEnd(max(through, b.Seq+1))
	v, err := p.lookAlone(p.current(b), until)
	if err != nil {
		return nil, err
	}
	d := &Delta{v: v, stored: v.storedBytes()}
	if until != nil {
		d.Until = until.Seq
	}
	d.compared = slices.ContainsFunc(v.layers, func(l layer) bool { return l.Compared })
	for e, err := range ascending(&v.where, 0) {
		if err != nil {
			v.Close()
			return nil, v.goneOr(err)
		}
		d.Bytes += e.plainBytes()
	}
	share := float64(d.Bytes) / float64(max(v.plainBytes.Load(), d.Bytes, 1))
	d.Bytes = min(d.Bytes, d.stored)
	d.likely = min(d.Bytes, int64(share*float64(d.stored)))
	return d, nil
}

// plainBytes returns the space that a piece takes in a log without compression.
func (e piece) plainBytes() int64 {
	if e.Len() > pieceBytes { // Only a hole is longer than pieceBytes, and it has no data.
		return record.HeaderSize + contentBytes
	}
	return record.HeaderSize + contentBytes + e.Len()
}

// Close releases the delta.
func (d *Delta) Close() { d.v.Close() }

// Read returns about limit bytes of the delta, ascending from offset off, as records without sequence numbers. next is
// the offset to continue from, or the snapshot's size at the end.
func (d *Delta) Read(off, limit int64) (recs []*record.Record, next int64, err error) {
	v := d.v
	var runs []record.Extent // the extents to return; only a hole is longer than pieceBytes
	next = v.Size
	for e, err := range ascending(&v.where, off) {
		if err != nil {
			return nil, 0, v.goneOr(err)
		}
		if limit <= 0 || e.Lo >= v.Size {
			next = min(e.Lo, v.Size)
			break
		}
		x := record.Extent{Lo: e.Lo, Hi: min(e.Hi, v.Size)}
		last := len(runs) - 1
		limit -= min(x.Len(), pieceBytes)
		if last >= 0 && runs[last].Hi == x.Lo && x.Hi-runs[last].Lo <= pieceBytes {
			runs[last].Hi = x.Hi
		} else {
			runs = append(runs, x)
		}
	}
	for _, x := range runs {
		if x.Len() > pieceBytes {
			recs = append(recs, record.NewZero(x.Lo, x.Len()))
		} else if recs, err = v.Records(recs, x); err != nil {
			return nil, 0, err
		}
	}
	return recs, next, v.checkGone()
}

// IsUnreadable reports whether err means that some blocks of a view are damaged, in the old contents or in the image.
func IsUnreadable(err error) bool {
	_, inImage := errors.AsType[*image.DamageError](err)
	return inImage || isDamage(err)
}

// Records appends the view's content in x to recs, in the form that Put takes. A trim stands for an unreadable block.
func (v *View) Records(recs []*record.Record, x record.Extent) ([]*record.Record, error) {
	return v.records(recs, x, pieceBytes, nil)
}

// records is Records with a record for each step bytes. It does not read the image's blocks in rotten again, because
// each such read waits for a repair.
func (v *View) records(recs []*record.Record, x record.Extent, step int64, rotten []record.Extent) (_ []*record.Record, err error) {
	for ; x.Lo < x.Hi; x.Lo += step {
		n := min(step, x.Len())
		b := make([]byte, n)
		err = ErrLost
		if !slices.ContainsFunc(rotten, func(r record.Extent) bool { return r.Lo <= x.Lo && x.Lo < r.Hi }) {
			err = v.ReadAt(b, x.Lo)
		}
		switch {
		case err == nil:
			recs = append(recs, record.NewWrite(x.Lo, b))
		case !IsUnreadable(err):
			return nil, err
		case n <= blockBytes:
			v.noteReadError(record.Extent{Lo: x.Lo, Hi: x.Lo + n}, err)
			recs = append(recs, record.NewTrim(x.Lo, n))
		default:
			var found []record.Extent
			if damage, ok := errors.AsType[*image.DamageError](err); ok {
				found = damage.Extents()
			}
			if recs, err = v.records(recs, record.Extent{Lo: x.Lo, Hi: x.Lo + n}, blockBytes, found); err != nil {
				return nil, err
			}
		}
	}
	return recs, nil
}

// readErrorsMax bounds the extents that a view remembers as having failed. More are merged with their neighbours.
const readErrorsMax = 256

func (v *View) noteReadError(x record.Extent, err error) {
	if errors.Is(err, syscall.EIO) {
		v.mu.Lock()
		defer v.mu.Unlock()
		v.readErrors = v.readErrors.With(x).Coarse(readErrorsMax)
	}
}

// CheckLost returns an error if recs give up a block for which the disk has failed a read of the view. Such a block may
// be readable later, so recs must not replace the view's content.
func (v *View) CheckLost(recs []*record.Record) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, r := range recs {
		if r.Kind == record.KindTrim && v.readErrors.Overlaps(r.Extent()) {
			return fmt.Errorf("no other server supplies %v of snapshot %s, and this disk cannot read it at present: %w", r.Extent(), v.Name, syscall.EIO)
		}
	}
	return nil
}

// CheckLost is View.CheckLost.
func (d *Delta) CheckLost(recs []*record.Record) error { return d.v.CheckLost(recs) }

// lookAlone opens a view of b that is not shared with other readers. If until is not nil, the view knows only the
// blocks that were overwritten before that later snapshot, and the caller must not read other blocks.
func (p *Store) lookAlone(b Snapshot, until *Snapshot) (*View, error) {
	v := p.newView(b, b.Seq)
	v.alone = true
	v.until = until
	p.change(func() { p.views[v] = struct{}{} })
	if err := v.open(); err != nil {
		v.Close()
		return nil, err
	}
	return v, nil
}

// errPassed makes addSaved stop reading the log at the first old content that was saved after snapshot v.until.
// Stopping at record v.until.After is not enough, because a compaction or a new fetch of v.until moves that record
// number past the contents of later snapshots.
var errPassed = errors.New("the contents are those of a later snapshot")

// addSaved adds to the view the old contents that were saved between its snapshot and v.until. It reads the journal's
// index instead of the log's lists of contents, because those lists can only be walked from the newest.
func (v *View) addSaved() error {
	defer v.p.PinLogs()()
	if v.until.After <= v.below.After {
		return nil
	}
	err := v.p.log.Load().Outlines(v.below.After+1, v.until.After, func(o journal.Outline) error {
		if o.Kind.ChangesImage() && record.Seq(o.Attachment) > v.until.Seq {
			return errPassed
		}
		if o.Kind.ChangesImage() && v.add([]content{contentOf(o)}) {
			v.move(&v.where)
		}
		return nil
	})
	if c, ok := errors.AsType[*journal.CorruptError](err); ok {
		v.p.suspect(c.Seq, err)
	}
	if err != nil && !errors.Is(err, errPassed) {
		return fmt.Errorf("list old contents: %w", err)
	}
	return nil
}

// storedBytes returns the size of the records that the view reads from. The result is too high if one of those records
// is damaged.
func (v *View) storedBytes() (n int64) {
	between := func(log *journal.Log, after, last record.Seq) int64 {
		lo, err1 := log.BytesThrough(after)
		hi, err2 := log.BytesThrough(last)
		if err1 != nil || err2 != nil {
			return log.Bytes()
		}
		return max(0, hi-lo)
	}
	for _, l := range v.layers {
		n += between(v.p.fetched.Load(), l.First-1, l.Last)
	}
	log := v.p.log.Load()
	if v.until != nil {
		return n + between(log, v.below.After, v.until.After)
	}
	return n + between(log, v.below.After, log.Last().Seq)
}
