package image

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/journal/record"
)

const testChunk = 128 << 10

// filePool is a thin pool with one sparse file as its device. Like a real one, it learns of allocations only
// at a sync.
type filePool struct {
	d                *file
	total            int64
	counted, claimed int64
	growErr          error
	readOnly         bool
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
	if ok = p.counted+p.claimed+n <= p.total; ok {
		p.claimed += n
	}
	return ok, false
}

func (p *filePool) Release(n int64) { p.claimed, p.counted = p.claimed-n, p.allocated() }

func (p *filePool) Writable() bool { return !p.readOnly }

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
	if err := im.useThin(p.d, &Options{Thin: p}); err != nil || !im.Blank() {
		t.Fatalf("blank %v, %v", im.Blank(), err)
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
	return im, p
}

// Random changes never allocate more than the pool has. One that does not fit succeeds once the pool has grown.
func TestThinImageNeverOverfillsItsPool(t *testing.T) {
	const size = 64 * testChunk
	seed := rand.Uint64()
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
	if err := im.ZeroAll(t.Context(), nil); err != nil || p.allocated() != 0 || p.claimed != 0 {
		t.Errorf("%d bytes are allocated and %d claimed after zeroing all, %v", p.allocated(), p.claimed, err)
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
	if missing, err := im.Holds(9 * testChunk); missing != testChunk || err != nil {
		t.Errorf("%d bytes are missing, %v; want one chunk", missing, err)
	}
}

func TestThinImageWaitsIfItsPoolIgnoresADiscard(t *testing.T) {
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
