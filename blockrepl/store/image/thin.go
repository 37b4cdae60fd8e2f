package image

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// Comes from: Options.Thin. Does: makes a thinly provisioned device behave like a sparse file. Goes to: the
// device, and the accounts of its pool.
//
// A pool allocates chunks when the page cache is written back. If it is full then, the kernel stalls the
// writeback and finally drops the data, which would fail the image. So each write first reserves the chunks
// that it touches, and gets ENOSPC like a write to a file. The next sync releases them, because from then on
// the pool counts them itself. Overwrites reserve too: the kernel does not reveal which chunks are allocated.

// Thin is a device in a thin pool. Unallocated chunks must read as zeroes, and so must the unwritten part of a
// new chunk. Its methods must be safe for concurrent use.
type Thin interface {
	// Chunk returns the pool's unit of allocation, in bytes.
	Chunk() int64
	// Reserve sets aside n bytes of the pool, or returns false. If crowded is true, the caller should sync soon, which
	// releases its reservations.
	Reserve(n int64) (ok, crowded bool)
	// Release returns reserved bytes whose writes have reached the device.
	Release(n int64)
	// Allocation measures the device: the bytes that it has in the pool, and the end of its last chunk there.
	Allocation() (bytes, end int64, err error)
	// Space measures the device and its pool.
	Space() (ThinSpace, error)
	// Grow makes the device at least size bytes long.
	Grow(size int64) error
}

// ThinSpace is the allocation of a thin device, in bytes.
type ThinSpace struct {
	Allocated   int64
	Free, Total int64  // of the pool
	Pool        uint64 // the pool's device number
}

// settleLeast is how many bytes an image must have reserved before it syncs early, to release them to a thin pool that
// is short of space.
const settleLeast = 4 << 20

// thin implements the interface disk for a device in a thin pool.
type thin struct {
	*file
	direct  *file // the same device, read with O_DIRECT
	pool    Thin
	chunk   int64
	discard func(off, n int64) error

	// used holds the pool's chunks that may have data. Invariant: any other chunk reads as zeroes on the device itself.
	// Only the image's writer uses the set.
	used    chunkSet
	dataEnd atomic.Int64 // the end offset of the highest chunk that was ever in used

	mu       sync.Mutex // guards touched and reserved; held over a write, so that no sync releases its reservation early
	touched  map[int64]struct{}
	reserved int64 // bytes reserved in the pool; after a discard, more than touched accounts for

	// syncing serializes syncs and guards failed. The kernel reports a lost write to only one sync, which may be one
	// that a write started instead of the checkpoint's.
	syncing sync.Mutex
	failed  error
}

// useThin makes the thin device d the image's backing store. direct is the same device, opened with O_DIRECT. useThin
// owns direct from now on, and closes it after an error.
func (im *Image) useThin(d, direct *file, o *Options) error {
	t := &thin{file: d, direct: direct, pool: o.Thin, chunk: o.Thin.Chunk(), discard: d.blkDiscard, touched: map[int64]struct{}{}}
	if err := t.sync(); err != nil { // sync first, so that the pool has allocated the chunks of all cached writes
		return errors.Join(err, direct.close())
	}
	allocated, end, err := o.Thin.Allocation()
	if err != nil {
		return errors.Join(err, direct.close())
	}
	t.noteData(0, end)
	im.disk = t
	im.blank = allocated == 0
	im.created = o.ThinIsNew
	return nil
}

// noteData records that an extent may hold data.
func (t *thin) noteData(off, end int64) {
	last := (end + t.chunk - 1) / t.chunk
	t.used.add(off/t.chunk, last)
	t.dataEnd.Store(max(t.dataEnd.Load(), last*t.chunk))
}

