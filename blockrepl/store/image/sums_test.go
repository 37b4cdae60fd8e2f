package image

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums/sumstest"
	"github.com/blockrepl/blockrepl/journal/record"
)

const block = BlockBytes

func summed(im *Image) *Image {
	im.UseSums(sumstest.Table())
	return im
}

func succeed(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func applyAll(t testing.TB, im *Image, changes ...Change) {
	t.Helper()
	succeed(t, im.Apply(changes))
}

// rot changes bytes behind the image's back.
func rot(t testing.TB, im *Image, off int64) {
	t.Helper()
	succeed(t, im.disk.writev([][]byte{[]byte("rotten")}, off))
}

func blocks(lo, hi int64) record.Extent { return record.Extent{Lo: lo * block, Hi: hi * block} }

func wantDamage(t testing.TB, err error, want ...record.Extent) {
	t.Helper()
	damage, ok := errors.AsType[*DamageError](err)
	if !ok || !slices.Equal(damage.Extents(), want) {
		t.Fatalf("got %v, want damage at %v", err, want)
	}
}

// anyChange returns a change of whole blocks, of sectors or of bytes.
func anyChange(rnd *rand.Rand, size int64) Change {
	unit := []int64{block, sector, sector, 1}[rnd.IntN(4)]
	off := rnd.Int64N(size/unit) * unit
	n := min((1+rnd.Int64N([]int64{3, 3, 3 * block / unit}[rnd.IntN(3)]))*unit, size-off)
	switch rnd.IntN(8) {
	case 0:
		return trim(off, n)
	case 1:
		return zero(off, n)
	}
	return write(off, fill(n, byte(rnd.Uint32())))
}

// wantWhole checks that the image is the model, and that each block has the sum of its bytes.
func wantWhole(t testing.TB, im *Image, model []byte) {
	t.Helper()
	got := make([]byte, len(model))
	if err := im.ReadAt(got, 0); err != nil || !bytes.Equal(got, model) {
		t.Fatalf("the image differs from the model (%v)", err)
	}
	stored, err := im.Sums(nil, 0, im.Size())
	if want := sumsOf(0, model); err != nil || !slices.Equal(stored, want) {
		t.Fatalf("sums %v, %v; want %v", stored, err, want)
	}
}

func TestSumsFollowEveryChangeAndResize(t *testing.T) {
	const size = 12*block + 3*sector
	kinds(t, size, func(t *testing.T, open func(testing.TB) *Image) {
		rnd, im, model := seeded(t), summed(open(t)), make([]byte, size)
		for range 200 {
			if rnd.IntN(10) == 0 {
				to := 2*block + rnd.Int64N(90)*sector
				succeed(t, im.Resize(to, nil))
				model = append(model, make([]byte, to)...)[:to]
			}
			changes := make([]Change, 1+rnd.IntN(12))
			for i := range changes {
				changes[i] = anyChange(rnd, im.Size())
			}
			applyAll(t, im, changes...)
			replay(model, changes)
			wantWhole(t, im, model)
			c := anyChange(rnd, im.Size())
			p := make([]byte, c.Len)
			if ok, err := im.ReadNow(p, c.Off); err != nil || ok && !bytes.Equal(p, model[c.Off:][:c.Len]) {
				t.Fatalf("ReadNow of %v is wrong (%v)", c.extent(), err)
			}
		}
		if found, err := im.Inspect(make([]byte, im.Size()), 0, true); err != nil || found.Damage != nil || found.Unsummed != nil {
			t.Fatalf("Inspect: %+v, %v", found, err)
		}
	})
}

func TestEveryReadFindsRot(t *testing.T) {
	const size = 2<<20 + sector
	kinds(t, size, func(t *testing.T, open func(testing.TB) *Image) {
		im := summed(open(t))
		applyAll(t, im, write(0, fill(4*block, 1)))
		good, _ := im.HashBlocks(nil, 0, size, 2*block)
		rot(t, im, block+3000)
		rot(t, im, 300*block) // in a hole
		rot(t, im, size-6)
		want := []record.Extent{blocks(1, 2), blocks(300, 301), {Lo: size - sector, Hi: size}}

		p := make([]byte, size)
		wantDamage(t, im.ReadAt(p, 0), want...)
		wantDamage(t, im.ReadAt(p[:1], block), want[0])
		wantDamage(t, im.ReadBefore(p, 0), want...)
		_, err := im.ReadUnlessHole(p, 0)
		wantDamage(t, err, want...)
		_, err = im.IsZero(300*block, block)
		wantDamage(t, err, want[1])
		if ok, err := im.ReadNow(p[:sector], block); ok || err != nil {
			t.Errorf("ReadNow: %v, %v", ok, err)
		}
		hashes, err := im.HashBlocks(nil, 0, size, 2*block)
		if wantDamage(t, err, want...); len(hashes) != len(good) || hashes[1] != good[1] {
			t.Errorf("HashBlocks did not continue past the damage")
		}
		found, err := im.Inspect(make([]byte, size), 0, true)
		succeed(t, err, im.ReadAt(p[:block], 0), im.ReadUnchecked(p, 0))
		wantDamage(t, found.Damage, want...)

		succeed(t, im.Repair(block, fill(block, 1)), im.Repair(size-sector, fill(sector, 0)))
		applyAll(t, im, trim(300*block, block))
		wantWhole(t, im, append(fill(4*block, 1), fill(size-4*block, 0)...))
	})
}

func TestMisplacedAndLostWritesShow(t *testing.T) {
	im := summed(sparse(t, 1<<30))
	applyAll(t, im, write(0, fill(block, 1)), write(block, fill(block, 1)), write(1<<29, fill(block, 2)))
	if s, _ := im.Sums(nil, 0, 2*block); s[0] == s[1] {
		t.Error("the sum does not cover the block's number")
	}
	succeed(t, im.disk.(*file).fallocate(unix.FALLOC_FL_PUNCH_HOLE, 1<<29, block))
	if hole, err := im.IsHole(1<<28, 1<<29); hole || err != nil {
		t.Errorf("a lost block passes as a hole (%v)", err)
	}
	found, err := im.Inspect(make([]byte, 4*block), 1<<29-2*block, true)
	succeed(t, err)
	wantDamage(t, found.Damage, blocks(1<<17, 1<<17+1))
}

// badSector is a File with a block that cannot be read until all of it is written.
type badSector struct {
	memFile
	bad record.Extent
}

func (f *badSector) ReadAt(p []byte, off int64) (int, error) {
	if f.bad.Overlaps(record.Extent{Lo: off, Hi: off + int64(len(p))}) {
		return 0, syscall.EIO
	}
	return f.memFile.ReadAt(p, off)
}

func (f *badSector) WriteAt(p []byte, off int64) (int, error) {
	if x := (record.Extent{Lo: off, Hi: off + int64(len(p))}); x.Lo <= f.bad.Lo && f.bad.Hi <= x.Hi {
		f.bad = record.Extent{}
	} else if x.Overlaps(f.bad) {
		return 0, syscall.EIO
	}
	return f.memFile.WriteAt(p, off)
}

func TestPartialWriteOfADamagedBlockMarksItBad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &badSector{}
		var told []*DamageError
		im := summed(at(t, Options{Size: 4 * block, OpenFile: func() (File, error) { return f, nil },
			OnDamage: func(d *DamageError, _ bool) { told = append(told, d) }}))
		model := fill(4*block, 1)
		applyAll(t, im, write(0, model))
		rot(t, im, 100)
		f.bad = blocks(2, 3)
		p := make([]byte, 4*block)
		if err := im.ReadAt(p, 0); !errors.Is(err, syscall.EIO) {
			t.Fatalf("got %v, want EIO", err)
		}
		applyAll(t, im, write(sector, fill(sector, 1)), write(2*block, fill(sector, 1)))
		if len(told) != 1 || !slices.Equal(told[0].Wrong, []record.Extent{blocks(0, 1)}) || !slices.Equal(told[0].Unreadable, []record.Extent{blocks(2, 3)}) {
			t.Fatalf("OnDamage got %v", told)
		}
		wantDamage(t, im.ReadAt(p, 0), blocks(0, 1), blocks(2, 3))
		if d, _ := im.Digest(0, im.Size()); d.Bad != 2 {
			t.Fatalf("digest %+v, want 2 bad blocks", d)
		}
		for off := int64(0); off < 3*block; off += sector {
			applyAll(t, im, write(off, fill(sector, 1)))
		}
		wantWhole(t, im, model)
	})
}

