package record

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/zeebo/xxh3"
)

// A record is made in two steps, so that the costly one runs in parallel:
//
//	connection's goroutine   NewWrite …   payload compressed and summed, Raw laid out
//	                         (sets Volume, Origin, Attachment, Operation)
//	volume's goroutine       Seal         number, epoch, prev, time; header sum of 120 bytes
//
// In between it is unnumbered: Raw has space for the header, which is not yet valid. SealDraft makes that header
// valid for transfer to the master, which calls Seal on the result of DecodeDraft.

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// NewWrite makes an unnumbered write of data at offset, 1 <= len(data) <= MaxPayload. It takes ownership of
// data, which the caller must not use again. Incompressible data from Alloc is not copied. All-zero data becomes
// a KindZero.
func NewWrite(offset int64, data []byte) *Record { return newWrite(offset, data, CodecS2, minSaving) }

// NewSmallestWrite is NewWrite for a payload that will wait for a slow network. It takes about three times as long, and
// saves about a fifth more.
func NewSmallestWrite(offset int64, data []byte) *Record {
	return newWrite(offset, data, CodecZstd, minSaving)
}

// NewClonedWrite is NewWrite for a payload that the image can reflink, and so write only once, if it stays
// uncompressed. It compresses only if that saves at least a quarter.
func NewClonedWrite(offset int64, data []byte) *Record {
	return newWrite(offset, data, CodecS2, reflinkSaving)
}

func newWrite(offset int64, data []byte, most Codec, least saving) *Record {
	length := int64(len(data))
	checkExtent(offset, length, MaxPayload)
	if IsZero(data) {
		Free(data)
		return NewZero(offset, length)
	}
	codec, stored := pack(data, most, least)
	r := unnumbered(Header{Kind: KindWrite, Codec: codec, Offset: offset, Length: length}, stored)
	if codec != CodecNone {
		r.plain = data
	}
	return r
}

// NewStored makes an unnumbered write whose payload is already encoded with codec c, as in a Chunk or another
// record. length is its uncompressed size. It takes ownership of stored as NewWrite does, and returns ErrCorrupt
// unless stored declares length bytes.
func NewStored(offset, length int64, c Codec, stored []byte) (*Record, error) {
	h := Header{Kind: KindWrite, Codec: c, Offset: offset, Length: length, Stored: uint32(len(stored))}
	if len(stored) > MaxPayload {
		return nil, fmt.Errorf("%w: payload of %d bytes, at most %d are allowed", ErrCorrupt, len(stored), MaxPayload)
	}
	if err := h.validateKind(); err != nil {
		return nil, err
	}
	if err := checkPacked(c, stored, length); err != nil {
		return nil, err
	}
	return unnumbered(h, stored), nil
}

// NewZero makes an unnumbered record that zeroes length bytes at offset.
func NewZero(offset, length int64) *Record {
	checkExtent(offset, length, MaxSize)
	return unnumbered(Header{Kind: KindZero, Offset: offset, Length: length}, nil)
}

// NewTrim makes a record, still without a sequence number, that zeroes length bytes at offset. Unlike with NewZero, the
// range may become a hole.
func NewTrim(offset, length int64) *Record {
	checkExtent(offset, length, MaxSize)
	return unnumbered(Header{Kind: KindTrim, Offset: offset, Length: length}, nil)
}

// NewResize makes an unnumbered change of the volume's size, in bytes.
func NewResize(size int64) *Record {
	if size < 0 || size > MaxSize {
		panic(fmt.Sprintf("record: bug: resize to %d", size))
	}
	return unnumbered(Header{Kind: KindResize, Length: size}, nil)
}

// NewState makes an unnumbered record of kind k (KindMembers, KindEpoch or
// KindMark) with a copy of payload, at most MaxState bytes.
func NewState(k Kind, payload []byte) *Record {
	if k != KindMembers && k != KindEpoch && k != KindMark || len(payload) > MaxState {
		panic(fmt.Sprintf("record: bug: %s record with %d bytes", k, len(payload)))
	}
	return unnumbered(Header{Kind: k, Length: int64(len(payload))}, append([]byte(nil), payload...))
}

