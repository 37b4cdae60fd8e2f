package restorer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/staging"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: restore_feed.go. Does: encodes a staging.Batch for a call, whose frame has the checksum. Goes to:
// restore_local.go, on each member.
//
// Little-endian. The route's path has the version.
//
//	for each change   u64 offset, u64 length, u32 stored bytes (0: zeroes), u8 codec; the stored bytes
//	then              the note
//	last              [16] key, [16] volume, u64 number, u16 length of the note, u8 last
const (
	changeHeader = 21
	batchTrailer = 43
	batchDataMax = 4 << 20 // bounds the data of a batch after decompression
)

var errBadBatch = errors.New("malformed batch of a restore")

// appendChange appends a write or a trim to a batch, which will wait for the network for about wait.
//
// Without a wait the data stays uncompressed, because the one goroutine that compresses would be the limit. For s2 even
// the wait of the shortest payload is enough, because a socket may hold much less than a batch.
func appendChange(b []byte, c image.Change, wait time.Duration) []byte {
	codec, stored := record.PackUpTo(c.Data, max(record.CodecFor(wait, 0), record.CodecFor(wait, batchBytes)))
	le := binary.LittleEndian
	b = le.AppendUint32(le.AppendUint64(le.AppendUint64(b, uint64(c.Off)), uint64(c.Len)), uint32(len(stored)))
	b = append(append(b, byte(codec)), stored...)
	if codec != record.CodecNone {
		record.Free(stored)
	}
	return b
}

// endBatch appends the note and the trailer of h to the changes already encoded in b.
func endBatch(b []byte, h *staging.Batch) []byte {
	le := binary.LittleEndian
	b = append(append(append(b, h.Note...), h.Key[:]...), h.Volume[:]...)
	b = le.AppendUint16(le.AppendUint64(b, h.Number), uint16(len(h.Note)))
	if h.Last {
		return append(b, 1)
	}
	return append(b, 0)
}

func isLast(batch []byte) bool { return batch[len(batch)-1] == 1 }

// decodeBatch returns a batch whose data may alias b.
func decodeBatch(b []byte) (*staging.Batch, error) {
	if len(b) < batchTrailer {
		return nil, errBadBatch
	}
	le := binary.LittleEndian
	t := b[len(b)-batchTrailer:]
	b = b[:len(b)-batchTrailer]
	end := len(b) - int(le.Uint16(t[40:]))
	if end < 0 {
		return nil, errBadBatch
	}
	h := &staging.Batch{Key: record.VolumeID(t), Volume: record.VolumeID(t[16:]), Number: le.Uint64(t[32:]), Note: string(b[end:]), Last: isLast(t)}
	plain := int64(0)
	for b = b[:end]; len(b) > 0; {
		if len(b) < changeHeader || int64(le.Uint32(b[16:])) > int64(len(b)-changeHeader) {
			return nil, errBadBatch
		}
		c := image.Change{Kind: record.KindTrim, Off: int64(le.Uint64(b)), Len: int64(le.Uint64(b[8:]))}
		codec := record.Codec(b[20])
		stored := b[changeHeader:][:le.Uint32(b[16:])]
		b = b[changeHeader+len(stored):]
		if len(stored) > 0 {
			if c.Len <= 0 || c.Len > batchDataMax-plain {
				return nil, errBadBatch
			}
			c.Kind = record.KindWrite
			c.Data = stored
			plain += c.Len
			if codec != record.CodecNone || int64(len(stored)) != c.Len {
				var err error
				if c.Data, err = record.Unpack(nil, codec, stored, int(c.Len)); err != nil {
					return nil, fmt.Errorf("%w: %w", errBadBatch, err)
				}
			}
		}
		h.Changes = append(h.Changes, c)
	}
	return h, nil
}
