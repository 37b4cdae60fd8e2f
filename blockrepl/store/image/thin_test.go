package image

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/journal/record"
)

const testChunk = 192 << 10

// filePool is a thin pool with one sparse file as its device. Like a real one, it learns of allocations only
// at a sync.
type filePool struct {
	d                 *file
	total             int64
	counted, reserved int64
	growErr           error
	readOnly          bool
}

// allocated returns the bytes of the chunks that hold any data.
func (p *filePool) allocated() (n int64) {
	for off := int64(0); ; off = (off/testChunk + 1) * testChunk {
		var err error
		if off, err = unix.Seek(p.d.fd, off, unix.SEEK_DATA); err != nil {
			return n
		}
		n += testChunk
	}
}

func (p *filePool) Chunk() int64 { return testChunk }

func (p *filePool) Reserve(n int64) (ok, crowded bool) {
	if ok = !p.readOnly && p.counted+p.reserved+n <= p.total; ok {
		p.reserved += n
	}
	return ok, false
}

func (p *filePool) Release(n int64) { p.reserved, p.counted = p.reserved-n, p.allocated() }

func (p *filePool) Allocation() (bytes, end int64, err error) {
	for {
		off, err := unix.Seek(p.d.fd, end, unix.SEEK_DATA)
		if err != nil {
			return p.allocated(), end, nil
		}
		end = (off/testChunk + 1) * testChunk
	}
}

func (p *filePool) Space() (ThinSpace, error) {
	return ThinSpace{Allocated: p.counted, Free: p.total - p.counted, Total: p.total}, nil
}

func (p *filePool) Grow(size int64) error {
	if p.growErr != nil {
		return p.growErr
	}
	return p.d.truncate(size)
}