func checkExtent(offset, length, lengthMax int64) {
	if offset < 0 || length < 1 || length > lengthMax || offset > MaxSize-length {
		panic(fmt.Sprintf("record: bug: extent of %d bytes at %d", length, offset))
	}
}

// unnumbered builds a record that has no sequence number yet from h and the stored payload. It computes the payload's
// checksum, and copies the payload only if its buffer has no room for the header.
func unnumbered(h Header, stored []byte) *Record {
	h.Stored = uint32(len(stored))
	h.PayloadSum = crc32.Checksum(stored, castagnoli)
	raw, ok := withHeadroom(stored)
	if !ok {
		p := Alloc(len(stored))
		copy(p, stored)
		raw, _ = withHeadroom(p)
	}
	return &Record{Header: h, Raw: raw}
}

// Seal numbers a record: it becomes the record after prev, in the given epoch, at time now (wall clock, ns since
// 1970). Volume, Origin, Attachment and Operation must already be set. Seal does not touch the payload. The
// record is immutable afterwards.
func (r *Record) Seal(e Epoch, prev Pos, now int64) {
	if r.Seq != 0 || len(r.Raw) != HeaderSize+int(r.Stored) {
		panic(fmt.Sprintf("record: bug: seal of record %d", r.Seq))
	}
	r.Epoch = e
	r.Seq = prev.Seq + 1
	r.Prev = prev.Sum
	r.Time = now
	if err := r.validate(); err != nil {
		panic(fmt.Sprintf("record: bug: seal of record %d: %v", r.Seq, err))
	}
	r.Sum = putHeader(r.Raw, &r.Header)
}

// SealDraft encodes the header of an unnumbered record into Raw, so that the record can be sent to the master, which
// calls DecodeDraft. Epoch, Seq and Prev stay zero. SealDraft may be called again after a change of Origin, Attachment
// or Operation. The master sends the numbered record back as a separate Record, and only that Record is applied.
func (r *Record) SealDraft() {
	Free(r.TakePlain())
	if r.Seq != 0 {
		panic(fmt.Sprintf("record: bug: record %d is already numbered", r.Seq))
	}
	r.Sum = 0
	if err := r.validateUnnumbered(); err != nil {
		panic(fmt.Sprintf("record: bug: seal of an unnumbered record: %v", err))
	}
	putHeader(r.Raw, &r.Header)
}

// putHeader encodes h into the first HeaderSize bytes of b and returns the header sum.
func putHeader(b []byte, h *Header) uint64 {
	b = b[:HeaderSize]
	le := binary.LittleEndian
	le.PutUint32(b[0:], magic)
	b[4] = byte(h.Kind)
	b[5] = byte(h.Codec)
	le.PutUint16(b[6:], h.Flags)
	le.PutUint16(b[8:], HeaderSize)
	le.PutUint16(b[10:], 0)
	le.PutUint32(b[12:], h.Stored)
	copy(b[16:32], h.Volume[:])
	le.PutUint64(b[32:], h.Epoch.Counter)
	copy(b[40:48], h.Epoch.Server[:])
	le.PutUint64(b[48:], uint64(h.Seq))
	copy(b[56:64], h.Origin[:])
	le.PutUint64(b[64:], h.Attachment)
	le.PutUint64(b[72:], h.Operation)
	le.PutUint64(b[80:], uint64(h.Time))
	le.PutUint64(b[88:], uint64(h.Offset))
	le.PutUint64(b[96:], uint64(h.Length))
	le.PutUint32(b[104:], h.PayloadSum)
	le.PutUint32(b[108:], 0)
	le.PutUint64(b[112:], h.Prev)
	sum := xxh3.Hash(b[:120])
	le.PutUint64(b[120:], sum)
	return sum
}
