package snapshot

import (
	"testing"

	"pgregory.net/rapid"
)

// The set of blocks against a plain map.
func TestBlockSetHoldsExactlyTheAddedBlocks(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const size = 3*pageBlocks + 100
		var b blocks
		plain := make([]bool, size)
		place := rapid.OneOf(rapid.Int64Range(0, size), rapid.Int64Range(0, 200), rapid.SampledFrom([]int64{0, pageBlocks, 2 * pageBlocks, size}))
		for range rapid.IntRange(1, 10).Draw(t, "adds") {
			lo, hi := place.Draw(t, "lo"), place.Draw(t, "hi")
			b.add(lo, hi)
			for i := lo; i < hi; i++ {
				plain[i] = true
			}
		}
		for range 20 {
			lo, hi, in := place.Draw(t, "from"), place.Draw(t, "to"), rapid.Bool().Draw(t, "in")
			want := lo
			for want < hi && plain[want] != in {
				want++
			}
			if got := b.next(lo, hi, in); lo < hi && got != want {
				t.Fatalf("first block of [%d,%d) that is in the set (%v): %d, want %d", lo, hi, in, got, want)
			}
		}
	})
}
