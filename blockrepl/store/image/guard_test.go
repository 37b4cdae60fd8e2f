package image

import (
	"errors"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
)

// countdown is a Guard that gives its disk up after some calls. It keeps the call that it abandons.
type countdown struct {
	left      int
	abandoned func()
}

var errGivenUp = errors.New("given up")

func (g *countdown) Run(f func()) error {
	if g.left--; g.left == -1 {
		g.abandoned = f
	}
	if g.left >= 0 {
		f()
	}
	return g.Err()
}

func (g *countdown) Err() error {
	if g.left < 0 {
		return errGivenUp
	}
	return nil
}

func (g *countdown) Try(f func()) error    { return g.Run(f) }
func (g *countdown) Finish(f func()) error { f(); return nil }
func (g *countdown) Synced()               {}

func TestGuardedImageHoldsWhatWasWritten(t *testing.T) {
	const size = 4 << 20
	im, model, rnd := summed(sparse(t, size)), make([]byte, size), seeded(t)
	im.UseGuard(&countdown{left: 1 << 30})
	for range 20 {
		changes := []Change{anyChange(rnd, size)}
		for i := range int64(2 * scatterLeast) {
			changes = append(changes, write(i*2*block, fill(block, byte(rnd.Uint32()))))
		}
		applyAll(t, im, changes[:1]...)
		applyAll(t, im, changes[1:]...)
		replay(model, changes)
	}
	wantWhole(t, im, model)
}

func TestAbandonedReadIsNoDamageAndLeavesItsBufferAlone(t *testing.T) {
	for name, call := range map[string]func(*Image, []byte) error{
		"a read":          func(im *Image, p []byte) error { return im.ReadAt(p, 0) },
		"an inspection":   func(im *Image, p []byte) error { _, err := im.Inspect(p, 0, false); return err },
		"a partial write": func(im *Image, _ []byte) error { return im.Apply([]Change{write(512, fill(512, 2))}) },
	} {
		im, g, p := summed(sparse(t, 1<<20)), &countdown{}, make([]byte, block)
		applyAll(t, im, write(0, fill(block, 1)))
		im.UseGuard(g)
		err := call(im, p)
		if _, damaged := errors.AsType[*DamageError](err); damaged || !errors.Is(err, ErrFailed) || im.sumOf(0) == sums.Bad {
			t.Errorf("%s: %v, and the block's sum is %v", name, err, im.sumOf(0))
		}
		if g.abandoned(); p[0] != 0 {
			t.Errorf("%s: the abandoned call has changed the caller's buffer", name)
		}
	}
}

func TestTryLeavesADiskAloneThatWasGivenUp(t *testing.T) {
	im, calls := sparse(t, block), 0
	count := func() { calls++ }
	im.Try(count)
	im.UseGuard(&countdown{left: 1})
	im.Try(count)
	if im.Try(count); calls != 2 {
		t.Errorf("got %d calls, want the 2 before the disk was given up", calls)
	}
}
