package journal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"sort"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: Get, Read, Headers and Outlines, for a packed record. Does: finds the record in its file's index, reads it
// and compares it with the index. Goes to: the caller.

// packOf returns the packed file that holds record seq of a segment, or nil.
func (l *Log) packOf(segment uint32, seq record.Seq) *packFile {
	l.mu.RLock()
	defer l.mu.RUnlock()
	i := l.packsThrough(seq - 1)
	if i == len(l.packs) || seq <= l.packs[i].before.Seq || l.state.segmentOf(seq) != segment {
		return nil
	}
	return l.packs[i]
}

// packsThrough returns how many packed files end at or below record seq. The caller holds l.write or l.mu.
func (l *Log) packsThrough(seq record.Seq) int {
	return sort.Search(len(l.packs), func(i int) bool { return l.packs[i].last.Seq > seq })
}

// lastUnpacked returns the record number above which all records are in packed files, or MaxUint64 if the log has no
// packed files.
func (l *Log) lastUnpacked() record.Seq {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if len(l.packs) == 0 {
		return math.MaxUint64
	}
	return l.packs[0].before.Seq
}

// beforePacked cuts the packed records off the end of a range that begins with records in pebble.
func (l *Log) beforePacked(r keyRange) keyRange {
	if last := l.lastUnpacked(); r.First <= last {
		r.Last = min(r.Last, last)
	}
	return r
}

// packReader reads one packed file, which it opens only if necessary. The caller must close it.
type packReader struct {
	l    *Log
	f    *packFile
	file vfs.File
}

func (r *packReader) close() {
	if r.file != nil {
		_ = r.file.Close() // the file was only read, so an error does not matter
	}
}

func (r *packReader) readAt(b []byte, off int64) error {
	if r.file == nil {
		file, err := r.l.j.fs.Open(r.l.j.packs.path(r.f.number))
		if err != nil {
			return err
		}
		r.file = file
	}
	if n, err := r.file.ReadAt(b, off); n < len(b) {
		return fmt.Errorf("read %d bytes at %d: %w", len(b), off, err)
	}
	return nil
}

