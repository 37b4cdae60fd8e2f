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
	// readersMax bounds the runs of records that are read in parallel for one request. The old contents of random
	// writes are scattered over the journal, and serial reads would each wait for the disk.
	readersMax = 8
	// runBytes bounds the data read from one run of consecutive records.
	runBytes = 128 << 10
	// recentBytes and recentMax bound the size and the count of the decompressed records that a view caches. A record
	// larger than recentBytes is cached alone.
	recentBytes = 4 << 20
	recentMax   = 32
	// imageGap is the largest overwritten range that an image read passes over, because a second read would
	// cost more.
	imageGap = 16 << 10
)

// part is the range that a read of a view needs from one record. b is the slice of the reader's buffer that receives
// it.
type part struct {
	b    []byte
	off  int64
	from *journal.Log
	own  bool // from is the volume's own log, and not a log of old contents
	seq  record.Seq
	at   int64 // its offset in the layout's file, or negative if it is not there
}

// ReadAt reads the view's content at off into b. It returns ErrGone if the snapshot was dropped, and ErrLost
// if the content could not be saved.
func (v *View) ReadAt(b []byte, off int64) error {
	defer v.p.PinLogs()()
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

// layout returns the view's layout for the volume's own log if own is set, or else its layout for the log of old
// contents.
func (v *View) layout(own bool) *layout {
	if own {
		return &v.laid[1]
	}
	return &v.laid[0]
}

// readBelow reads the content that the view's base snapshot has at off into b. It reads the unchanged ranges from the
// image. It appends the overwritten ranges to parts, for the caller to read from their records.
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
	// Retry without reading across overwritten ranges, because the error may lie in such a range, which is not needed.
	if err = v.readImage(b, off, list, imageGap); err != nil && len(list) > 0 {
		err = v.readImage(b, off, list, 0)
	}
	if err != nil {
		return err
	}
	// v.changes is incremented before the image is overwritten. If it is unchanged, the bytes just read are still those
	// of the snapshot. Otherwise look up the overwritten ranges again.
	if v.changes.Load() != changes {
		if list, err = v.replaced(list[:0], x); err != nil {
			return err
		}
	}
	for _, e := range list {
		lo := max(e.Lo, off)
		hi := min(e.Hi, x.Hi)
		if e.Len() > pieceBytes { // Only a hole is saved as a piece longer than pieceBytes, so this range is zero.
			clear(b[lo-off : hi-off])
		} else {
			*parts = append(*parts, part{b: b[lo-off : hi-off], off: lo, from: v.p.logOf(e.Seq), seq: e.Seq})
		}
	}
	return nil
}

// fromImage reads one range of the image into b. A long read skips the image's holes, because it comes from a program
// that copies the volume, which would otherwise read the holes around each block.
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

// readParts fills the buffers of parts from their records, which are in the logs of old contents or in the volume's own
// log.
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
	err := readInParallel(runs(parts), v.lookUp)
	if gone := v.checkGone(); gone != nil { // Prefer ErrGone to a read error, because the records of a dropped snapshot are trimmed.
		return gone
	}
	return err
}

// runs splits parts, which are sorted by record number, into runs of consecutive records that can each be read in one
// call.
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

// readInParallel calls read for all runs, for at most readersMax at a time.
func readInParallel(runs [][]part, read func([]part) error) error {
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
	// Read the remaining records one by one. Either only one is left, or the bulk read has failed, perhaps at a record
	// that is not needed.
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

// unpacked is the decompressed data of a record, and where it belongs in the volume.
type unpacked struct {
	from *journal.Log
	seq  record.Seq
	off  int64
	data []byte
	rec  *record.Record // the record, whose memory data may share
}

// recent caches partly read records, which a sequential reader with small requests needs again. To keep random reads
// out, it admits a record only if the read began at the record's start, or if the record is read a second time.
type recent struct {
	mu   sync.Mutex // guards list and size; never held during I/O
	list []unpacked // newest last; an entry without data was accessed once
	size int        // the bytes of data in list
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
		return false // another reader has cached the record meanwhile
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
