// Package blockrun splits a range of a volume into runs of blocks that are alike, so that a copier can leave out the zeroes,
// or the blocks that its target has already.
package blockrun

import (
	"bytes"
	"iter"

	"github.com/blockrepl/blockrepl/journal/record"
)

// BlockBytes is the smallest run of zeroes that becomes a hole.
const BlockBytes = 4 << 10

// Split calls test once for each block of x, and yields the longest runs of blocks with the same answer, ascending.
// Blocks begin at the multiples of blockBytes, and are cut at the ends of x.
func Split(x record.Extent, blockBytes int64, test func(block record.Extent) bool) iter.Seq2[record.Extent, bool] {
	return func(yield func(record.Extent, bool) bool) {
		run := record.Extent{Lo: x.Lo, Hi: x.Lo}
		was := false
		for run.Hi < x.Hi {
			block := record.Extent{Lo: run.Hi, Hi: min(x.Hi, (run.Hi/blockBytes+1)*blockBytes)}
			is := test(block)
			if is != was && run.Len() > 0 {
				if !yield(run, was) {
					return
				}
				run.Lo = block.Lo
			}
			run.Hi = block.Hi
			was = is
		}
		if run.Len() > 0 {
			yield(run, was)
		}
	}
}

// Zeroes splits p, which lies at off, and says of each run whether it is all zeroes.
func Zeroes(p []byte, off int64) iter.Seq2[record.Extent, bool] {
	return Split(record.Extent{Lo: off, Hi: off + int64(len(p))}, BlockBytes, func(b record.Extent) bool {
		return record.IsZero(p[b.Lo-off : b.Hi-off])
	})
}

// Equal splits p, which lies at off, and says of each run whether other has the same bytes. other is at least as long as p.
func Equal(p, other []byte, off, blockBytes int64) iter.Seq2[record.Extent, bool] {
	return Split(record.Extent{Lo: off, Hi: off + int64(len(p))}, blockBytes, func(b record.Extent) bool {
		return bytes.Equal(p[b.Lo-off:b.Hi-off], other[b.Lo-off:b.Hi-off])
	})
}
