package record

import (
	"bytes"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"
)

// CodecFor returns the strongest codec that compresses n bytes in less time than they will wait for the network anyway.
// That choice regulates itself: if the processors become the limit, the wait shrinks. The codecs are numbered by strength.
func CodecFor(wait time.Duration, n int) Codec {
	switch perByte := float64(wait) / float64(max(n, waitBytesLeast)); {
	case n >= zstdLeast && perByte >= zstdNanos:
		return CodecZstd
	case perByte >= s2Nanos:
		return CodecS2
	}
	return CodecNone
}

// zstdEncoders holds encoders that are used as streams. EncodeAll would make a channel at its first call, which
// testing/synctest bubbles must not share.
var zstdEncoders = sync.Pool{New: func() any {
	return must(zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
		zstd.WithEncoderCRC(false), zstd.WithWindowSize(zstdWindow)))
}}

// zstdDecoder decodes on all processors at once. It has no goroutines, and allocates its buffers at their first use.
var zstdDecoder = must(zstd.NewReader(nil, zstd.WithDecoderConcurrency(0),
	zstd.WithDecoderMaxMemory(MaxPayload), zstd.WithDecodeAllCapLimit(true)))

func must[T any](v T, err error) T {
	if err != nil {
		panic(fmt.Sprintf("record: bug: zstd: %v", err))
	}
	return v
}

// encodeZstd compresses data, which has at least zstdLeast bytes, into scratch if that is large enough. The frame states
// its content's size, as checkPacked demands.
func encodeZstd(scratch, data []byte) []byte {
	e := zstdEncoders.Get().(*zstd.Encoder)
	defer zstdEncoders.Put(e)
	out := bytes.NewBuffer(scratch[:0])
	e.ResetContentSize(out, int64(len(data)))
	must(e.Write(data))
	return must(out, e.Close()).Bytes()
}

// decodeZstd appends to dst the length bytes that stored holds.
func decodeZstd(dst, stored []byte, length int) ([]byte, error) {
	n := len(dst)
	dst = slices.Grow(dst, length)
	out, err := zstdDecoder.DecodeAll(stored, dst[:n:n+length])
	if err != nil {
		return dst, fmt.Errorf("%w: zstd payload of %d bytes: %w", ErrCorrupt, len(stored), err)
	}
	if len(out) != n+length {
		return dst, fmt.Errorf("%w: zstd payload of %d bytes gave %d, want %d", ErrCorrupt, len(stored), len(out)-n, length)
	}
	if length > 0 && &out[n] != &dst[:n+1][n] {
		copy(dst[n:n+length], out[n:])
	}
	return dst[:n+length], nil // with dst's capacity, by which Free knows its buffers
}