func openThin(t *testing.T, size, total int64) (*Image, *filePool) {
	t.Helper()
	im, err := Open(Options{Path: filepath.Join(t.TempDir(), "thin"), Size: size, Create: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { im.Close() })
	p := &filePool{d: im.osFile(), total: total}
	if !p.d.punches {
		t.Skip("the temporary directory has no holes")
	}
	if p.reopen(t, im); !im.Blank() {
		t.Fatal("a new image is not blank")
	}
	return im, p
}

// reopen makes the image forget what it knew, as a restart does.
func (p *filePool) reopen(t *testing.T, im *Image) {
	t.Helper()
	direct, err := os.Open(im.Path())
	if err = errors.Join(err, im.Sync()); err != nil {
		t.Fatal(err)
	}
	if err := im.useThin(p.d, &file{f: direct, fd: int(direct.Fd())}, &Options{Thin: p}); err != nil {
		t.Fatal(err)
	}
	im.disk.(*thin).discard = func(off, n int64) error {
		if off%testChunk != 0 || n%testChunk != 0 {
			t.Errorf("discard of %d bytes at %d: a pool ignores parts of chunks", n, off)
		}
		if p.readOnly {
			return nil // as the kernel does
		}
		return p.d.fallocate(unix.FALLOC_FL_PUNCH_HOLE, off, n)
	}
}

// Random changes never allocate more than the pool has. One that does not fit succeeds once the pool has grown.
func TestThinImageNeverOverfillsItsPool(t *testing.T) {
	const size = 64 * testChunk
	seed := seeds.Next(t)
	t.Log("seed", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	im, p := openThin(t, size, 8*testChunk)
	want, waits := make([]byte, size), 0
	for i := range 300 {
		c := Change{Kind: []record.Kind{record.KindWrite, record.KindWrite, record.KindZero, record.KindTrim}[rng.IntN(4)], Len: sector * (1 + rng.Int64N(3*testChunk/sector))}
		c.Off = sector * rng.Int64N((size-c.Len)/sector)
		clear(want[c.Off : c.Off+c.Len])
		if c.Kind == record.KindWrite {
			c.Data = bytes.Repeat([]byte{byte(1 + i%255)}, int(c.Len))
			copy(want[c.Off:], c.Data)
		}
		before := p.allocated()
		for err := im.Apply([]Change{c}); err != nil; err = im.Apply([]Change{c}) {
			if !errors.Is(err, ErrNoSpace) || p.total-p.allocated() > c.Len+2*testChunk {
				t.Fatalf("change %d with %d of %d bytes allocated: %v", i, p.allocated(), p.total, err)
			}
			waits, p.total = waits+1, p.total+testChunk
		}
		if now := p.allocated(); now > p.total || c.Kind != record.KindWrite && now > before {
			t.Fatalf("%s %d: %d bytes are allocated, %d before; the pool has %d", c.Kind, i, now, before, p.total)
		}
	}
	got := make([]byte, size)
	if err := im.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) || waits == 0 {
		t.Errorf("equal %v after %d waits, %v", bytes.Equal(got, want), waits, err)
	}
	if err := im.ZeroAll(t.Context(), nil); err != nil || p.allocated() != 0 || p.reserved != 0 {
		t.Errorf("%d bytes are allocated and %d reserved after zeroing all, %v", p.allocated(), p.reserved, err)
	}
}

func TestThinImageWaitsIfItCannotGrow(t *testing.T) {
	im, p := openThin(t, 3*sector, 8*testChunk)
	p.growErr = errors.New("lvextend failed")
	if err := im.Resize(4*testChunk, nil); !errors.Is(err, ErrNoSpace) || !errors.Is(err, p.growErr) {
		t.Fatalf("got %v, want ErrNoSpace with the cause", err)
	}
	p.growErr = nil
	if err := im.Resize(4*testChunk, nil); err != nil || p.allocated() != 0 {
		t.Fatalf("%d bytes are allocated, %v", p.allocated(), err)
	}
	if missing, err := im.TryResize(9 * testChunk); missing != testChunk || err != nil {
		t.Errorf("%d bytes are missing, %v; want one chunk", missing, err)
	}
}

// Bug: Linux split a discard inside a chunk, the pool ignored both halves, and the old data stayed.
func TestThinImageReadsZeroesWhateverADiscardDoes(t *testing.T) {
	const size = 32 * testChunk
	seed := seeds.Next(t)
	t.Log("seed", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	im, p := openThin(t, size, 4*size)
	want, got := make([]byte, size), make([]byte, size)
	for i := range 150 {
		if i%25 == 24 {
			p.reopen(t, im)
		}
		im.disk.(*thin).discard = func(off, n int64) (err error) {
			if rng.IntN(8) == 0 {
				return unix.EOPNOTSUPP
			}
			for at := off; at < off+n && err == nil; at += testChunk {
				if rng.IntN(3) > 0 {
					err = p.d.fallocate(unix.FALLOC_FL_PUNCH_HOLE, at, testChunk)
				}
			}
			return err
		}
		c := Change{Kind: []record.Kind{record.KindWrite, record.KindZero, record.KindTrim}[rng.IntN(3)], Len: sector * (1 + rng.Int64N(size/2/sector))}
		c.Off = sector * rng.Int64N((size-c.Len)/sector)
		clear(want[c.Off : c.Off+c.Len])
		if c.Kind == record.KindWrite {
			c.Data = bytes.Repeat([]byte{byte(1 + i)}, int(c.Len))
			copy(want[c.Off:], c.Data)
		}
		if err := errors.Join(im.Apply([]Change{c}), im.ReadAt(got, 0)); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("change %d, %s of %s: equal %v, %v", i, c.Kind, c.extent(), bytes.Equal(got, want), err)
		}
	}
}

// mkfs and fstrim trim terabytes, which must not all be read.
func TestThinImageReadsBackOnlyWhatMayHoldData(t *testing.T) {
	im, _ := openThin(t, 8*testChunk, 8*testChunk)
	trim := Change{Kind: record.KindTrim, Len: 8 * testChunk}
	write := Change{Kind: record.KindWrite, Off: testChunk, Len: sector, Data: bytes.Repeat([]byte{1}, sector)}
	if err := errors.Join(im.Apply([]Change{write}), im.Apply([]Change{trim})); err != nil {
		t.Fatal(err)
	}
	im.disk.(*thin).direct.fd = -1
	if err := im.Apply([]Change{trim}); err != nil {
		t.Errorf("chunks that are known to be empty were read: %v", err)
	}
}

func TestThinImageHasAHoleAfterItsLastChunk(t *testing.T) {
	im, p := openThin(t, 8*testChunk, 8*testChunk)
	check := func(chunks int64) {
		t.Helper()
		list, err := im.Extents(0, im.Size(), 8)
		if i := slices.IndexFunc(list, func(s Segment) bool { return s.Hole }); err != nil || i != len(list)-1 || list[i].Lo != chunks*testChunk {
			t.Errorf("extents %v, %v; want a hole from chunk %d on", list, err, chunks)
		}
	}
	check(0)
	data := bytes.Repeat([]byte{1}, sector)
	if err := im.Apply([]Change{{Kind: record.KindWrite, Off: testChunk, Len: sector, Data: data}}); err != nil {
		t.Fatal(err)
	}
	check(2)
	if err := p.d.write(data, 5*testChunk); err != nil { // by another program
		t.Fatal(err)
	}
	check(6)
}

func TestThinImageWaitsWhileItsPoolIsReadOnly(t *testing.T) {
	for _, during := range []bool{false, true} {
		im, p := openThin(t, testChunk, 8*testChunk)
		data := bytes.Repeat([]byte{1}, testChunk)
		if err := im.Apply([]Change{{Kind: record.KindWrite, Len: testChunk, Data: data}}); err != nil {
			t.Fatal(err)
		}
		d := im.disk.(*thin)
		discard := d.discard
		p.readOnly = !during
		d.discard = func(off, n int64) error {
			p.readOnly = true
			return discard(off, n)
		}
		zero := []Change{{Kind: record.KindZero, Len: testChunk}}
		if err := im.Apply(zero); !errors.Is(err, ErrNoSpace) {
			t.Fatalf("got %v, want ErrNoSpace", err)
		}
		p.readOnly, d.discard = false, discard
		if err := errors.Join(im.Apply(zero), im.ReadAt(data, 0)); err != nil || !record.IsZero(data) {
			t.Errorf("zero %v, %v", record.IsZero(data), err)
		}
	}
}

// A write may sync by itself, and so receive the kernel's only report of lost data.
func TestThinImageRemembersAFailedSync(t *testing.T) {
	im, p := openThin(t, testChunk, testChunk)
	fd := p.d.fd
	p.d.fd = -1
	if err := im.disk.sync(); err == nil {
		t.Fatal("the sync succeeded")
	}
	p.d.fd = fd
	if err := im.Sync(); !errors.Is(err, ErrFailed) {
		t.Errorf("the checkpoint's sync: %v, want ErrFailed", err)
	}
}
