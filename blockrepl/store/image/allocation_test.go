package image

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// Bug: a thin image that had once been written everywhere kept its trimmed blocks on a full disk.
func TestOnlyAPreallocatedImageKeepsTrimmedBlocks(t *testing.T) {
	const size = 8 << 20
	dir := xfs(t)
	for _, c := range []struct {
		name  string
		steps string // w writes all, h half, z zeroes all, t trims half; f is fallocate, r a restart, F both, x deletes the attribute
		keeps bool
	}{
		{"written", "w", false},
		{"written before a restart", "wr", false},
		{"written by an older version", "wxr", false},
		{"filled with zeroes", "zr", false},
		{"preallocated while it runs", "hfw", true},
		{"preallocated while it is stopped", "hFw", true},
		{"preallocated and written before a restart", "fwr", true},
		{"preallocated after a trim", "wtFwr", true},
		{"written after it lost its preallocation", "ftwr", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			path := filepath.Join(dir, c.name)
			im := at(t, Options{Path: path, Size: size, Create: true})
			left(t, im)
			for _, step := range c.steps {
				if change, ok := map[rune]Change{'w': write(0, fill(size, 1)), 'h': write(0, fill(size/2, 1)), 'z': zero(0, size), 't': trim(0, size/2)}[step]; ok {
					succeed(t, im.Apply([]Change{change}))
				}
				if step == 'f' || step == 'F' {
					f, err := os.OpenFile(path, os.O_RDWR, 0)
					succeed(t, err)
					succeed(t, errors.Join(unix.Fallocate(int(f.Fd()), 0, 0, size), f.Close()))
				}
				if step == 'x' {
					succeed(t, unix.Removexattr(path, allocationAttr))
				}
				if step == 'r' || step == 'F' {
					succeed(t, im.Close())
					im = at(t, Options{Path: path, Size: size})
				}
				left(t, im)
				succeed(t, im.Sync())
			}
			im.KeepBlocks(true)
			succeed(t, im.Apply([]Change{trim(0, size/2)}))
			if freed := left(t, im); (freed == 0) != c.keeps {
				t.Errorf("a trim frees %d bytes; the image must keep its blocks: %v", freed, c.keeps)
			}
		})
	}
}
