package snapshot

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a request to open an earlier state of the volume. Does: resolves each byte to the record that wrote it
// since the base snapshot, or else its first saved content, or else the image. Goes to: the reader.

// ErrGone means that the snapshot is no longer available.
var ErrGone = errors.New("the snapshot is gone")

// ErrLost means that the old content was unreadable when it was overwritten.
var ErrLost = errors.New("this content could not be read when it was replaced")

// View is the volume's content at a snapshot or a later record. It is safe for concurrent reads while the
// volume is in use, and is shared by all users of the same number. Its extent map uses up to 6 MiB of memory,
// or 12 while spilling (extent_map.go), and its record cache up to 4 MiB (reading.go). Heavy reading adds 20
// MiB, and as much space on the journal's disk as was overwritten (layout.go).
type View struct {
	Snapshot          // the state shown; between snapshots, its name is the sequence number
	below    Snapshot // the base snapshot: the newest one at or below the state shown
	p        *Store
	where    extentMap // maps overwritten ranges to the records of their old contents
	// Written maps the ranges written since the base snapshot to the last of the volume's records that wrote them. Seq
	// 0 means zeroes. It is immutable once the view is open.
	written extentMap
	layers  []layer   // the layers whose records where refers to, ascending by First; immutable
	alone   bool      // the view is not shared with other readers
	until   *Snapshot // if not nil, the view knows only the blocks overwritten before this snapshot

	// plainBytes is the uncompressed size of all pieces that were added to v.where, including those that an older piece
	// covers.
	plainBytes atomic.Int64

	users  int           // counts the references to the view; guarded by Store.mu
	opened chan struct{} // closed once the view is open or err is set
	err    error

	// changes is incremented whenever v.where or v.gone changes, always before the image is overwritten. A reader uses
	// it to detect that the image may have changed during its read.
	changes atomic.Int64
	mu      sync.Mutex // guards gone, queued and built; never held during I/O
	gone    string     // why the view has ended, or ""
	queued  []content  // old contents saved while the view is being opened; nil afterwards
	built   bool

	readErrors repair.Set // the blocks that Records has found unreadable because the disk failed a read; guarded by mu

	recent recent
	laid   [2]layout          // the layouts of the log of old contents, and of the volume's own log
	wanted context.Context    // ends when the layouts are dropped
	drop   context.CancelFunc // discards the layouts, so that reads use the logs again
}

// join returns the shared view at sequence number seq, which may still be opening, and adds a reference to it. If there
// is none, it registers a new view, which the caller must open.
func (p *Store) join(b Snapshot, seq record.Seq) (v *View, found bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for v := range p.views {
		if v.Seq == seq && v.below.storedAs(b) && !v.alone && v.checkGone() == nil {
			v.users++
			return v, true
		}
	}
	v = p.newView(b, seq)
	p.views[v] = struct{}{}
	return v, false
}

func (p *Store) newView(b Snapshot, seq record.Seq) *View {
	v := &View{Snapshot: b, below: b, p: p, users: 1, opened: make(chan struct{})}
	v.wanted, v.drop = context.WithCancel(context.Background())
	v.where.scratch = p.o.Scratch
	v.where.most = p.spillPieces
	v.written.scratch = p.o.Scratch
	v.written.most = p.spillPieces
	for i := range v.laid {
		v.laid[i].lock = make(chan struct{}, 1)
	}
	if seq != b.Seq {
		v.Snapshot = Snapshot{Name: strconv.FormatUint(uint64(seq), 10), Seq: seq, Time: b.Time, Size: b.Size}
	}
	return v
}

