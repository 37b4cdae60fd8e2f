package snapshot

import (
	"encoding/binary"
	"fmt"
	"iter"
	"sort"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: an extentMap that spills, or a layoutBuilder. Does: stores pieces by offset in an unnamed file.
// Goes to: readers.

const (
	// indexEntryBytes is the size of one entry of an index file: u64 lo, u64 hi, u64 record number, u64 offset in the
	// layout's file, little-endian.
	indexEntryBytes = 32
	// indexPage is how many entries of an index file are read at once. They fill one kernel page.
	indexPage = 4096 / indexEntryBytes
	// indexStep is how many bytes of an index file are written at once.
	indexStep = 256 << 10
)

// indexEntry is one entry of an index file: a piece, and where a layout keeps its data.
type indexEntry struct {
	piece
	at int64 // offset in the layout's file
}

// index is a file of ascending, disjoint pieces. It needs 8 bytes of memory per 128 pieces. It is built with
// add and flush, and is immutable afterwards.
type index struct {
	file  Scratch
	first []int64 // for each page of the file, the volume offset of its first piece
	count int
	buf   []byte // the encoded entries that are not written yet
	tier  int    // number of merges that its pieces went through
}

// add appends a piece, which must follow all earlier ones.
func (x *index) add(e piece, at int64) error {
	if x.count%indexPage == 0 {
		x.first = append(x.first, e.Lo)
	}
	x.count++
	for _, n := range [...]uint64{uint64(e.Lo), uint64(e.Hi), uint64(e.Seq), uint64(at)} {
		x.buf = binary.LittleEndian.AppendUint64(x.buf, n)
	}
	if len(x.buf) < indexStep {
		return nil
	}
	return x.write()
}

func (x *index) flush() error {
	err := x.write()
	x.buf = nil
	return err
}

func (x *index) write() error {
	_, err := x.file.WriteAt(x.buf, int64(x.count*indexEntryBytes-len(x.buf)))
	x.buf = x.buf[:0]
	if err != nil {
		return fmt.Errorf("note where old contents are: %w", err)
	}
	return nil
}

// pages reads an index and caches the last page, so that ascending lookups read each page once.
type pages struct {
	*index
	b []byte
	n int // the number of the page that b holds, or -1
}

func (x *index) pages() pages { return pages{x, record.Alloc(indexPage * indexEntryBytes), -1} }

func (p *pages) free() { record.Free(p.b) }

func (p *pages) read(n int) ([]byte, error) {
	page := p.b[:min(indexPage, p.count-n*indexPage)*indexEntryBytes]
	if p.n == n {
		return page, nil
	}
	p.n = -1
	if _, err := p.file.ReadAt(page, int64(n*len(p.b))); err != nil {
		return nil, fmt.Errorf("look up where the old contents of snapshots are: %w", err)
	}
	p.n = n
	return page, nil
}

// from yields the pieces that end after lo, in ascending order, and stops after an error.
func (p *pages) from(lo int64) iter.Seq2[indexEntry, error] {
	return func(yield func(indexEntry, error) bool) {
		n := sort.Search(len(p.first), func(n int) bool { return p.first[n] > lo })
		for n = max(0, n-1); n < len(p.first); n++ {
			page, err := p.read(n)
			if err != nil {
				yield(indexEntry{}, err)
				return
			}
			i := sort.Search(len(page)/indexEntryBytes, func(i int) bool { return decodeIndexEntry(page[i*indexEntryBytes:]).Hi > lo })
			for page = page[i*indexEntryBytes:]; len(page) > 0; page = page[indexEntryBytes:] {
				if !yield(decodeIndexEntry(page), nil) {
					return
				}
			}
		}
	}
}

// from yields the pieces that end after lo, like pages.from, but caches no page between calls.
func (x *index) from(lo int64) iter.Seq2[indexEntry, error] {
	return func(yield func(indexEntry, error) bool) {
		p := x.pages()
		defer p.free()
		p.from(lo)(yield)
	}
}

func decodeIndexEntry(b []byte) indexEntry {
	le := binary.LittleEndian
	x := record.Extent{Lo: int64(le.Uint64(b)), Hi: int64(le.Uint64(b[8:]))}
	return indexEntry{piece{x, record.Seq(le.Uint64(b[16:]))}, int64(le.Uint64(b[24:]))}
}

// within appends the pieces that overlap in to list, in ascending order.
func (x *index) within(list []piece, in record.Extent) ([]piece, error) {
	for e, err := range x.from(in.Lo) {
		if err != nil {
			return list, err
		}
		if e.Lo >= in.Hi {
			break
		}
		list = append(list, e.piece)
	}
	return list, nil
}

// find returns the first piece that overlaps in.
func (x *index) find(in record.Extent) (piece, bool, error) {
	for e, err := range x.from(in.Lo) {
		return e.piece, err == nil && e.Lo < in.Hi, err
	}
	return piece{}, false, nil
}
