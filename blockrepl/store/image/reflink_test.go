package image

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"
)

// reflinkFile is a memFile that reflinks by reading. A reflink that fails leaves half of the extent as garbage.
type reflinkFile struct {
	memFile
	refuse error
}

func (f *reflinkFile) Reflink(from *Origin, off, n int64) error {
	if f.refuse != nil {
		_, err := f.WriteAt(fill(n/2, 0xee), off)
		return errors.Join(f.refuse, err)
	}
	p := make([]byte, n)
	if _, err := from.File.ReadAt(p, from.Off); err != nil {
		return err
	}
	_, err := f.WriteAt(p, off)
	return err
}

// lender is a file in dir to reflink from.
type lender struct {
	t   testing.TB
	f   *os.File
	end int64
}

func newLender(t testing.TB, dir string) *lender {
	f, err := os.CreateTemp(dir, "lender")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return &lender{t: t, f: f}
}

// write returns a write whose data is also in the file.
func (l *lender) write(off int64, data []byte) Change {
	if _, err := l.f.WriteAt(data, l.end); err != nil {
		l.t.Fatal(err)
	}
	c := write(off, data)
	c.From = &Origin{File: l.f, Off: l.end}
	l.end += c.Len
	return c
}

// xfs mounts a new XFS, if this machine permits it.
func xfs(t testing.TB, options ...string) string {
	t.Helper()
	dev, dir := loop(t, 320<<20), t.TempDir()
	if out, err := exec.Command("mkfs.xfs", append(options, "-q", "-K", dev)...).CombinedOutput(); err != nil {
		t.Skipf("needs mkfs.xfs: %v: %s", err, out)
	}
	if err := unix.Mount(dev, dir, "xfs", 0, ""); err != nil {
		t.Skipf("needs to mount XFS: %v", err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, 0); err != nil {
			t.Errorf("unmount: %v", err)
		}
	})
	return dir
}

func applyAndCompare(t *testing.T, im *Image, model []byte, changes ...Change) {
	t.Helper()
	if err := im.Apply(changes); err != nil {
		t.Fatal(err)
	}
	replay(model, changes)
	got := make([]byte, len(model))
	if err := im.ReadAt(got, 0); err != nil || !bytes.Equal(got, model) {
		t.Fatalf("the image differs from the model: %v", err)
	}
}

func TestFailedReflinkFallsBackToCopying(t *testing.T) {
	const size = 64 << 10
	for refuse, final := range map[error]bool{unix.ENOSPC: false, unix.EIO: false, unix.EXDEV: true, unix.EOPNOTSUPP: true, unix.EINVAL: true} {
		f, from, warned := &reflinkFile{refuse: refuse}, newLender(t, t.TempDir()), 0
		im := at(t, Options{Path: "memory", Size: size, OpenFile: func() (File, error) { return f, nil }, ReflinkFrom: "journal", OnReflinkRefused: func(error) { warned++ }})
		model := make([]byte, size)
		applyAndCompare(t, im, model, from.write(4096, fill(8192, 1)), from.write(12288, fill(8192, 2)))
		f.refuse = nil
		applyAndCompare(t, im, model, from.write(0, fill(8192, 3)))
		wantWarned, wantReflinked := 0, int64(8192)
		if final {
			wantWarned, wantReflinked = 1, 0
		}
		if im.Reflinks() == final || warned != wantWarned || im.Reflinked() != wantReflinked {
			t.Errorf("after %v: reflinks %t, %d warnings, %d bytes reflinked", refuse, im.Reflinks(), warned, im.Reflinked())
		}
	}
}

