package record

import "sync/atomic"

// Habit tracks whether the small payloads of one writer compress, so that futile attempts can be skipped. An attempt
// costs a tenth of a small write, and is wasted on encrypted or compressed data. The zero value is ready to use, and
// safe for concurrent use.
type Habit struct {
	dense atomic.Int64 // payloads since the last one that compressed
}

const (
	// After habitAfter incompressible payloads in a row, only one in habitTry is tried, which is enough to
	// notice compressible data again.
	habitAfter = 32
	habitTry   = 8
)

// NewWrite is like the package's NewWrite, but may store a small payload without trying to compress it.
func (h *Habit) NewWrite(offset int64, data []byte) *Record {
	if len(data) > sampleSize {
		return NewWrite(offset, data) // NewWrite samples a large payload, so a futile attempt costs little
	}
	if n := h.dense.Add(1); n > habitAfter && n%habitTry != 0 && !IsZero(data) {
		checkExtent(offset, int64(len(data)), MaxPayload)
		return unnumbered(Header{Kind: KindWrite, Codec: CodecNone, Offset: offset, Length: int64(len(data))}, data)
	}
	r := NewWrite(offset, data)
	if r.Codec != CodecNone {
		h.dense.Store(0)
	}
	return r
}
