package snapshot

import (
	"math/rand/v2"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: each randomly overwritten block was a segment of its own, so a backup read each separately.
func TestBlocksReplacedAtRandomAreOneRunOfData(t *testing.T) {
	const size, half = 1 << 20, 1 << 19
	r := fileRig(t, size)
	r.write(0, half, 1) // the rest is a hole
	r.take("a")
	for _, block := range rand.New(rand.NewPCG(1, 1)).Perm(half / 4096)[:40] {
		r.write(int64(block)*4096, 4096, 2)
	}
	r.write(half+64<<10, 4096, 3)
	v, err := r.Look(r.Snapshots()[0])
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	for _, limit := range []int{1, 2, 100} {
		at, runs := int64(0), 0
		for at < size {
			list, err := v.Segments(at, size, limit)
			if err != nil || len(list) == 0 || len(list) > limit {
				t.Fatalf("at %d: %v, %v, want 1 to %d segments", at, list, err, limit)
			}
			for i, s := range list {
				if s.Lo != at || s.Hi <= at || i > 0 && list[i-1].Zero == s.Zero {
					t.Fatalf("segments %v do not follow each other, or neighbours are alike", list)
				}
				b := make([]byte, s.Len())
				if err := v.ReadAt(b, at); err != nil || s.Zero && !record.IsZero(b) {
					t.Errorf("%v reads as something else, or %v", s, err)
				}
				at = s.Hi
				runs++
			}
			if at == half && runs != 1 {
				t.Errorf("the data are %d segments, want 1", runs)
			}
		}
		if runs > 4 { // the data, a hole, its replaced part, the rest
			t.Errorf("%d segments, want 4 at most", runs)
		}
	}
}
