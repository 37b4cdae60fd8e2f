package record

import (
	"encoding/binary"
	"math/bits"
)

// Many large payloads mix zeroes with incompressible data: half-filled pages, padded archives, encrypted files
// with gaps. Scanning for the zeroes gives the same result as s2 in a quarter of the time, and yields the
// result's length before any of it is written.
//
// The result is an ordinary s2 block of literals, and of copies at distance 1.

const (
	// cell is the granularity of zero detection, in bytes.
	cell = 64
	// literalCost and zeroesCost are upper bounds, in bytes, on s2's overhead for a literal and on the size
	// of a run of zeroes.
	literalCost = 5
	zeroesCost  = 2 + 5*(MaxPayload>>23)
)

// packSparse compresses only the zeroes in data. It returns a buffer from Alloc, or nil if the saving is too
// small.
func packSparse(data []byte, least saving) []byte {
	zero, runs, left := zeroCells(make([]uint64, 0, 256), data)
	most := binary.MaxVarintLen32 + left + (runs+1)*(literalCost+1+zeroesCost)
	if most > least.mostStored(len(data)) {
		return nil
	}
	b := Alloc(most)[:0]
	b = binary.AppendUvarint(b, uint64(len(data)))
	done := 0
	for at := nextCell(zero, 0, 0); at < len(zero)*64; {
		end := nextCell(zero, at, ^uint64(0))
		lo := at * cell
		hi := end * cell
		b = appendLiteral(b, data[done:lo+1]) // the literal includes the run's first zero, which the copy then repeats
		lo++
		if done == 0 {
			// The first run starts with a copy of 4 bytes at distance 1. All later copies reuse that distance.
			b = append(b, tagCopy, 1)
			lo += 4
		}
		b = appendRepeat(b, hi-lo)
		done = hi
		at = nextCell(zero, end, 0)
	}
	if done < len(data) {
		b = appendLiteral(b, data[done:])
	}
	return b
}

// zeroCells appends to the bitmap zero one bit for each whole cell (64 bytes) of data, set if the cell is all zero. It
// also returns the number of runs of zero cells, and the number of bytes outside those runs.
func zeroCells(zero []uint64, data []byte) (_ []uint64, runs, left int) {
	left = len(data)
	before := uint64(0)
	for p := data; len(p) >= cell; {
		w := uint64(0)
		for i := 0; i < 64 && len(p) >= cell; i++ {
			w |= isZeroCell((*[cell]byte)(p)) << i
			p = p[cell:]
		}
		runs += bits.OnesCount64(w &^ (w<<1 | before))
		left -= bits.OnesCount64(w) * cell
		before = w >> 63
		zero = append(zero, w)
	}
	return zero, runs, left
}

// isZeroCell returns 1 if the cell is all zero, else 0. It avoids branches, which would be unpredictable.
func isZeroCell(p *[cell]byte) uint64 {
	le := binary.LittleEndian
	x := le.Uint64(p[0:]) | le.Uint64(p[8:]) | le.Uint64(p[16:]) | le.Uint64(p[24:]) |
		le.Uint64(p[32:]) | le.Uint64(p[40:]) | le.Uint64(p[48:]) | le.Uint64(p[56:])
	return (x|-x)>>63 ^ 1
}

// nextCell returns the first cell at or after at whose bit in the bitmap zero differs from like, which is all zeroes or
// all ones. It returns the bitmap's length in bits if there is none.
func nextCell(zero []uint64, at int, like uint64) int {
	for i := at / 64; i < len(zero); i++ {
		if w := (zero[i] ^ like) >> (at % 64); w != 0 {
			return at + bits.TrailingZeros64(w)
		}
		at = (i + 1) * 64
	}
	return len(zero) * 64
}

// The tags of s2's format that are used here. A copy whose distance is 0 repeats the last one.
const (
	tagLiteral = 0
	tagCopy    = 1
)

func appendLiteral(b, p []byte) []byte {
	switch n := len(p) - 1; {
	case n < 60:
		b = append(b, byte(n<<2|tagLiteral))
	case n < 1<<8:
		b = append(b, 60<<2|tagLiteral, byte(n))
	case n < 1<<16:
		b = append(b, 61<<2|tagLiteral, byte(n), byte(n>>8))
	case n < 1<<24:
		b = append(b, 62<<2|tagLiteral, byte(n), byte(n>>8), byte(n>>16))
	default:
		b = append(b, 63<<2|tagLiteral, byte(n), byte(n>>8), byte(n>>16), byte(n>>24))
	}
	return append(b, p...)
}

// appendRepeat appends to b the s2 codes that copy n bytes, at least 8, at the same distance as the previous copy.
func appendRepeat(b []byte, n int) []byte {
	for ; n >= 1<<24; n -= 1 << 23 {
		m := 1<<23 - 1<<16 - 4
		b = append(b, 7<<2|tagCopy, 0, byte(m), byte(m>>8), byte(m>>16))
	}
	n -= 4
	switch {
	case n < 1<<8+4:
		return append(b, 5<<2|tagCopy, 0, byte(n-4))
	case n < 1<<16+1<<8:
		n -= 1 << 8
		return append(b, 6<<2|tagCopy, 0, byte(n), byte(n>>8))
	}
	n -= 1 << 16
	return append(b, 7<<2|tagCopy, 0, byte(n), byte(n>>8), byte(n>>16))
}
