package image

import (
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

// slow is a disk that checks, while it zeroes, whether a read of the first bytes would have to wait.
type slow struct {
	disk
	look func()
}

func (s *slow) zero(off, n int64, hole bool) error {
	s.look()
	return s.disk.zero(off, n, hole)
}

// A group is bounded by the bytes that are written. Bug: zeroes did not count, although a device or a file system
// without holes has to write them. So 512 trims of 4 GiB from mkfs formed one group, and blocked the reads of all
// stripes.
func TestReadsInterleaveWithTrimsOnADiskWithoutHoles(t *testing.T) {
	const each, n = 8 << 20, 8 // an NBD request may cover 4 GiB
	im, err := Open(Options{Path: "mem", Size: each * n, OpenFile: func() (File, error) { return new(memFile), nil }})
	if err != nil {
		t.Fatal(err)
	}
	read := false
	im.disk = &slow{im.disk, func() {
		if s := stripesOf(0, 4096); im.locks.tryRLock(s) {
			im.locks.runlock(s)
			read = true
		}
	}}
	var changes []Change
	for i := range int64(n) {
		changes = append(changes, Change{Kind: record.KindTrim, Off: (n - 1 - i) * each, Len: each})
	}
	if err := im.Apply(changes); err != nil {
		t.Fatal(err)
	}
	if !read {
		t.Errorf("%d trims of %d MiB were one group: no read came between", n, each>>20)
	}
}