// lacksDescriptors reports whether a file could not be opened only because too many are open.
func lacksDescriptors(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// failed returns the error for record seq, which could not be read.
func (r *packReader) failed(seq record.Seq, err error) error {
	if lacksDescriptors(err) || errors.Is(err, ErrClosed) {
		return readError(r.l.v, seq, err)
	}
	return &CorruptError{r.l.v, seq, fmt.Errorf("%w: in %s: %w", errPayload, r.l.j.packs.path(r.f.number), err)}
}

// index returns the index entries of the records first..last. It stops at the end of the index page that describes
// first.
func (r *packReader) index(first, last record.Seq) ([]indexed, error) {
	index := r.f.tail
	if group := r.f.groupOf(first); group < len(r.f.pages) {
		page := record.Alloc(int(min(max(r.f.pages[group].size, sumLen), record.MaxPayload)))
		defer record.Free(page)
		if err := r.readAt(page, int64(r.f.pages[group].at)); err != nil {
			return nil, r.failed(first, err)
		}
		index = page[:len(page)-sumLen]
		if pageSum(r.l.v, r.f.firstOf(group), index) != binary.LittleEndian.Uint64(page[len(index):]) {
			return nil, r.failed(first, errors.New("an index page has a wrong checksum"))
		}
	}
	list, err := r.f.decodeGroup(index, first, last)
	if err != nil {
		return nil, r.failed(first, err)
	}
	return list, nil
}

// records reads the consecutive records that list describes, verifies them, and appends them to recs. It makes only one
// read of the file.
func (r *packReader) records(recs []*record.Record, list []indexed) ([]*record.Record, error) {
	first := &list[0]
	last := &list[len(list)-1]
	all := record.AllocRaw(int(last.at + last.size() - first.at))
	if len(list) > 1 {
		defer record.Free(all[record.HeaderSize:])
	}
	if err := r.readAt(all, first.at); err != nil {
		return recs, r.failed(first.Seq, err)
	}
	for i := range list {
		e := &list[i]
		raw := all
		if len(list) > 1 {
			raw = record.AllocRaw(int(e.size()))
			copy(raw, all[e.at-first.at:])
		}
		rec, err := record.Decode(raw)
		if err == nil {
			err = e.check(&rec.Header)
		}
		if err != nil {
			return recs, r.failed(e.Seq, err)
		}
		recs = append(recs, rec)
	}
	return recs, nil
}

// check returns an error unless h is the header that was indexed.
func (e *indexed) check(h *record.Header) error {
	if h.Pos() != e.pos() {
		return fmt.Errorf("the packed file holds record %s, and the index says %s", h.Pos(), e.pos())
	}
	return nil
}

// packedIndex returns index entries as packReader.index does, and closes the packed file again.
func (l *Log) packedIndex(f *packFile, first, last record.Seq) ([]indexed, error) {
	r := packReader{l: l, f: f}
	defer r.close()
	return r.index(first, last)
}

// readPacked appends the first records of first..last to recs: at least one, and no more than fit in maxBytes. It
// also returns the log's offset after them.
func (l *Log) readPacked(recs []*record.Record, f *packFile, first, last record.Seq, maxBytes int) ([]*record.Record, uint64, error) {
	r := packReader{l: l, f: f}
	defer r.close()
	list, err := r.index(first, last)
	if err != nil {
		return recs, 0, err
	}
	n := 1
	for n < len(list) && list[n].at+list[n].size()-list[0].at <= int64(maxBytes) {
		n++
	}
	recs, err = r.records(recs, list[:n])
	return recs, list[n-1].offset, err
}

// placePacked reads the header and location of a record in a packed file; see Log.place.
func (l *Log) placePacked(f *packFile, seq record.Seq) (location, error) {
	r := packReader{l: l, f: f}
	defer r.close()
	list, err := r.index(seq, seq)
	if err != nil {
		return location{}, err
	}
	b := make([]byte, record.HeaderSize)
	if err := r.readAt(b, list[0].at); err != nil {
		return location{}, r.failed(seq, err)
	}
	h, err := record.DecodeHeader(b)
	if err == nil {
		err = list[0].check(&h)
	}
	if err != nil {
		return location{}, r.failed(seq, err)
	}
	return location{h, list[0].offset, uint64(list[0].size())}, nil
}

// positionPacked returns the position of a record in a packed file, and the log's offset after it. It reads only the
// index.
func (l *Log) positionPacked(f *packFile, seq record.Seq) (record.Pos, uint64, error) {
	if seq == f.last.Seq {
		return f.last, f.lastOffset, nil
	}
	list, err := l.packedIndex(f, seq, seq)
	if err != nil {
		return record.Pos{}, 0, err
	}
	return list[0].pos(), list[0].offset, nil
}

// Outlines calls fn for the outlines of the records from..to, in order. For packed records it reads only the index,
// which has about 20 bytes for each. Errors are as from Read, or fn's.
func (l *Log) Outlines(from, to record.Seq, fn func(Outline) error) error {
	if err := l.within(from); err != nil {
		return err
	}
	to = min(to, l.Last().Seq)
	if last := min(to, l.lastUnpacked()); from <= last {
		if err := l.Headers(from, last, func(h *record.Header) error { return fn(outlineOf(h)) }); err != nil {
			return err
		}
		from = last + 1
	}
	for from <= to {
		segment, err := l.segmentWithin(from)
		if err != nil {
			return err
		}
		f := l.packOf(segment, from)
		if f == nil {
			return l.orCut(segment, from, l.orTrimmed(from, &CorruptError{l.v, from, ErrMissing}))
		}
		list, err := l.packedIndex(f, from, to)
		if err != nil {
			return l.orCut(segment, from, l.orTrimmed(from, err))
		}
		for i := range list {
			if list[i].Kind == lostKind {
				return &CorruptError{l.v, list[i].Seq, errPayload}
			}
			if err := fn(list[i].Outline); err != nil {
				return err
			}
		}
		from += record.Seq(len(list))
	}
	return nil
}