func TestReflinksOnXFS(t *testing.T) {
	const size = 4 << 20
	dir := xfs(t)
	open := func(t *testing.T) *Image {
		im := at(t, Options{Path: filepath.Join(dir, filepath.Base(t.Name())), Size: size, Create: true, ReflinkFrom: dir})
		if !im.Reflinks() || !im.Blank() {
			t.Fatalf("reflinks %t, blank %t", im.Reflinks(), im.Blank())
		}
		return im
	}
	t.Run("mix with other changes, and leave their origin alone", func(t *testing.T) {
		im, from, rng := open(t), newLender(t, dir), seeded(t)
		model, lent, reflinked := make([]byte, size), []byte(nil), int64(0)
		for range 30 {
			var changes []Change
			for range 1 + rng.IntN(6) {
				off, n, v := rng.Int64N(100)*4096, (1+rng.Int64N(40))*4096, byte(1+rng.IntN(255))
				switch rng.IntN(5) {
				case 0:
					changes = append(changes, write(off+512, fill(n-1024, v)))
				case 1:
					changes = append(changes, trim(off, n))
				case 2:
					changes = append(changes, zero(off+512, n))
				default: // with neighbours that could be merged
					changes = append(changes, write(off, fill(4096, ^v)), from.write(off+4096, fill(n, v)), write(off+4096+n, fill(512, v+1)))
					lent = append(lent, fill(n, v)...)
				}
			}
			for _, r := range new(plan).runsOf(changes) { // without the writes that later changes cover
				if r.from != nil {
					reflinked += r.hi - r.lo
				}
			}
			applyAndCompare(t, im, model, changes...)
		}
		if got, err := os.ReadFile(from.f.Name()); err != nil || !bytes.Equal(got, lent) || im.Reflinked() != reflinked || reflinked == 0 {
			t.Errorf("%d of %d bytes were reflinked; the origin is unchanged: %t, %v", im.Reflinked(), reflinked, bytes.Equal(got, lent), err)
		}
		if err := errors.Join(from.f.Truncate(0), im.Resize(2*size, nil)); err != nil {
			t.Fatal(err)
		}
		applyAndCompare(t, im, append(model, make([]byte, size)...), from.write(size-4096, fill(8192, 9)), from.write(2*size-4096, fill(4096, 8)))
	})
	t.Run("are never seen in part", func(t *testing.T) {
		im, from := open(t), newLender(t, dir)
		changes := []Change{from.write(0, fill(2<<20, 1)), from.write(0, fill(2<<20, 2))}
		var done atomic.Bool
		var reader sync.WaitGroup
		defer reader.Wait()
		defer done.Store(true)
		reader.Go(func() {
			for p := make([]byte, 2<<20); !done.Load(); {
				if err := im.ReadAt(p, 0); err != nil || !bytes.Equal(p[1:], p[:len(p)-1]) {
					t.Errorf("a read sees %d and %d: %v", p[0], p[len(p)-1], err)
					return
				}
			}
		})
		for i := range 20 {
			if err := im.Apply(changes[i%2:][:1]); err != nil {
				t.Fatal(err)
			}
		}
	})
	t.Run("are copied from another file system", func(t *testing.T) {
		im := open(t)
		applyAndCompare(t, im, make([]byte, size), newLender(t, tmpfs(t, 1<<20)).write(0, fill(8192, 1)))
		if im.Reflinks() {
			t.Error("the image continues trying")
		}
	})
	t.Run("make overwriting wait on a full disk", func(t *testing.T) {
		im, from, model := open(t), newLender(t, dir), make([]byte, size)
		applyAndCompare(t, im, model, from.write(0, fill(size, 1)))
		if r, _ := im.SpaceNeed(); r.Spare == 0 {
			t.Errorf("shared blocks count as free to overwrite: %+v", r)
		}
		hog := newLender(t, dir).f
		for off, step := int64(0), int64(64<<20); step >= 4096; {
			if unix.Fallocate(int(hog.Fd()), 0, off, step) == nil {
				off += step
			} else {
				step /= 4
			}
		}
		over := write(0, fill(size, 2))
		if err := im.Apply([]Change{over}); !errors.Is(err, ErrNoSpace) {
			t.Fatalf("got %v, want ErrNoSpace", err)
		}
		if err := hog.Truncate(0); err != nil {
			t.Fatal(err)
		}
		applyAndCompare(t, im, model, over)
	})
	t.Run("are foreseen", func(t *testing.T) {
		elsewhere := tmpfs(t, 1<<20)
		for _, c := range []struct{ image, journal, want string }{
			{dir + "/new/images/a.img", dir + "/new/journal", ""},
			{dir + "/a.img", elsewhere, "different file systems"},
			{elsewhere + "/a.img", elsewhere, "neither XFS nor btrfs"},
			{loop(t, 1<<20), dir, "a device"},
		} {
			if err := CanReflink(c.image, c.journal); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s from %s: %v, want %q", c.image, c.journal, err, c.want)
			}
		}
	})
}

func TestXFSWithoutReflinkCopies(t *testing.T) {
	dir := xfs(t, "-m", "reflink=0")
	path := filepath.Join(dir, "image")
	if err := CanReflink(path, dir); err == nil || !strings.Contains(err.Error(), "without reflink") {
		t.Errorf("CanReflink: %v", err)
	}
	if at(t, Options{Path: path, Size: 1 << 20, Create: true, ReflinkFrom: dir}).Reflinks() {
		t.Error("the image reflinks")
	}
}