func (t *thin) writev(bufs [][]byte, off int64) error {
	end := off
	for _, b := range bufs {
		end += int64(len(b))
	}
	for settled := false; ; settled = true {
		t.mu.Lock()
		ok, crowded := t.reserve(off, end)
		var err error
		if ok {
			t.noteData(off, end)
			err = t.file.writev(bufs, off)
		}
		reserved := t.reserved
		t.mu.Unlock()
		switch {
		case err != nil:
			return err
		case ok && crowded && reserved >= settleLeast:
			return t.sync()
		case ok:
			return nil
		case settled || reserved == 0:
			return fmt.Errorf("its thin pool is full: %w", unix.ENOSPC)
		}
		if err := t.sync(); err != nil { // release the reservations and retry: many may be for chunks that were already allocated
			return err
		}
	}
}

// reserve reserves space in the thin pool for those chunks of [off, end) that no write has touched since the last sync.
// The caller holds t.mu.
func (t *thin) reserve(off, end int64) (ok, crowded bool) {
	var n int64
	for i := off / t.chunk; i*t.chunk < end; i++ {
		if _, touched := t.touched[i]; !touched {
			n += t.chunk
		}
	}
	if n == 0 {
		return true, false
	}
	ok, crowded = t.pool.Reserve(n)
	if ok {
		t.reserved += n
		for i := off / t.chunk; i*t.chunk < end; i++ {
			t.touched[i] = struct{}{}
		}
	}
	return ok, crowded
}

func (t *thin) sync() error {
	t.syncing.Lock()
	defer t.syncing.Unlock()
	t.mu.Lock()
	reserved := t.reserved
	t.touched = map[int64]struct{}{}
	t.reserved = 0
	t.mu.Unlock()
	defer t.pool.Release(reserved)
	if t.failed != nil {
		return t.failed
	}
	if err := t.file.sync(); isNoSpace(err) { // data is lost, so waiting for space would not help
		t.failed = errors.New("the kernel dropped writes because the thin pool was full, so this image lacks data")
	} else {
		t.failed = err
	}
	return t.failed
}

// prepare grows the thin device for a resize. It reports a failure as lack of space, so that the volume waits and
// retries. The resize is already in the journal, so a final error would fail every server that has the same problem.
func (t *thin) prepare(size int64, _ func(done, total int64)) (wrote bool, err error) {
	if size <= t.size {
		return false, nil
	}
	if err := t.pool.Grow(size); err != nil {
		return false, fmt.Errorf("%w; waiting as for a full disk: %w", err, unix.ENOSPC)
	}
	return true, t.zero(t.size, size-t.size, true)
}

// segment reports only the range after the device's last allocated chunk as a hole, because the kernel reveals no other
// holes. It checks that range with the pool as well, so that a comparison of copies sees what another program has
// written there.
func (t *thin) segment(off, end int64) (int64, bool, error) {
	if data := t.dataEnd.Load(); off < data {
		return min(data, end), false, nil
	}
	switch _, data, err := t.pool.Allocation(); {
	case err != nil:
		return end, false, nil // reporting data is always safe, since the caller then reads it
	case off < data:
		return min(data, end), false, nil
	}
	return end, true, nil
}

func (t *thin) tryResize(size int64) (missing int64, err error) {
	u, err := t.usage()
	return max(0, u.Missing(size)), err
}

func (t *thin) usage() (Usage, error) {
	s, err := t.pool.Space()
	return Usage{Allocated: s.Allocated, Free: s.Free}, err
}

func (t *thin) spaceNeed() (SpaceNeed, error) {
	s, err := t.pool.Space()
	return SpaceNeed{Left: max(0, t.size-s.Allocated), Spare: unknownSpare, FileSystem: s.Pool, Total: s.Total}, err
}

// close closes the device and releases its reservations in the pool. No sync is needed, because the last close of a
// device writes its cache back.
func (t *thin) close() error {
	defer t.pool.Release(t.reserved)
	return errors.Join(t.direct.close(), t.file.close())
}

// osFile returns the file or block device that backs the image, or nil for a custom File.
func (im *Image) osFile() *file {
	if t, ok := im.bare().(*thin); ok {
		return t.file
	}
	d, _ := im.bare().(*file)
	return d
}
