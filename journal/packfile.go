package journal

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/blockrepl/blockrepl/journal/record"
)

// The format of a packed file, and of its entry in the database; see the package comment. This file does no I/O.
const (
	packPrefix = payloadPrefix + "packed."
	// groupRecords is the number of records that one index page describes.
	groupRecords = 128
	// packPagesMax bounds the index pages of a file, because every append rewrites the entry that lists them.
	packPagesMax = 128
	// packBytesMax bounds the size at which a file is full, so that its positions fit in 32 bits.
	packBytesMax = 1 << 30
	packFixedLen = 52
	sumLen       = 8
)

// Outline is the part of a record's header that says what the record changes.
type Outline struct {
	Seq        record.Seq
	Kind       record.Kind
	Extent     record.Extent
	Attachment uint64
}

func outlineOf(h *record.Header) Outline { return Outline{h.Seq, h.Kind, h.Extent(), h.Attachment} }

// indexed is one record's entry in the index of a packed file.
type indexed struct {
	Outline
	sum    uint64 // the checksum of the record's header
	stored uint32 // bytes of payload
	// The index does not store at and offset, because they follow from the sizes of the earlier records.
	at     int64  // the position in the file
	offset uint64 // the total of record bytes written to the log, through this record
}

func (e *indexed) size() int64 { return record.HeaderSize + int64(e.stored) }

func (e *indexed) pos() record.Pos { return record.Pos{Seq: e.Seq, Sum: e.sum} }

