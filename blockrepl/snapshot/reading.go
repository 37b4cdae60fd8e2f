package snapshot

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a reader. Does: reads unchanged data from the image and the rest from records: each record
// once, adjacent ones together, several runs in parallel. It caches partly read records. Goes to: the
// reader's buffer.

const (
	// readersMax bounds the runs read in parallel for one request. Random writes are scattered over the
	// journal, and serial reads would each wait for the disk.
	readersMax = 8
	// runBytes bounds the data read from one run of consecutive records.
	runBytes = 128 << 10
	// recentBytes and recentMax bound the records that a view keeps unpacked. One larger record is kept alone.
	recentBytes = 4 << 20
	recentMax   = 32
	// imageGap is the largest overwritten range that an image read passes over, because a second read would
	// cost more.
	imageGap = 16 << 10
)

// part is the range that a read needs from one record.
type part struct {
	b    []byte
	off  int64
	from *journal.Log
	own  bool // from is the volume's log, not the past's
	seq  record.Seq
	at   int64 // offset in the layout, or negative
}

// ReadAt reads the view's content at off into b. It returns ErrGone if the snapshot was dropped, and ErrLost
// if the content could not be saved.
func (v *View) ReadAt(b []byte, off int64) error {
	x := record.Extent{Lo: off, Hi: off + int64(len(b))}
	if off < 0 || x.Hi > v.Size {
		return fmt.Errorf("%w: %d bytes at %d of a snapshot of %d", image.ErrRange, len(b), off, v.Size)
	}
	var old, own []part
	at := off
	written, err := v.written.within(nil, x)
	if err != nil {
		return v.goneOr(err)
	}
	for _, e := range written {
		e.Lo = max(e.Lo, off)
		e.Hi = min(e.Hi, x.Hi)
		if err := v.readBelow(b[at-off:max(e.Lo, at)-off], at, &old); err != nil {
			return err
		}
		at = e.Hi
		if e.Seq == 0 {
			clear(b[e.Lo-off : e.Hi-off])
		} else {
			own = append(own, part{b: b[e.Lo-off : e.Hi-off], off: e.Lo, from: v.p.o.Records(), own: true, seq: e.Seq})
		}
	}
	if err := v.readBelow(b[at-off:], at, &old); err != nil {
		return err
	}
	return v.readParts(append(v.laid[0].read(old), v.laid[1].read(own)...))
}

// layout returns the view's layout for the volume's log if own is set, or else for the past's.
func (v *View) layout(own bool) *layout {
	if own {
		return &v.laid[1]
	}
	return &v.laid[0]
}

// readBelow reads the content at the base snapshot. It reads unchanged ranges from the image and appends the
// others to parts.
func (v *View) readBelow(b []byte, off int64, parts *[]part) error {
	if len(b) == 0 {
		return nil
	}
	x := record.Extent{Lo: off, Hi: off + int64(len(b))}
	changes := v.changes.Load()
	list, err := v.replaced(nil, x)
	if err != nil {
		return err
	}
	if err = v.readImage(b, off, list, imageGap); err != nil && len(list) > 0 { // the error may be in a range that is not needed
		err = v.readImage(b, off, list, 0)
	}
	if err != nil {
		return err
	}
	// changes is incremented before the image is overwritten. If it has not moved, the bytes just read are
	// the old ones.
	if v.changes.Load() != changes {
		if list, err = v.replaced(list[:0], x); err != nil {
			return err
		}
	}
	for _, e := range list {
		lo := max(e.Lo, off)
		hi := min(e.Hi, x.Hi)
		if e.Len() > pieceBytes { // only a hole is kept in one piece of that length
			clear(b[lo-off : hi-off])
		} else {
			*parts = append(*parts, part{b: b[lo-off : hi-off], off: lo, from: v.p.logOf(e.Seq), seq: e.Seq})
		}
	}
	return nil
}

// fromImage reads one range. Long reads come from copiers, which would otherwise read the holes around each block.
func (v *View) fromImage(b []byte, off int64) error {
	if len(b) >= pieceBytes {
		return v.p.o.Image.ReadSparse(b, off)
	}
	return v.p.o.Image.ReadAt(b, off)
}

// readImage reads the ranges that list does not cover from the image, and merges those at most gap bytes
// apart.
func (v *View) readImage(b []byte, off int64, list []piece, gap int64) error {
	var run record.Extent
	at := off
	end := off + int64(len(b))
	for i := 0; i <= len(list); i++ {
		next := record.Extent{Lo: at, Hi: end}
		if i < len(list) {
			next.Hi = list[i].Lo
			at = list[i].Hi
		}
		switch {
		case next.Lo >= next.Hi:
			continue
		case run.Len() > 0 && next.Lo-run.Hi <= gap:
			run.Hi = next.Hi
			continue
		case run.Len() > 0:
			if err := v.fromImage(b[run.Lo-off:run.Hi-off], run.Lo); err != nil {
				return err
			}
		}
		run = next
	}
	if run.Len() == 0 {
		return nil
	}
	return v.fromImage(b[run.Lo-off:run.Hi-off], run.Lo)
}

