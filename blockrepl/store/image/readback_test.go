package image

import (
	"errors"
	"testing"
)

// A move deleted the only intact image, although the new disk had damaged its copy.
func TestMoveReadsBackWhatItWrote(t *testing.T) {
	const size = 2<<20 + 3*sector
	for _, damaged := range []int64{-1, 0, 1 << 20, size - 1} {
		from, to := summed(sparse(t, size)), sparse(t, size)
		succeed(t, from.Apply([]Change{write(0, fill(size, 7))}))
		m := mirror(t, from, to)
		pass(t, m, func() {})
		succeed(t, from.Apply([]Change{trim(BlockBytes, BlockBytes), write(2*BlockBytes, fill(BlockBytes, 8))}))
		pass(t, m, func() {})
		if damaged >= 0 {
			succeed(t, to.osFile().write([]byte{9}, damaged))
		}
		if err := m.Sync(); errors.Is(err, ErrNotKept) != (damaged >= 0) || damaged < 0 && err != nil {
			t.Errorf("damaged at %d: %v", damaged, err)
		}
	}
}
