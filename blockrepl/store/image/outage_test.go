package image

import (
	"bytes"
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// blindFile is a File that fails the reads of one range until a deadline. Like ZFS, it must read a record to write a
// part of it.
type blindFile struct {
	memFile
	unit  int64
	blind record.Extent
	until time.Time
}

func (f *blindFile) RecordBytes() int64 { return f.unit }

func (f *blindFile) fails(p []byte, off int64) bool {
	return time.Now().Before(f.until) && f.blind.Overlaps(extentAt(p, off))
}

func (f *blindFile) ReadAt(p []byte, off int64) (int, error) {
	if f.fails(p, off) {
		return 0, syscall.EIO
	}
	return f.memFile.ReadAt(p, off)
}

func (f *blindFile) WriteAt(p []byte, off int64) (int, error) {
	if f.fails(p, off) && (off%f.unit != 0 || int64(len(p))%f.unit != 0) {
		return 0, syscall.EIO
	}
	return f.memFile.WriteAt(p, off)
}

// Bug: a second of read errors cost a snapshot its old contents, and partial writes the rest of their block or record.
func TestReadErrorsThatPassCostNothing(t *testing.T) {
	const size, unit = 1 << 20, 32 << 10
	uses := map[string]func(im *Image, model []byte) error{
		"old contents": func(im *Image, model []byte) error {
			p := make([]byte, 2*block)
			err := im.ReadBefore(p, unit)
			if err == nil && !bytes.Equal(p, model[unit:][:len(p)]) {
				return errors.New("wrong bytes")
			}
			return err
		},
		"part of a block":  applying(write(0, fill(unit, 3)), write(unit+sector, fill(sector, 2))),
		"part of a record": applying(write(0, fill(unit, 3)), write(unit+block, fill(block, 2))),
		"repair":           func(im *Image, _ []byte) error { return im.Repair(unit, fill(block, 1)) },
	}
	for _, outage := range []struct {
		blind record.Extent
		lasts time.Duration
		want  error
	}{
		{record.Extent{Lo: unit, Hi: 2 * unit}, 2500 * time.Millisecond, nil},
		{record.Extent{Hi: size}, 20 * time.Second, nil},
		{record.Extent{Hi: size * 3 / 4}, 20 * time.Second, nil},
		{record.Extent{Hi: size}, time.Hour, ErrFailed},
	} {
		for name, use := range uses {
			synctest.Test(t, func(t *testing.T) {
				f, model := &blindFile{unit: unit}, fill(size, 1)
				im := summed(at(t, Options{Size: size, OpenFile: func() (File, error) { return f, nil }}))
				applyAll(t, im, write(0, model))
				f.blind, f.until = outage.blind, time.Now().Add(outage.lasts)
				if err := use(im, model); !errors.Is(err, outage.want) {
					t.Fatalf("%s, with %v unreadable for %v: got %v, want %v", name, outage.blind, outage.lasts, err, outage.want)
				}
				if outage.want == nil {
					_, _ = im.Inspect(make([]byte, size), 0, true) // as a reader's repair does
					wantWhole(t, im, model)
				} else if !bytes.Equal(f.b[unit:], fill(size-unit, 1)) {
					t.Errorf("%s: a failed disk has lost bytes", name)
				}
			})
		}
	}
}

func applying(changes ...Change) func(*Image, []byte) error {
	return func(im *Image, model []byte) error {
		replay(model, changes)
		return im.Apply(changes)
	}
}

// Bug: a block that the redo had made whole was marked as bad, because it could not be read at the redo's end.
func TestReadErrorAtTheEndOfARedoKeepsTheChecksum(t *testing.T) {
	f, model := &blindFile{unit: block}, fill(4*block, 1)
	im := summed(at(t, Options{Size: 4 * block, OpenFile: func() (File, error) { return f, nil }}))
	change := write(0, fill(sector, 2))
	applyAll(t, im, write(0, model), change)
	copy(f.b, model) // a power cut has kept the checksum, but not the write
	replay(model, []Change{change})
	im.BeginRedo()
	applyAll(t, im, change)
	f.blind, f.until = blocks(0, 4), time.Now().Add(time.Hour)
	im.EndRedo()
	f.blind = record.Extent{}
	_, _ = im.Inspect(make([]byte, im.Size()), 0, true)
	wantWhole(t, im, model)
}
