package image

import (
	"errors"
	"fmt"
	"io"
	"sort"

	"github.com/blockrepl/blockrepl/journal/record"
)

// plain implements the interface disk for a custom File, as tests and the simulator use. It supports neither holes nor
// vectored writes. The range beyond the file's end reads as zeroes, and stays unwritten when it is zeroed.
type plain struct {
	f    File
	size int64
	end  int64 // the file's end as far as known; bytes from here are zero
}

// openPlain wraps f as a backing store. It finds the file's end by binary search, because File has no size method.
// After a crash that end may lie beyond the volume's end.
func openPlain(f File, size int64) (*plain, error) {
	var failed error
	end := sort.Search(record.MaxSize, func(at int) bool {
		if failed != nil {
			return true
		}
		var p [1]byte
		n, err := f.ReadAt(p[:], int64(at))
		if err != nil && !errors.Is(err, io.EOF) {
			failed = fmt.Errorf("read byte %d: %w", at, err)
		}
		return n == 0
	})
	return &plain{f: f, size: size, end: int64(end)}, failed
}

func (d *plain) readAt(p []byte, off int64) error {
	n, err := d.f.ReadAt(p, off)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if n < len(p) && err == nil {
		return io.ErrNoProgress
	}
	clear(p[n:])
	return nil
}

func (d *plain) readNow([]byte, int64) (bool, error) { return false, nil }

func (d *plain) writev(bufs [][]byte, off int64) error {
	for _, b := range bufs {
		n, err := d.f.WriteAt(b, off)
		d.end = max(d.end, off+int64(n))
		if err != nil {
			return err
		}
		if n < len(b) {
			return io.ErrShortWrite
		}
		off += int64(n)
	}
	return nil
}

func (d *plain) zero(off, n int64, _ bool) error {
	n = min(n, d.end-off)
	for n > 0 {
		z := zeroes[:min(n, zeroBuffer)]
		if err := d.writev([][]byte{z}, off); err != nil {
			return err
		}
		off += int64(len(z))
		n -= int64(len(z))
	}
	return nil
}

// segment reports every range as data. The range after d.end is a hole, but segment cannot rely on that, because writes
// to other stripes may move d.end concurrently.
func (d *plain) segment(_, end int64) (int64, bool, error) { return end, false, nil }

// prepare clears any data that a crash left beyond the volume's end, like file.prepare.
func (d *plain) prepare(size int64, _ func(done, total int64)) (wrote bool, err error) {
	if size <= d.size || d.end <= d.size {
		return false, nil
	}
	return true, d.zero(d.size, d.end-d.size, true)
}

// resize zeroes the range between the old and the new size, since File has no truncate.
func (d *plain) resize(size int64) error {
	if err := d.zero(min(size, d.size), max(size-d.size, d.size-size), true); err != nil {
		return err
	}
	d.size = size
	return nil
}

func (d *plain) tryResize(int64) (int64, error) { return 0, nil }

func (d *plain) sync() error {
	if f, ok := d.f.(interface{ SyncData() error }); ok {
		return f.SyncData()
	}
	return d.f.Sync()
}

func (d *plain) usage() (Usage, error) { return Usage{Allocated: d.size, Free: 0}, nil }

// spaceNeed cannot measure a File, so it assumes that nothing is allocated yet.
func (d *plain) spaceNeed() (SpaceNeed, error) {
	return SpaceNeed{Left: d.size, Spare: unknownSpare}, nil
}

func (d *plain) keepBlocks(bool) {}

func (d *plain) close() error { return d.f.Close() }

// zeroes is the source for writing zeroes where the kernel cannot zero a range. It must not be modified.
var zeroes = make([]byte, zeroBuffer)
