package snapshot

import (
	"errors"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// head models a disk that seeks: one request at a time, each delayed by its seek. Sequential reads get
// read-ahead, as from a kernel. It is for synctest, where time is free.
type head struct {
	lock chan struct{}
	at   location     // the head's position; guarded by turn
	owed atomic.Int64 // nanoseconds

	mu    sync.Mutex
	ends  map[location]bool        // where earlier reads ended
	ahead map[string]record.Extent // the read-ahead range of each file
}

type location struct {
	file string
	at   int64
}

const (
	headSeek  = 5 * time.Millisecond
	headSkip  = 100 * time.Microsecond // between the kernel's ordered writes
	headSpeed = 150                    // bytes a µs
	headAhead = 256 << 10
	headKeep  = 16 << 20
	headSmall = 1 << 20
)

func newHead() *head {
	return &head{lock: make(chan struct{}, 1), ends: map[location]bool{}, ahead: map[string]record.Extent{}}
}

func (h *head) read(file string, off int64, n int) {
	n, there := h.readOn(file, off, n)
	if there {
		return
	}
	h.lock <- struct{}{}
	defer func() { <-h.lock }()
	if h.at != (location{file, off}) {
		time.Sleep(headSeek)
	}
	h.at = location{file, off + int64(n)}
	time.Sleep(time.Duration(n)*time.Microsecond/headSpeed + time.Duration(h.owed.Swap(0)))
}

// readOn returns how much the kernel reads, or that the data is already cached.
func (h *head) readOn(file string, off int64, n int) (more int, there bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	x := record.Extent{Lo: off, Hi: off + int64(n)}
	continues := h.ends[location{file, off}]
	h.ends[location{file, x.Hi}] = true
	if has := h.ahead[file]; has.Lo <= x.Lo && x.Hi <= has.Hi {
		return n, true
	}
	if continues {
		x.Hi = max(x.Hi, x.Lo+headAhead)
		h.keepLocked(file, x)
	}
	return int(x.Len()), false
}

func (h *head) keepLocked(file string, x record.Extent) {
	if has := h.ahead[file]; has.Hi == x.Lo {
		x.Lo = max(has.Lo, x.Hi-headKeep)
	}
	h.ahead[file] = x
}

// readAhead imitates the kernel's response to a hint.
func (h *head) readAhead(file string, off, n int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.keepLocked(file, record.Extent{Lo: off, Hi: off + n})
	h.owed.Add(int64(headSeek + time.Duration(n)*time.Microsecond/headSpeed))
}

// write models delayed writeback: the next read pays for it.
func (h *head) write(n int) {
	h.owed.Add(int64(headSkip + time.Duration(n)*time.Microsecond/headSpeed))
}

// slowFS has its files on such a disk.
type slowFS struct {
	vfs.FS
	head *head
}

func (s slowFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := s.FS.Open(name, opts...)
	if err != nil {
		return nil, err
	}
	return slowFile{f, s.head, name}, nil
}

type slowFile struct {
	vfs.File
	head *head
	name string
}

func (f slowFile) ReadAt(p []byte, off int64) (int, error) {
	f.head.read(f.name, off, len(p))
	return f.File.ReadAt(p, off)
}

// slowScratch is such a file. While it is small the kernel has all of it in memory, as it has the index of a layout.
type slowScratch struct {
	Scratch
	head *head
	size *atomic.Int64
}

func (f slowScratch) ReadAt(p []byte, off int64) (int, error) {
	if f.size.Load() > headSmall {
		f.head.read("scratch", off, len(p))
	}
	return f.Scratch.ReadAt(p, off)
}

func (f slowScratch) WriteAt(p []byte, off int64) (int, error) {
	f.head.write(len(p))
	f.size.Add(int64(len(p)))
	return f.Scratch.WriteAt(p, off)
}

func (f slowScratch) Ahead(off, n int64) { f.head.readAhead("scratch", off, n) }

type slowImage struct {
	image.File
	head *head
}

func (f slowImage) ReadAt(p []byte, off int64) (int, error) {
	f.head.read("image", off, len(p))
	return f.File.ReadAt(p, off)
}

// A backup reads all. Where the disk seeks for each block that was replaced, these are laid out before it is half done.
func TestBackupDoesNotSeekForEachBlock(t *testing.T) {
	const size = 64 << 20
	for _, percent := range []int{10, 30} {
		synctest.Test(t, func(t *testing.T) {
			h := newHead()
			path := filepath.Join(t.TempDir(), "image")
			r := newRigOn(t, image.Options{Path: path, Size: size, OpenFile: func() (image.File, error) {
				f, err := os.Create(path)
				return slowImage{f, h}, errors.Join(err, f.Truncate(size))
			}}, slowFS{vfs.NewMem(), h}, func() (Scratch, error) {
				f, err := scratch()
				return slowScratch{f, h, new(atomic.Int64)}, err
			})
			rnd := rand.NewChaCha8([32]byte{1})
			write := func(off, n int64) {
				data := make([]byte, n)
				_, _ = rnd.Read(data)
				r.apply(image.Change{Kind: record.KindWrite, Off: off, Len: n, Data: data})
			}
			for off := int64(0); off < size; off += 1 << 20 {
				write(off, 1<<20)
			}
			r.take("a")
			for _, block := range rand.New(rnd).Perm(size / 4096)[:size/4096*percent/100] {
				write(int64(block)*4096, 4096)
			}
			backup := func(least int64) (took time.Duration) {
				r.layLeast = least
				began := time.Now()
				v, err := r.Look(r.Snapshots()[0])
				if err != nil {
					t.Fatal(err)
				}
				defer v.Close()
				var next atomic.Int64
				var all sync.WaitGroup
				for range 4 {
					all.Go(func() {
						b := make([]byte, 256<<10)
						for off := next.Add(256<<10) - 256<<10; off < size; off = next.Add(256<<10) - 256<<10 {
							if err := v.ReadAt(b, off); err != nil {
								t.Error(err)
							}
						}
					})
				}
				all.Wait()
				return time.Since(began)
			}
			looked, laid := backup(math.MaxInt64), backup(100)
			t.Logf("%d %% replaced: a backup takes %v, and %v where nothing is laid out", percent, laid, looked)
			if percent > 10 && laid > looked/3 {
				t.Errorf("it takes too long")
			}
		})
	}
}
