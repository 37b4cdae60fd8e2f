package image

import (
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

func mirror(t *testing.T, from, to *Image) *Mirror {
	t.Helper()
	m, err := from.Mirror(to)
	succeed(t, err)
	return m
}

// pass copies to the end of the pass, and calls between after each step.
func pass(t *testing.T, m *Mirror, between func()) {
	t.Helper()
	for {
		step, err := m.Next()
		if succeed(t, err); step.Bytes == 0 {
			return
		}
		between()
	}
}

func commits() (bool, error) { return true, nil }

// finish completes a move, and closes the old store.
func finish(t *testing.T, m *Mirror) {
	t.Helper()
	for m.Left() > 0 {
		pass(t, m, func() {})
	}
	if done, err := m.Switch(commits); !done {
		t.Fatalf("no switch: %v", err)
	}
	succeed(t, m.to.Close())
}

func TestMoveKeepsEveryChangeAndResize(t *testing.T) {
	const size = 3<<20 + 3*sector
	rnd, im, model := seeded(t), summed(sparse(t, size)), make([]byte, size)
	change := func() {
		c := anyChange(rnd, im.Size())
		switch rnd.IntN(12) {
		case 0:
			to := size - rnd.Int64N(2<<20)&^(sector-1)
			succeed(t, im.Resize(to, nil))
			model = append(model, make([]byte, size)...)[:to]
			return
		case 1:
			c = trim(c.Off, im.Size()-c.Off)
		case 2, 3:
			c = write(c.Off, fill(im.Size()-c.Off, 7))
		}
		applyAll(t, im, c)
		replay(model, []Change{c})
	}
	for _, to := range []*Image{sparse(t, size), mem(t, &memFile{}, size), sparse(t, size)} {
		m, changes := mirror(t, im, to), 0
		for range 3 {
			change()
			pass(t, m, func() {
				if changes++; changes < 20 {
					change()
				}
			})
		}
		finish(t, m)
		wantWhole(t, im, model)
	}
}

func TestMoveKeepsHoles(t *testing.T) {
	const size = 1 << 30
	im := summed(sparse(t, size))
	applyAll(t, im, write(0, fill(4<<20, 1)), write(700<<20, fill(block, 2)))
	m, steps := mirror(t, im, sparse(t, size)), 0
	pass(t, m, func() { steps++ })
	applyAll(t, im, trim(0, 512<<20))
	finish(t, m)
	if u, err := im.Usage(); err != nil || u.Allocated > 1<<20 || steps > 20 {
		t.Errorf("%d bytes are allocated after %d steps (%v)", u.Allocated, steps, err)
	}
	found, err := im.Inspect(make([]byte, size), 0, true)
	if succeed(t, err); found.Damage != nil {
		t.Error(found.Damage)
	}
}

func TestMoveLeavesRotVisible(t *testing.T) {
	im := summed(sparse(t, 8*block))
	applyAll(t, im, write(0, fill(4*block, 1)))
	rot(t, im, block)
	rot(t, im, 6*block)
	finish(t, mirror(t, im, sparse(t, 8*block)))
	wantDamage(t, im.ReadAt(make([]byte, 8*block), 0), blocks(1, 2), blocks(6, 7))
}

func TestMoveCarriesRepairs(t *testing.T) {
	im := summed(sparse(t, 2*block))
	applyAll(t, im, write(0, fill(2*block, 1)))
	rot(t, im, 0)
	rot(t, im, block)
	m := mirror(t, im, sparse(t, 2*block))
	pass(t, m, func() {})
	_, err := im.Restore(fill(block, 1), 0)
	succeed(t, err, im.Repair(block, fill(block, 1)))
	finish(t, m)
	wantWhole(t, im, fill(2*block, 1))
}

func TestMoveGivesUpOnlyBlocksThatAreKnownBad(t *testing.T) {
	f := &badSector{}
	im := summed(at(t, Options{Path: "mem", Size: 2 * block, OpenFile: func() (File, error) { return f, nil }}))
	applyAll(t, im, write(0, fill(2*block, 1)))
	f.bad = blocks(1, 2)
	m := mirror(t, im, sparse(t, 2*block))
	_, err := m.Next()
	wantDamage(t, err, f.bad)
	m.Close()
	succeed(t, im.MarkBad(block, block))
	finish(t, mirror(t, im, sparse(t, 2*block)))
	wantDamage(t, im.ReadAt(make([]byte, 2*block), 0), blocks(1, 2))
}

func TestImageOnAFullDiskCanMove(t *testing.T) {
	f := &memFile{}
	im, changes := summed(mem(t, f, 4*block)), []Change{write(0, fill(4*block, 1))}
	f.fault = func(int) error { return syscall.ENOSPC }
	if err := im.Apply(changes); !errors.Is(err, ErrNoSpace) {
		t.Fatal(err)
	}
	f.fault = nil
	finish(t, mirror(t, im, sparse(t, 4*block)))
	applyAll(t, im, changes...)
	wantWhole(t, im, fill(4*block, 1))
}

func TestSwitchNeedsEveryBlockAndACommit(t *testing.T) {
	im := summed(sparse(t, block))
	m := mirror(t, im, sparse(t, block))
	pass(t, m, func() {})
	applyAll(t, im, write(0, fill(block, 1)))
	if done, err := m.Switch(commits); done || err != nil {
		t.Fatalf("with a block left: %v, %v", done, err)
	}
	pass(t, m, func() {})
	if done, err := m.Switch(func() (bool, error) { return false, syscall.EIO }); done || err == nil {
		t.Fatalf("without a commit: %v, %v", done, err)
	}
	wantWhole(t, im, fill(block, 1))
	_, _ = m.Switch(func() (bool, error) { return true, syscall.EIO })
	if err := im.Apply([]Change{zero(0, block)}); !errors.Is(err, ErrFailed) {
		t.Errorf("a change after a commit that may not last: %v", err)
	}
}

func TestCheckReadsTheNewStoreAfterAMove(t *testing.T) {
	im := summed(sparse(t, block))
	r, p := uncached{im: im}, pageAligned(block)
	defer r.close()
	succeed(t, r.readAt(p, 0))
	finish(t, mirror(t, im, sparse(t, block)))
	applyAll(t, im, write(0, fill(block, 1)))
	if succeed(t, r.readAt(p, 0)); record.IsZero(p) {
		t.Error("it has read the old file")
	}
}

func TestThrottleDelaysAChangeOnlyBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		im := mem(t, &memFile{}, block)
		m, began := mirror(t, im, mem(t, &memFile{}, block)), time.Now()
		m.Throttle(0, time.Second)
		applyAll(t, im, zero(0, block))
		time.AfterFunc(time.Millisecond, m.Close)
		if applyAll(t, im, zero(0, block)); time.Since(began) != time.Second+time.Millisecond {
			t.Errorf("two changes took %v", time.Since(began))
		}
	})
}
