package image

import (
	"bytes"
	"errors"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// badRecord is a File like ZFS: a bad record fails every read of it, and every write of a part of it.
type badRecord struct {
	badSector
	unit  int64
	tries int // the reads that have failed
}

func (f *badRecord) RecordBytes() int64 { return f.unit }

func (f *badRecord) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.badSector.ReadAt(p, off)
	if errors.Is(err, syscall.EIO) {
		f.tries++
	}
	return n, err
}

// onBadRecord returns an image full of ones whose third record is bad, and the damage that it reports.
func onBadRecord(t *testing.T, unit int64) (im *Image, f *badRecord, model []byte, told *[]record.Extent) {
	f, model, told = &badRecord{unit: unit}, fill(1<<20, 1), new([]record.Extent)
	im = summed(at(t, Options{Size: 1 << 20, OpenFile: func() (File, error) { return f, nil },
		OnDamage: func(d *DamageError, _ bool) { *told = append(*told, d.Extents()...) }}))
	applyAll(t, im, write(0, model))
	f.bad = record.Extent{Lo: 2 * unit, Hi: 3 * unit}
	return im, f, model, told
}

func TestBadSectorIsNotReadAgainAndAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		im, f, model, _ := onBadRecord(t, block)
		p := make([]byte, len(model))
		for range 5 {
			wantDamage(t, im.ReadAt(p, 0), f.bad)
			_, err := im.HashBlocks(nil, 0, im.Size(), 16*block)
			wantDamage(t, err, f.bad)
		}
		if f.tries != 2 || !bytes.Equal(p[f.bad.Hi:], model[f.bad.Hi:]) {
			t.Fatalf("the disk was asked %d times, want 2, or the other blocks are wrong", f.tries)
		}
		found, err := im.Inspect(p, 0, true)
		if wantDamage(t, found.Damage, f.bad); err != nil || f.tries != 3 {
			t.Fatalf("a scrub must ask once: %d tries, %v", f.tries, err)
		}

		for range 5 {
			wantDamage(t, im.ReadBefore(p, 0), f.bad)
		}
		if want := 3 + 1 + sectorTries; f.tries != want {
			t.Fatalf("the sector must be confirmed once: %d tries, want %d", f.tries, want)
		}

		bad := f.bad
		for how, ask := range map[string]func(){
			"a scrub": func() { _, _ = im.Inspect(p, 0, true) },
			"time":    func() { time.Sleep(badKept) },
		} {
			f.bad = bad
			wantDamage(t, im.ReadAt(p, 0), bad)
			f.bad = record.Extent{}
			ask()
			if err := im.ReadAt(p, 0); err != nil {
				t.Errorf("%s has not ended a failure that has passed: %v", how, err)
			}
		}
	})
}

func TestBlocksAfterABadRecordAreReadable(t *testing.T) {
	im, f, model, _ := onBadRecord(t, 128<<10)
	wantDamage(t, im.ReadAt(make([]byte, len(model)), 0), f.bad)
}

func TestBadRecordIsRestoredBlockByBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, unit := range []int64{16 << 10, 128 << 10} {
			im, f, model, _ := onBadRecord(t, unit)
			for bad := f.bad; bad.Lo < bad.Hi; bad.Lo += block {
				wantDamage(t, im.ReadAt(make([]byte, len(model)), 0), bad)
				if done, err := im.Restore(fill(block, 1), bad.Lo); !done {
					t.Fatalf("block at %d: %v", bad.Lo, err)
				}
			}
			wantWhole(t, im, model)
		}
	})
}

func TestSmallWriteIntoABadRecordCostsOnlyThatRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const unit = 128 << 10
		const lo, hi = 2 * unit, 3 * unit
		for name, c := range map[string]struct {
			change Change
			lost   record.Extent
		}{
			"block":  {write(lo, fill(block, 2)), record.Extent{Lo: lo + block, Hi: hi}},
			"sector": {write(lo+sector, fill(sector, 2)), record.Extent{Lo: lo, Hi: hi}},
			"across": {write(hi-block, fill(unit, 2)), record.Extent{Lo: lo, Hi: hi - block}},
			"zeroes": {zero(0, lo+block), record.Extent{Lo: lo + block, Hi: hi}},
		} {
			for _, withSums := range []bool{true, false} {
				im, _, model, told := onBadRecord(t, unit)
				if !withSums {
					succeed(t, im.Forget(0, im.Size()))
				}
				applyAll(t, im, c.change)
				replay(model, []Change{c.change})
				p := make([]byte, len(model))
				wantDamage(t, im.ReadAt(p, 0), c.lost)
				if want := []record.Extent{{Lo: lo, Hi: hi}}; !slices.Equal(*told, want) {
					t.Errorf("%s: reported %v, want %v", name, *told, want)
				}
				succeed(t, im.Repair(c.lost.Lo, model[c.lost.Lo:c.lost.Hi]), im.ReadAt(p, 0))
				if !bytes.Equal(p, model) {
					t.Errorf("%s: the image differs after the repair", name)
				}
			}
		}
	})
}

func TestFailedWriteGivesUpNoReadableBlock(t *testing.T) {
	im, f, model, _ := onBadRecord(t, block)
	f.unit, f.bad = 128<<10, blocks(2, 4) // most of the record is readable
	err := im.Apply([]Change{write(2*block, fill(block, 2))})
	if !errors.Is(err, ErrFailed) || !bytes.Equal(f.b, model) {
		t.Fatalf("got %v, want a failed image with its old bytes", err)
	}
	if !errors.Is(err, syscall.EIO) {
		t.Errorf("got %v, want the write's own error, without a wait for blocks that cannot be given up", err)
	}
}