func (e *indexed) appendTo(b []byte) []byte {
	b = append(b, byte(e.Kind))
	b = binary.LittleEndian.AppendUint64(b, e.sum)
	for _, n := range [...]uint64{uint64(e.stored), uint64(e.Extent.Lo), uint64(e.Extent.Len()), e.Attachment} {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

// decode reads the stored fields from the start of b, and returns the rest of b.
func (e *indexed) decode(b []byte) (rest []byte, ok bool) {
	if len(b) < 1+sumLen {
		return nil, false
	}
	e.Kind = record.Kind(b[0])
	e.sum = binary.LittleEndian.Uint64(b[1:])
	b = b[1+sumLen:]
	var fields [4]uint64
	for i := range fields {
		value, n := binary.Uvarint(b)
		if n <= 0 {
			return nil, false
		}
		fields[i] = value
		b = b[n:]
	}
	e.stored = uint32(fields[0])
	e.Extent = record.Extent{Lo: int64(fields[1]), Hi: int64(fields[1] + fields[2])}
	e.Attachment = fields[3]
	return b, fields[0] <= record.MaxPayload && fields[1] <= record.MaxSize && fields[2] <= record.MaxSize
}

// indexPage is the position and size of an index page in a packed file. The size includes the page's checksum.
type indexPage struct{ at, size uint32 }

func (p indexPage) end() int64 { return int64(p.at) + int64(p.size) }

// packFile describes a packed file. It is immutable once a Log lists it: a write replaces it with a changed copy.
type packFile struct {
	number       uint32
	before       record.Pos // the position of the record that precedes the file's first record
	beforeOffset uint64     // the log's offset after that preceding record
	last         record.Pos
	lastOffset   uint64
	pages        []indexPage
	tail         []byte // the encoded index entries of the records after the last index page
	// cut is set once the file was truncated. It bars further appends, because a crash may still undo the truncation.
	// It is not stored.
	cut bool
}

func packKey(v record.VolumeID, number uint32) []byte {
	return binary.BigEndian.AppendUint32(volumeKey(keyPack, v), number)
}

func (f *packFile) clone() *packFile {
	c := *f
	c.pages = slices.Clone(f.pages)
	c.tail = slices.Clone(f.tail)
	return &c
}

// groupOf returns the group that holds record seq, counted from 0. A group is the groupRecords records that one index
// page describes.
func (f *packFile) groupOf(seq record.Seq) int { return int((seq - f.before.Seq - 1) / groupRecords) }

// firstOf returns the number of a group's first record.
func (f *packFile) firstOf(group int) record.Seq {
	return f.before.Seq + 1 + record.Seq(group*groupRecords)
}

// pageBytes returns the size of the index pages before a group.
func (f *packFile) pageBytes(group int) (n int64) {
	for _, p := range f.pages[:min(group, len(f.pages))] {
		n += int64(p.size)
	}
	return n
}

// size returns the length that the packed file must have on disk, in bytes: its records and its index pages.
func (f *packFile) size() int64 {
	return int64(f.lastOffset-f.beforeOffset) + f.pageBytes(len(f.pages))
}

// firstBeyond returns the first record that may be unreadable if the file has only size bytes. A group needs its
// index page, which follows its records.
func (f *packFile) firstBeyond(size int64) record.Seq {
	whole := 0
	for whole < len(f.pages) && f.pages[whole].end() <= size {
		whole++
	}
	return f.firstOf(whole)
}

// tailRecords returns the number of records after the last index page. It is negative if the last page describes fewer
// than groupRecords records.
func (f *packFile) tailRecords() int {
	return int(f.last.Seq-f.before.Seq) - len(f.pages)*groupRecords
}

// full reports whether the file takes no more records. limit is the most bytes of records that a file should hold.
func (f *packFile) full(limit int64) bool {
	inTail := f.tailRecords()
	return f.cut || inTail < 0 || inTail >= groupRecords || len(f.pages) >= packPagesMax || int64(f.lastOffset-f.beforeOffset) >= limit
}

// add notes that r is appended to the file. It returns the index page that must follow r, or nil.
func (f *packFile) add(r *record.Record, limit int64) (page []byte) {
	e := indexed{Outline: outlineOf(&r.Header), sum: r.Sum, stored: r.Stored}
	f.tail = e.appendTo(f.tail)
	f.last = r.Pos()
	f.lastOffset += uint64(len(r.Raw))
	if !f.full(limit) {
		return nil
	}
	page = binary.LittleEndian.AppendUint64(f.tail, pageSum(r.Volume, f.firstOf(len(f.pages)), f.tail))
	f.pages = append(f.pages, indexPage{uint32(f.size()), uint32(len(page))})
	f.tail = nil
	return page
}

// pageSum returns the checksum of an index page. The checksum also covers the volume and the page's first record
// number, so that a page of another file is rejected.
func pageSum(v record.VolumeID, first record.Seq, index []byte) uint64 {
	return xxh3.HashSeed(index, xxh3.Hash(v[:])^uint64(first))
}

// decodeGroup decodes index, the entries of the group that holds record first, and returns those of the records
// first..last. It stops at the end of that group.
func (f *packFile) decodeGroup(index []byte, first, last record.Seq) ([]indexed, error) {
	group := f.groupOf(first)
	last = min(last, f.last.Seq, f.firstOf(group+1)-1)
	at := int64(0)
	if group > 0 {
		at = f.pages[group-1].end()
	}
	offset := f.beforeOffset + uint64(at-f.pageBytes(group))
	list := make([]indexed, 0, last+1-first)
	for seq := f.firstOf(group); seq <= last; seq++ {
		e := indexed{Outline: Outline{Seq: seq}, at: at}
		rest, ok := e.decode(index)
		if !ok {
			return nil, fmt.Errorf("%w: the index has no valid entry for record %d", record.ErrCorrupt, seq)
		}
		index = rest
		at += e.size()
		offset += uint64(e.size())
		e.offset = offset
		if seq >= first {
			list = append(list, e)
		}
	}
	return list, nil
}

// endingWith returns a copy of f that is truncated after the last record in kept. kept holds the index entries that
// remain of that record's group.
func (f *packFile) endingWith(kept []indexed) *packFile {
	last := kept[len(kept)-1]
	c := *f
	c.last = last.pos()
	c.lastOffset = last.offset
	c.pages = slices.Clone(f.pages[:f.groupOf(last.Seq)])
	c.tail = nil
	c.cut = true
	for i := range kept {
		c.tail = kept[i].appendTo(c.tail)
	}
	return &c
}

func (f *packFile) encode() []byte {
	le := binary.LittleEndian
	b := make([]byte, 0, packFixedLen+8*len(f.pages)+len(f.tail)+sumLen)
	for _, n := range [...]uint64{uint64(f.before.Seq), f.before.Sum, f.beforeOffset, uint64(f.last.Seq), f.last.Sum, f.lastOffset} {
		b = le.AppendUint64(b, n)
	}
	b = le.AppendUint32(b, uint32(len(f.pages)))
	for _, p := range f.pages {
		b = le.AppendUint32(le.AppendUint32(b, p.at), p.size)
	}
	b = append(b, f.tail...)
	return le.AppendUint64(b, xxh3.Hash(b))
}

func decodePackFile(key, b []byte) (*packFile, error) {
	le := binary.LittleEndian
	if len(key) != volumeKeyLen+4 || len(b) < packFixedLen+sumLen {
		return nil, fmt.Errorf("%w: %d bytes about a packed file", record.ErrCorrupt, len(b))
	}
	body := b[:len(b)-sumLen]
	if got, want := xxh3.Hash(body), le.Uint64(b[len(body):]); got != want {
		return nil, fmt.Errorf("%w: checksum of a packed file's entry is %016x, stored is %016x", record.ErrCorrupt, got, want)
	}
	f := &packFile{
		number: binary.BigEndian.Uint32(key[volumeKeyLen:]),
		before: record.Pos{Seq: record.Seq(le.Uint64(b)), Sum: le.Uint64(b[8:])}, beforeOffset: le.Uint64(b[16:]),
		last: record.Pos{Seq: record.Seq(le.Uint64(b[24:])), Sum: le.Uint64(b[32:])}, lastOffset: le.Uint64(b[40:]),
	}
	pages := int(le.Uint32(b[48:]))
	rest := body[packFixedLen:]
	if pages < 0 || pages > packPagesMax || len(rest) < 8*pages || f.last.Seq <= f.before.Seq || f.last.Seq >= f.firstOf(pages+1) {
		return nil, fmt.Errorf("%w: a packed file with records %d..%d and %d index pages", record.ErrCorrupt, f.before.Seq+1, f.last.Seq, pages)
	}
	for range pages {
		f.pages = append(f.pages, indexPage{le.Uint32(rest), le.Uint32(rest[4:])})
		rest = rest[8:]
	}
	f.tail = slices.Clone(rest)
	return f, nil
}
