package image

import (
	"bytes"
	"errors"
	"iter"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

func wantExtents(t *testing.T, walk iter.Seq2[record.Extent, error], want ...record.Extent) {
	t.Helper()
	var got []record.Extent
	for x, err := range walk {
		succeed(t, err)
		got = append(got, x)
	}
	if !slices.Equal(got, want) {
		t.Errorf("the walk yields %v, want %v", got, want)
	}
}

// metered counts what a disk is asked for.
type metered struct {
	disk
	read, mapped atomic.Int64
}

func (d *metered) readAt(p []byte, off int64) error {
	d.read.Add(int64(len(p)))
	return d.disk.readAt(p, off)
}

func (d *metered) segment(off, end int64) (int64, bool, error) {
	d.mapped.Add(1)
	return d.disk.segment(off, end)
}

func TestWalkPassesOverNothingButZeroes(t *testing.T) {
	const size = 40*block + 3*sector
	kinds(t, size, func(t *testing.T, open func(testing.TB) *Image) {
		rnd, im, model := seeded(t), summed(open(t)), make([]byte, size)
		for round := range 100 {
			changes := []Change{anyChange(rnd, size), trim(rnd.Int64N(36)*block, 4*block)}
			applyAll(t, im, changes...)
			replay(model, changes)
			if round%25 == 24 {
				succeed(t, im.Forget(rnd.Int64N(30)*block, 10*block))
			}
			lo := rnd.Int64N(size)
			x, longest := record.Extent{Lo: lo, Hi: lo + 1 + rnd.Int64N(size-lo)}, (1+rnd.Int64N(5))*block
			for _, walk := range []iter.Seq2[record.Extent, error]{im.Data(x, longest), im.Stored(x, longest)} {
				passed := x.Lo
				for found, err := range walk {
					succeed(t, err)
					whole := (found.Lo == x.Lo || found.Lo%block == 0) && (found.Hi == x.Hi || found.Hi%block == 0)
					if !whole || found.Len() <= 0 || found.Len() > longest || found.Lo < passed || !record.IsZero(model[passed:found.Lo]) {
						t.Fatalf("the walk over %v yields %v after %d", x, found, passed)
					}
					passed = found.Hi
				}
				if !record.IsZero(model[passed:x.Hi]) {
					t.Fatalf("the walk over %v ends at %d", x, passed)
				}
			}
			p := fill(x.Len(), 0xee)
			if err := im.ReadSparse(p, x.Lo); err != nil || !bytes.Equal(p, model[x.Lo:x.Hi]) {
				t.Fatalf("ReadSparse of %v differs (%v)", x, err)
			}
		}
	})
}

func TestDataFindsSingleBlocksOnEveryStore(t *testing.T) {
	kinds(t, 64*block, func(t *testing.T, open func(testing.TB) *Image) {
		im := summed(open(t))
		applyAll(t, im, write(block, fill(block, 1)), write(8*block, fill(4*block, 0)), write(20*block+5, []byte{1}))
		wantExtents(t, im.Data(blocks(0, 64), 0), blocks(1, 2), blocks(20, 21))
		for _, err := range im.Data(blocks(0, 65), 0) {
			if !errors.Is(err, ErrRange) {
				t.Errorf("a walk beyond the end: %v", err)
			}
		}
	})
}

func TestWalkHidesNoDamage(t *testing.T) {
	all, im := blocks(0, 64), summed(sparse(t, 64*block))
	applyAll(t, im, write(block, fill(block, 1)))
	succeed(t, im.disk.zero(block, block, true), im.MarkBad(10*block, block))
	rot(t, im, 20*block)
	wantExtents(t, im.Data(all, 0), blocks(1, 2), blocks(10, 11))
	wantExtents(t, im.Stored(all, 0), blocks(1, 2), blocks(10, 11), blocks(20, 21))
	p := make([]byte, all.Len())
	for _, fromDisk := range []bool{false, true} {
		found, err := im.Inspect(p, 0, fromDisk)
		succeed(t, err)
		wantDamage(t, found.Damage, blocks(1, 2), blocks(10, 11), blocks(20, 21))
	}
	im.BeginRedo() // block 20 may now be ahead of its sum
	wantExtents(t, im.Data(all, 0), blocks(1, 2), blocks(10, 11), blocks(20, 21))
}

func TestReadersOfScatteredBlocksCostTheirData(t *testing.T) {
	const size, count, near = 1 << 40, 32, 4 << 20
	jobs := map[string]func(*Image) error{
		"plain clone": func(im *Image) error {
			copyAll(t, summed(sparse(t, size)), im)
			return nil
		},
		"move": func(im *Image) error {
			m, err := im.Mirror(sparse(t, size))
			succeed(t, err)
			defer m.Close()
			for steps := 0; m.Left() > 0 && err == nil; steps++ {
				if steps > count {
					return errors.New("the move takes more steps than there are blocks")
				}
				_, err = m.Next()
			}
			return err
		},
		"ReadSparse": func(im *Image) error { return im.ReadSparse(make([]byte, near), 0) },
		"Inspect":    func(im *Image) error { _, err := im.Inspect(make([]byte, near), 0, false); return err },
		"HashBlocks": func(im *Image) error { _, err := im.HashBlocks(nil, 0, near, 64<<10); return err },
		"IsZero":     func(im *Image) error { _, err := im.IsZero(size/2+block, size/2-block); return err },
	}
	for _, im := range []*Image{summed(sparse(t, size)), sparse(t, size)} {
		for i := range int64(count - 1) {
			applyAll(t, im, write(i*near/count, fill(block, 1)))
		}
		applyAll(t, im, write(size/2, fill(block, 1)))
		d := &metered{disk: im.disk}
		im.disk = d
		for name, job := range jobs {
			succeed(t, job(im))
			if read, mapped := d.read.Swap(0), d.mapped.Swap(0); read > count*block || mapped > 4*count {
				t.Errorf("%s of %d blocks: %d bytes read, %d searches", name, count, read, mapped)
			}
		}
	}
}

func TestWritesSplitAtTheBlocksOfTheVolume(t *testing.T) {
	p := make([]byte, 3*block)
	p[0], p[len(p)-1] = 1, 1
	var got []record.Extent
	for _, c := range Writes(p, sector, false) {
		got = append(got, c.extent())
	}
	if want := []record.Extent{{Lo: sector, Hi: block}, {Lo: 3 * block, Hi: 3*block + sector}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestZeroesThatTakeSpaceAreNotVacant(t *testing.T) {
	const size, kept = 64 << 20, 32 << 20
	im := summed(sparse(t, size))
	applyAll(t, im, write(block, fill(block, 1)), zero(kept, 1<<20))
	u, err := im.Usage()
	succeed(t, err)
	want := []record.Extent{blocks(1, 2)}
	if u.Allocated >= 1<<20 { // not every file system can keep the blocks of zeroes
		want = append(want, record.Extent{Lo: kept, Hi: kept + 1<<20})
	}
	if got, err := im.Allocated(record.Extent{Hi: size}); err != nil || !slices.Equal(got, want) {
		t.Errorf("allocated: %v, %v; want %v", got, err, want)
	}
	for off, want := range map[int64]bool{0: false, 8 << 20: true, kept: len(want) == 1} {
		if got, err := im.IsVacant(off, 8<<20); err != nil || got != want {
			t.Errorf("vacant at %d: %t, %v", off, got, err)
		}
	}
}