// Bug: a disk that was away for a moment cost the snapshots a block.
func TestOldContentsOnAFailedDiskAreNotCalledDamaged(t *testing.T) {
	f := &memFile{}
	im := summed(at(t, Options{Size: block, OpenFile: func() (File, error) { return f, nil }}))
	applyAll(t, im, write(0, fill(block, 1)))
	f.fault = func(int) error { return syscall.EIO }
	if err := im.ReadBefore(make([]byte, block), 0); !errors.Is(err, ErrFailed) {
		t.Errorf("got %v, want ErrFailed", err)
	}
}

func TestOldContentsAreRepairedBeforeTheyAreSaved(t *testing.T) {
	var im *Image
	im = summed(at(t, Options{Size: block, OpenFile: func() (File, error) { return &memFile{}, nil },
		OnDamage: func(d *DamageError, waiting bool) {
			if waiting {
				succeed(t, im.Repair(d.Wrong[0].Lo, fill(block, 1)))
			}
		}}))
	applyAll(t, im, write(0, fill(block, 1)))
	rot(t, im, 0)
	p := make([]byte, block)
	if err := im.ReadBefore(p, 0); err != nil || !bytes.Equal(p, fill(block, 1)) {
		t.Fatalf("old content is wrong (%v)", err)
	}
}