// readParts reads from records of the past's log, and of the volume's.
func (v *View) readParts(parts []part) error {
	parts = v.recent.serve(parts)
	if len(parts) == 0 {
		return nil
	}
	slices.SortFunc(parts, func(a, b part) int {
		switch {
		case a.own == b.own:
			return cmp.Compare(a.seq, b.seq)
		case a.own:
			return 1
		}
		return -1
	})
	err := atOnce(runs(parts), v.lookUp)
	if gone := v.checkGone(); gone != nil { // its records were trimmed with it
		return gone
	}
	return err
}

// runs splits sorted parts into runs that are each read in one call.
func runs(parts []part) (list [][]part) {
	for len(parts) > 0 {
		n := 1
		size := len(parts[0].b)
		for n < len(parts) && size < runBytes && parts[n].from == parts[0].from && parts[n].seq <= parts[n-1].seq+1 {
			size += len(parts[n].b)
			n++
		}
		list = append(list, parts[:n])
		parts = parts[n:]
	}
	return list
}

// atOnce calls read for all runs, for at most readersMax at a time.
func atOnce(runs [][]part, read func([]part) error) error {
	if len(runs) == 1 {
		return read(runs[0])
	}
	var (
		next atomic.Int64
		all  sync.WaitGroup
		errs = make([]error, min(len(runs), readersMax))
	)
	for i := range errs {
		all.Go(func() {
			for errs[i] == nil {
				n := int(next.Add(1)) - 1
				if n >= len(runs) {
					return
				}
				errs[i] = read(runs[n])
			}
		})
	}
	all.Wait()
	return errors.Join(errs...)
}

func (v *View) readRun(parts []part) error {
	from := parts[0].from
	next := parts[0].seq
	last := parts[len(parts)-1].seq
	var err error
	for next < last && err == nil {
		next, err = from.Read(next, last, 2*runBytes, func(rec *record.Record) (err error) {
			parts, err = v.take(parts, rec)
			return err
		})
	}
	// Fetch singly if one record is left, or after an error, which may concern an unneeded record.
	for len(parts) > 0 {
		rec, err := from.Get(parts[0].seq)
		if err == nil {
			parts, err = v.take(parts, rec)
		}
		if err != nil {
			if !parts[0].own {
				v.p.suspect(parts[0].seq, err)
			}
			return fmt.Errorf("read old content at %d: %w", parts[0].off, err)
		}
	}
	return nil
}

// take copies rec's data into the leading parts that need it, and returns the rest. It takes ownership of
// rec.
func (v *View) take(parts []part, rec *record.Record) (rest []part, err error) {
	n := 0
	for n < len(parts) && parts[n].seq == rec.Seq {
		n++
	}
	mine := parts[:n]
	rest = parts[n:]
	switch {
	case n == 0:
	case rec.Kind == record.KindTrim:
		return parts, fmt.Errorf("%w: %d bytes", ErrLost, len(mine[0].b))
	case rec.Kind == record.KindZero:
		for _, p := range mine {
			clear(p.b)
		}
	default:
		var buf []byte
		if p := mine[0]; n == 1 && p.off == rec.Offset && int64(len(p.b)) == rec.Length {
			buf = p.b[:0:len(p.b)] // decompress straight into the reader's buffer
		}
		data, err := rec.Payload(buf)
		if err != nil {
			return parts, err
		}
		whole := int64(0)
		for _, p := range mine {
			whole += int64(copy(p.b, data[p.off-rec.Offset:]))
		}
		if whole < rec.Length && v.recent.add(unpacked{from: mine[0].from, seq: rec.Seq, off: rec.Offset, data: data}, mine[0].off == rec.Offset) {
			return rest, nil // data may alias the record, so do not free it
		}
	}
	rec.Free()
	return rest, nil
}

// unpacked is the content of a record.
type unpacked struct {
	from *journal.Log
	seq  record.Seq
	off  int64
	data []byte
	rec  *record.Record // data may alias it
}

// recent caches partly read records, which a sequential reader with small requests needs again. To keep
// random reads out, it admits a record only if its start was read or on the second access.
type recent struct {
	mu   sync.Mutex // no I/O under it
	list []unpacked // newest last; an entry without data was accessed once
	size int        // of all data, in bytes
}

// serve serves parts from the cache and returns the misses.
func (r *recent) serve(parts []part) (rest []part) {
	r.mu.Lock()
	list := r.list // copy-on-write
	r.mu.Unlock()
	if len(list) == 0 {
		return parts
	}
	rest = parts[:0]
	for _, p := range parts {
		i := slices.IndexFunc(list, p.in)
		if i < 0 || list[i].data == nil {
			rest = append(rest, p)
			continue
		}
		copy(p.b, list[i].data[p.off-list[i].off:])
	}
	return rest
}

func (p *part) in(u unpacked) bool { return u.seq == p.seq && u.from == p.from }

// add offers a record to the cache and reports whether its data was admitted.
func (r *recent) add(u unpacked, begins bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	met := slices.IndexFunc(r.list, (&part{from: u.from, seq: u.seq}).in)
	switch {
	case met >= 0 && r.list[met].data != nil:
		return false // another reader was faster
	case met < 0 && !begins:
		u.data = nil
	}
	r.size += len(u.data)
	first := 0
	for first < len(r.list) && (r.size > recentBytes || len(r.list)-first >= recentMax) {
		r.size -= len(r.list[first].data)
		first++
	}
	list := slices.Clone(r.list[first:])
	if met >= first {
		list = slices.Delete(list, met-first, met-first+1)
	}
	r.list = append(list, u)
	return u.data != nil
}
