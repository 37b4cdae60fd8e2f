package image

import (
	"math"
	"os"
	"path/filepath"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestSharedBlocksOnXFS(t *testing.T) {
	const size, stride = 16 << 20, 128 << 10
	dir := xfs(t)
	source := at(t, Options{Path: filepath.Join(dir, "source"), Size: size, Create: true})
	succeed(t, source.Apply([]Change{write(0, fill(size, 1))}))
	succeed(t, source.Sync())
	// clone makes a file as another program would.
	clone := func(t *testing.T) *os.File {
		f, err := os.Create(filepath.Join(dir, filepath.Base(t.Name())))
		succeed(t, err)
		t.Cleanup(func() { f.Close() })
		succeed(t, unix.IoctlFileClone(int(f.Fd()), source.regularFile().fd))
		succeed(t, ioctl(int(f.Fd()), fsIocSetXattr, unsafe.Pointer(new(fsxattr)))) // it has inherited the source's limit
		return f
	}
	free := func(t *testing.T) int64 {
		u, err := source.Usage()
		succeed(t, err)
		return u.Free
	}
	scatter := func(t *testing.T, im *Image, stride int64) {
		for off := int64(0); off < size; off += stride {
			succeed(t, im.Apply([]Change{write(off, fill(block, 2))}))
		}
		succeed(t, im.Sync())
	}

	t.Run("are measured", func(t *testing.T) {
		im := at(t, Options{Path: clone(t).Name()})
		want := func(when string, got, want float64) {
			if math.Abs(got-want) > 0.02 {
				t.Errorf("%s: %.3f is shared, want %.3f", when, got, want)
			}
		}
		want("a new clone", SharedOf(im.Path()), 1)
		scatter(t, im, 2*block) // more extents than are looked at
		want("every other block is written", SharedOf(im.Path()), 0.5)
		succeed(t, im.Apply([]Change{write(0, fill(size/2, 3))}))
		succeed(t, im.Sync())
		want("the first half is written", SharedOf(im.Path()), 0.25)
		want("within that half", im.Shared(record.Extent{Hi: size / 2}), 0)
	})
	// Bug: each write of 4 KiB took 128 KiB.
	t.Run("cost only what is written", func(t *testing.T) {
		clone(t)
		for _, im := range []*Image{at(t, Options{Path: filepath.Join(dir, filepath.Base(t.Name()))}), source} {
			before := free(t)
			if scatter(t, im, stride); before-free(t) > size/8 {
				t.Errorf("%d bytes written to %s take %d", size/stride*block, im.Path(), before-free(t))
			}
		}
	})
	t.Run("give back what was set aside", func(t *testing.T) {
		f, before := clone(t), free(t)
		for off := int64(block); off < size; off += stride {
			_, err := f.WriteAt(fill(block, 4), off)
			succeed(t, err)
		}
		succeed(t, f.Sync())
		taken := before - free(t)
		if ReleaseSetAside(dir); taken < size/2 || before-free(t) > size/8 {
			t.Errorf("the writes took %d bytes, and still take %d", taken, before-free(t))
		}
	})
}
