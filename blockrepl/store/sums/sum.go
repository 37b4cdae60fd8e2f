package sums

import "github.com/zeebo/xxh3"

// BlockBytes is the size of the blocks that have a sum each.
const BlockBytes = 4096

// Sum is the checksum of one block, or one of the constants below. Copies with equal content have equal sums.
type Sum uint32

const (
	// Zero is the sum of a block of zeroes, whether it is a hole or was written.
	Zero Sum = iota
	// None marks a block without a sum. Any content passes.
	None
	// Bad marks a block that is known to be wrong. No content passes.
	Bad
	// unchanged is a placeholder in a leaf of changes: the block's sum has not changed since the last fold, and is in
	// the table's file. The value never leaves the package.
	unchanged
	firstOfData
)

var zeroHash = xxh3.Hash(make([]byte, BlockBytes))

// Of returns the sum of the block with that number. A volume's last block may be short. It counts as padded
// with zeroes, so that a resize does not change its sum.
func Of(block int64, p []byte) Sum {
	if len(p) < BlockBytes {
		padded := make([]byte, BlockBytes)
		copy(padded, p)
		p = padded
	}
	h := xxh3.Hash(p)
	if h == zeroHash {
		return Zero
	}
	s := Sum(mix(h+uint64(block)) >> 32)
	if s < firstOfData {
		s += firstOfData
	}
	return s
}

// Passes reports whether p is acceptable as the content of the block with that number: p matches the checksum s, or s
// is None.
func (s Sum) Passes(block int64, p []byte) bool { return s == None || s == Of(block, p) }

// mix is the finalizer of SplitMix64.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// Digest summarizes the sums of a range. Copies whose sums are equal there have equal digests.
type Digest struct {
	Hash      uint64 // of the sums of data; 0 if there is none. The hashes of adjacent ranges add up.
	None, Bad int64  // how many blocks have no checksum, and how many are known to be bad
}

// Digest returns the digest of the blocks [lo, hi). Holes take no time.
func (t *Table) Digest(lo, hi int64) (d Digest) {
	patched := t.Patched(lo, hi)
	for r := range t.Runs(lo, hi) {
		if len(patched) > 0 && patched[0] == r.Lo {
			r.Sum, patched = Bad, patched[1:]
		}
		switch r.Sum {
		case Zero:
		case None:
			d.None += r.Hi - r.Lo
		case Bad:
			d.Bad += r.Hi - r.Lo
		default:
			for b := r.Lo; b < r.Hi; b++ {
				d.Hash += r.Sum.hashAt(b)
			}
		}
	}
	return d
}