func TestBlocksWithoutASumPassUntilTheyAreAdopted(t *testing.T) {
	const size = 1 << 40
	im, other := summed(sparse(t, size)), summed(sparse(t, size))
	applyAll(t, other, write(5*block, []byte("rotten")), write(9*block, fill(2*block, 0)), write(size/2, fill(block, 3)))
	succeed(t, im.Forget(0, size))
	rot(t, im, 5*block)
	applyAll(t, im, write(size/2, fill(block, 3)))
	unsummed, err := im.Unsummed(0, size, 8)
	if want := []record.Extent{{Hi: size / 2}, {Lo: size/2 + block, Hi: size}}; err != nil || !slices.Equal(unsummed, want) {
		t.Fatalf("Unsummed: %v, %v", unsummed, err)
	}
	if found, err := im.Inspect(make([]byte, 16*block), 0, true); err != nil || found.Damage != nil {
		t.Fatalf("Inspect: %+v, %v", found, err)
	}
	succeed(t, im.Adopt(0, size))
	got, _ := im.Digest(0, size)
	if want, _ := other.Digest(0, size); got != want || got.Hash == 0 {
		t.Fatalf("digest %+v, want %+v", got, want)
	}
	succeed(t, im.MarkBad(block, 1))
	wantDamage(t, im.ReadAt(make([]byte, 8*block), 0), blocks(1, 2))
	succeed(t, im.Forget(0, size), im.ZeroAll(context.Background(), nil))
	if d, _ := im.Digest(0, size); d != (sums.Digest{}) {
		t.Fatalf("digest %+v after ZeroAll", d)
	}
}

func TestCloneTakesOverSumsAndSoFindsItsSourcesRot(t *testing.T) {
	const size = 3 * block
	from, to := summed(sparse(t, size)), summed(sparse(t, size))
	applyAll(t, from, write(0, fill(size, 1)))
	rot(t, from, block)
	c := NewCopier(to, from, false)
	defer c.Close()
	_, err := c.Next(0, size)
	succeed(t, err)
	wantDamage(t, to.ReadAt(make([]byte, size), 0), blocks(1, 2))
}