// open indexes the contents saved since the base snapshot.
func (v *View) open() error {
	p := v.p
	b := v.below
	p.mu.Lock()
	// Compare where the contents are stored too, because b is out of date if the snapshot was fetched again since the
	// caller got it.
	there := slices.ContainsFunc(p.snapshots.List, b.storedAs)
	if a := p.snapshots.Incoming; v.alone && a != nil && a.Seq == b.Seq && a.After == b.After && a.Base == b.Layer {
		there = true
	}
	newest, tail, chain := p.snapshots.Lists, slices.Clone(p.tail), p.snapshots.chain(b.Layer)
	p.mu.Unlock()
	if !there {
		return fmt.Errorf("%w: %s", ErrGone, b.Name)
	}
	err := v.addLayers(chain)
	switch {
	case err != nil:
	case v.until != nil:
		tail = nil
		err = v.addSaved()
	default:
		err = v.addLists(newest)
	}
	if err != nil {
		return fmt.Errorf("open snapshot %s: %w", b.Name, v.goneOr(err))
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.add(tail)
	v.add(v.queued)
	v.queued = nil
	v.built = true
	return nil
}

// addLists adds to the view the old contents that the list records index, from the base snapshot through list newest.
// It reads each list twice, because the lists are linked backwards, must be added oldest first, and may not all fit in
// memory.
func (v *View) addLists(newest record.Seq) error {
	var all []record.Seq
	for newest > v.below.After {
		before, _, err := v.p.list(newest)
		if err != nil {
			return err
		}
		all = append(all, newest)
		newest = before
	}
	for _, seq := range slices.Backward(all) {
		_, list, err := v.p.list(seq)
		if err != nil {
			return err
		}
		if v.add(list) {
			v.move(&v.where)
		}
	}
	return nil
}

// list reads a list of old contents, and the number of the previous list.
func (p *Store) list(seq record.Seq) (before record.Seq, list []content, err error) {
	defer p.PinLogs()()
	defer func() { p.suspect(seq, err) }()
	rec, err := p.logOf(seq).Get(seq)
	if err != nil {
		return 0, nil, err
	}
	b, err := rec.Payload(nil)
	if err != nil {
		return 0, nil, err
	}
	if before, list, err = decodeList(b); err == nil && before >= seq {
		err = fmt.Errorf("%w: list %d of old contents follows %d", record.ErrCorrupt, seq, before)
	}
	return before, list, err
}

// add adds to v.where those of the old contents in list that were saved after the base snapshot. list is oldest first.
// add reports whether the map should spill to a file.
func (v *View) add(list []content) (long bool) {
	found := make([]piece, 0, len(list))
	for _, c := range list {
		if c.Seq > v.below.After && c.From > v.below.Seq {
			found = append(found, c.piece)
			v.plainBytes.Add(c.plainBytes())
		}
	}
	return v.where.add(found...)
}

// move spills the pieces that map a has in memory to a file, and logs a failure.
func (v *View) move(a *extentMap) {
	if err := a.move(); err != nil {
		v.p.o.Logger.Warn("cannot write the index of a snapshot's blocks to disk, so the index stays in memory", "err", err)
	}
}

// onSaved adds newly saved old contents to the view, just before their blocks are overwritten in the image. The caller
// holds Store.mu.
func (v *View) onSaved(list []content) {
	if v.until != nil {
		return
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.built {
		v.queued = append(v.queued, list...)
	} else if v.add(list) && !v.p.closed {
		v.p.layouts.Go(func() { v.move(&v.where) })
	}
	v.changes.Add(1)
}

func (v *View) end(why string) {
	v.mu.Lock()
	v.gone = why
	v.changes.Add(1)
	v.mu.Unlock()
	v.drop()
	v.where.close()
	v.written.close()
}

// Close releases one reference to the view.
func (v *View) Close() {
	v.p.mu.Lock()
	v.users--
	last := v.users == 0
	if last {
		delete(v.p.views, v)
	}
	v.p.mu.Unlock()
	if last {
		v.drop()
		v.where.close()
		v.written.close()
		v.p.release()
	}
}

// Gone reports whether the view has ended and can no longer be read.
func (v *View) Gone() bool { return v.checkGone() != nil }

// checkGone returns ErrGone if the view has ended.
func (v *View) checkGone() error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.gone != "" {
		return fmt.Errorf("%w: %s", ErrGone, v.gone)
	}
	return nil
}

// goneOr returns ErrGone if the view has ended, or else err.
func (v *View) goneOr(err error) error {
	if gone := v.checkGone(); gone != nil {
		return gone
	}
	return err
}

// replaced appends to list the pieces that overlap x and that were overwritten since the base snapshot, in ascending
// order.
func (v *View) replaced(list []piece, x record.Extent) ([]piece, error) {
	list, err := v.where.within(list, x)
	return list, v.goneOr(err)
}

// find returns the first saved piece that overlaps x.
func (v *View) find(x record.Extent) (piece, bool, error) {
	e, ok, err := v.where.find(x)
	return e, ok, v.goneOr(err)
}
