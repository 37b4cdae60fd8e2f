package archive

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/bits"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the records of a log segment. Does: says, in about six bytes for each record, which range the record changes
// and where in the segment it lies. Goes to: index.go, which stores summaries, and restore/view_open.go, which reads them.
//
// A summary divides the segment into pages of consecutive records. A reader downloads a single page, and verifies it by
// its checksum.
//
//	i64      the latest time of any record, little-endian
//	u8       shift: offsets and lengths are stored divided by 2^shift
//	for each page:
//	  uvarint  number of records
//	  uvarint  bytes of these records in the segment
//	  [16]     the beginning of the SHA-256 of these bytes
//	  for each record:
//	    uvarint  length * 4 + effect
//	    varint   only for writes and zeroes: the offset, counted from the end of the range before

const (
	// pageBytes is the stored size at which a page of records is closed. Smaller pages make the index larger, and
	// larger pages make a reader download more than it needs.
	pageBytes = 32 << 10
	// pagePlainBytes is the uncompressed size at which a page of records is closed. It bounds a reader's memory.
	pagePlainBytes = 1 << 20
	// pageBytesMax bounds the stored and the uncompressed size of a page, whose last record may have the maximum size.
	pageBytesMax = pagePlainBytes + record.HeaderSize + record.MaxPayload
	shiftMax     = 12
)

// Effect is what a record does to a volume's content.
type Effect uint8

// The values of Effect.
const (
	EffectNone   Effect = 0
	EffectWrite  Effect = 1
	EffectZero   Effect = 2
	EffectResize Effect = 3 // the length is the new size
)

func effectOf(r *record.Record) Effect {
	switch {
	case r.Kind == record.KindWrite:
		return EffectWrite
	case r.Kind.ChangesImage():
		return EffectZero
	case r.Kind == record.KindResize:
		return EffectResize
	}
	return EffectNone
}

// Update is a record without its payload.
type Update struct {
	record.Extent
	Seq    record.Seq // the record's number
	Effect Effect     // what the record does to the volume
}

// pageSum verifies a page. It needs no key, because the index that holds it is encrypted if the archive is.
type pageSum [16]byte

// SegmentPage is a run of records within a log segment. It has no pointers, because a View has very many.
type SegmentPage struct {
	First      record.Seq // the number of the page's first record
	sum        pageSum
	off, Bytes int32 // the page's offset and length in the content of its segment
	PlainBytes int32 // the uncompressed size of the page's writes
}

// Summary describes the records of one log segment.
type Summary []byte

// Summarize returns the summary of the records of a log segment.
func Summarize(recs []*record.Record) Summary {
	latest := int64(math.MinInt64)
	shift := shiftMax
	for _, r := range recs {
		latest = max(latest, r.Time)
		if effectOf(r) != EffectNone {
			shift = min(shift, bits.TrailingZeros64(uint64(r.Offset|r.Length)))
		}
	}
	b := binary.LittleEndian.AppendUint64(nil, uint64(latest))
	b = append(b, byte(shift))
	end := int64(0)
	for len(recs) > 0 {
		count, stored, sum := firstPage(recs)
		b = binary.AppendUvarint(b, uint64(count))
		b = binary.AppendUvarint(b, uint64(stored))
		b = append(b, sum[:]...)
		for _, r := range recs[:count] {
			does := effectOf(r)
			if does == EffectNone {
				b = append(b, 0)
				continue
			}
			b = binary.AppendUvarint(b, uint64(r.Length>>shift)<<2|uint64(does))
			if does != EffectResize {
				b = binary.AppendVarint(b, (r.Offset-end)>>shift)
				end = r.Offset + r.Length
			}
		}
		recs = recs[count:]
	}
	return b
}

