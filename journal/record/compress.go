package record

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"
)

// IsZero reports whether every byte of p is zero. For most payloads the first eight bytes give the answer. Otherwise p
// is compared with itself, shifted by one byte.
func IsZero(p []byte) bool {
	if len(p) >= 8 && binary.LittleEndian.Uint64(p) != 0 {
		return false
	}
	return len(p) == 0 || p[0] == 0 && bytes.Equal(p[:len(p)-1], p[1:])
}

// Pack compresses data when that saves at least an eighth of it. It returns CodecNone and data itself when it
// does not, and otherwise the stored bytes in a buffer of Alloc, which the caller owns.
func Pack(data []byte) (Codec, []byte) { return PackUpTo(data, CodecS2) }

// PackUpTo is like Pack, with the codec most or a weaker one.
func PackUpTo(data []byte, most Codec) (Codec, []byte) { return pack(data, most, minSaving) }

// saving is a threshold for compression: a payload is stored compressed only if that saves at least 1/saving of its
// size.
type saving int

func pack(data []byte, most Codec, least saving) (Codec, []byte) {
	switch {
	case most == CodecNone:
		return CodecNone, data
	case most == CodecZstd && len(data) >= zstdLeast: // without a guess, which knows only what s2 finds
		return packWith(CodecZstd, encodeZstd, data, least)
	}
	switch guess(data, least) {
	case sparse:
		if stored := packSparse(data, least); stored != nil {
			return CodecS2, stored
		}
		return CodecNone, data
	case dense:
		return CodecNone, data
	}
	return packWith(CodecS2, s2.Encode, data, least) //lint:ignore SA1019 S2 is a stored format, which every release reads
}

func packWith(c Codec, encode func(scratch, data []byte) []byte, data []byte, least saving) (Codec, []byte) {
	scratch := Alloc(len(data)) // the buffer's spare capacity holds s2's worst-case output
	out := encode(scratch, data)
	if len(out) > least.mostStored(len(data)) {
		Free(scratch)
		return CodecNone, data
	}
	// The scratch buffer is as large as the data, and records stay in rings and queues for a while. Copying the
	// few compressed bytes is cheaper than keeping it.
	stored := Alloc(len(out))
	copy(stored, out)
	Free(scratch)
	return c, stored
}

// mostStored returns the largest compressed size of n bytes that is worth storing.
func (s saving) mostStored(n int) int { return n - n/int(s) }

// compressibility is the expected gain from compressing a payload.
type compressibility uint8

const (
	good   compressibility = iota
	sparse                 // only its zeroes compress
	dense                  // incompressible
)

// guess samples data to estimate whether compressing it is worthwhile. Incompressible data costs s2 about as
// much as a copy. With zeroes in between it costs much more: for large writes, more than all other work
// together.
func guess(data []byte, least saving) compressibility {
	if len(data) < 64 {
		return dense
	}
	if len(data) <= sampleSize {
		return good
	}
	const piece = sampleSize / samples
	step := (len(data) - piece) / (samples - 1) / cell * cell // aligned with packSparse's cells
	sum := 0
	rest := 0
	for i := range samples {
		p := data[i*step:][:piece]
		_, _, left := zeroCells(make([]uint64, 0, piece/cell/64+1), p)
		rest += left
		switch n := s2.EstimateBlockSize(p); {
		case left == 0:
		case n < 0:
			sum += piece
		default:
			sum += n
		}
	}
	switch {
	case sum > least.mostStored(sampleSize):
		return dense
	// Only the zeroes compress; fewer than piece bytes of other data are too few to judge.
	case rest >= piece && sum > minSaving.mostStored(rest):
		return sparse
	}
	return good
}

// Unpack decompresses stored and appends the result to dst. Before it allocates, it returns ErrCorrupt unless
// stored declares exactly length bytes.
func Unpack(dst []byte, c Codec, stored []byte, length int) ([]byte, error) {
	if err := checkPacked(c, stored, int64(length)); err != nil {
		return dst, err
	}
	n := len(dst)
	switch c {
	case CodecNone:
		return append(dst, stored...), nil
	case CodecS2:
		dst = slices.Grow(dst, length)
		if _, err := s2.Decode(dst[n:n+length:n+length], stored); err != nil {
			return dst[:n], fmt.Errorf("%w: s2 payload of %d bytes: %w", ErrCorrupt, len(stored), err)
		}
		return dst[:n+length], nil
	default: // CodecZstd, because checkPacked has rejected all other codecs
		return decodeZstd(dst, stored, length)
	}
}

// checkPacked checks the decoded length that stored claims, without decompressing it.
func checkPacked(c Codec, stored []byte, length int64) error {
	var got int64
	switch c {
	case CodecNone:
		got = int64(len(stored))
	case CodecS2:
		n, err := s2.DecodedLen(stored)
		if err != nil {
			return fmt.Errorf("%w: s2 payload of %d bytes: %w", ErrCorrupt, len(stored), err)
		}
		got = int64(n)
	case CodecZstd:
		var h zstd.Header
		if err := h.Decode(stored); err != nil {
			return fmt.Errorf("%w: zstd payload of %d bytes: %w", ErrCorrupt, len(stored), err)
		}
		if !h.HasFCS || h.FrameContentSize > MaxPayload {
			return fmt.Errorf("%w: zstd payload of %d bytes: no or too large content size", ErrCorrupt, len(stored))
		}
		got = int64(h.FrameContentSize)
	default:
		return fmt.Errorf("%w: unknown codec %d", ErrCorrupt, c)
	}
	if got != length || length > MaxPayload {
		return fmt.Errorf("%w: %s payload of %d bytes holds %d, the header says %d", ErrCorrupt, c, len(stored), got, length)
	}
	return nil
}