// firstPage returns the number of records in the page with which recs begin, their bytes, and their sum.
func firstPage(recs []*record.Record) (count, stored int, sum pageSum) {
	h := sha256.New()
	for plain := int64(0); count < len(recs) && stored < pageBytes && plain < pagePlainBytes; count++ {
		r := recs[count]
		h.Write(r.Raw)
		stored += len(r.Raw)
		if r.Kind == record.KindWrite {
			plain += r.Length
		}
	}
	return count, stored, pageSum(h.Sum(nil))
}

// Latest returns the latest time of any record. The summary must have passed walk.
func (s Summary) Latest() int64 { return int64(binary.LittleEndian.Uint64(s)) }

// Walk checks the summary of log segment p. It passes each update to onUpdate, and after the updates of a page it
// passes the page to onPage.
func (s Summary) Walk(p LogSegment, onUpdate func(Update), onPage func(SegmentPage)) error {
	d := &summaryDecoder{rest: s}
	d.take(8)
	d.shift = d.take(1)[0]
	if d.shift > shiftMax {
		return fmt.Errorf("shift %d", d.shift)
	}
	seq := p.From.Seq
	off := uint64(0)
	for len(d.rest) > 0 && d.err == nil {
		count := d.uvarint()
		stored := d.uvarint()
		if count == 0 || stored > pageBytesMax || count > stored/record.HeaderSize || off+stored > segmentBytes {
			return fmt.Errorf("the summary lists an impossible page of %d records in %d bytes at %d", count, stored, off)
		}
		next := SegmentPage{First: seq + 1, sum: pageSum(d.take(len(pageSum{}))), off: int32(off), Bytes: int32(stored)}
		for range count {
			seq++
			u := d.update(seq)
			if u.Effect == EffectWrite && int64(next.PlainBytes)+u.Len() > pageBytesMax {
				return fmt.Errorf("record %d writes %d bytes", seq, u.Len())
			}
			if u.Effect == EffectWrite {
				next.PlainBytes += int32(u.Len())
			}
			onUpdate(u)
		}
		onPage(next)
		off += stored
	}
	if d.err == nil && seq != p.To.Seq {
		return fmt.Errorf("the summary of the log segment ends at record %d instead of %d", seq, p.To.Seq)
	}
	return d.err
}

// summaryDecoder reads the fields of a summary. After the first error it returns zeroes.
type summaryDecoder struct {
	rest  []byte
	err   error
	shift byte
	end   int64 // the end of the previous record's range
}

var errBadField = errors.New("a field is incomplete or out of range")

func (d *summaryDecoder) fail() {
	d.rest = nil
	d.err = errBadField
}

// take returns the next n bytes. n must be small.
func (d *summaryDecoder) take(n int) []byte {
	if len(d.rest) < n {
		d.fail()
		return make([]byte, n)
	}
	b := d.rest[:n]
	d.rest = d.rest[n:]
	return b
}

func (d *summaryDecoder) uvarint() uint64 {
	v, n := binary.Uvarint(d.rest)
	if n <= 0 {
		d.fail()
		return 0
	}
	d.rest = d.rest[n:]
	return v
}

func (d *summaryDecoder) varint() int64 {
	v, n := binary.Varint(d.rest)
	if n <= 0 {
		d.fail()
		return 0
	}
	d.rest = d.rest[n:]
	return v
}

func (d *summaryDecoder) update(seq record.Seq) Update {
	tag := d.uvarint()
	most := int64(record.MaxSize) >> d.shift
	does := Effect(tag & 3)
	length := int64(tag >> 2)
	distance := int64(0)
	ranged := does == EffectWrite || does == EffectZero
	if ranged {
		distance = d.varint()
	}
	if length > most || distance > most || distance < -most {
		d.fail()
		return Update{Seq: seq}
	}
	lo := int64(0)
	if ranged {
		lo = d.end + distance<<d.shift
		d.end = lo + length<<d.shift
	}
	if lo < 0 || d.end > record.MaxSize {
		d.fail()
		return Update{Seq: seq}
	}
	return Update{record.Extent{Lo: lo, Hi: lo + length<<d.shift}, seq, does}
}
