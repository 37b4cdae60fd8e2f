package image

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// File is a custom backing store, instead of a file or device by path. Bytes beyond its end read as zeroes.
// pebble's vfs.File satisfies it, so that one simulated power cut takes journal and image together. If it
// also has a method SyncData() error, that is called instead of Sync. A method RecordBytes() int64 tells the unit that
// it replaces only as a whole, as ZFS does.
//
// ReadAt, and Sync, may be called concurrently with WriteAt. In a synctest bubble a File must not wait for
// time or events: its callers hold locks, which synctest does not count as waiting. Delays belong around the
// Image.
type File interface {
	io.ReaderAt
	io.WriterAt
	Sync() error
	Close() error
}

// Image is an open image. Apply, Resize and ZeroAll belong to one caller; all other methods are safe for
// concurrent use.
type Image struct {
	path    string
	disk    disk // Mirror.Switch replaces it while holding changing, syncing, all stripes and switching
	created bool
	blank   bool

	reflinks reflinks

	mirror    atomic.Pointer[Mirror] // nil unless the image is being moved
	switching sync.Mutex

	sums     *sums.Table // the blocks' checksums; nil without UseSums; each changes under its block's stripe lock
	redoing  atomic.Bool
	onDamage func(*DamageError, bool) // may be nil
	repair   func(*DamageError) bool  // tries to repair the damaged blocks that a read has found; from Options.Mend; may be nil

	bad     badBlocks
	backlog backlog

	changedBytes atomic.Int64                  // bytes changed since Open, plus one block for each change
	withheld     atomic.Pointer[record.Extent] // the extent whose reads are refused, or nil; see Withhold

	locks stripeLocks
	size  atomic.Int64 // changes only while all stripes are locked

	// halt is nil while the image works. Otherwise it says why reads are refused: the image has failed, is closed, or
	// has half-applied changes (see torn). Check it under a stripe lock, so that nothing touches disk after Close.
	halt atomic.Pointer[halt]

	// changing guards the fields below, and is held through Apply, Resize and ZeroAll.
	changing sync.Mutex
	plan     plan
	torn     torn
	sumState sumState

	// syncing is held through Sync, so that Close does not close the file under it.
	syncing clock.Mutex
	// loading is held for reading through LoadSums, so that Close does not close the checksum table under it.
	loading sync.RWMutex
	// flushing is held through each fsync, because the kernel reports a lost write to only one of several concurrent
	// fsyncs.
	flushing sync.Mutex
}

// halt is the reason why an image refuses calls.
type halt struct {
	err   error
	final bool // if false, the halt ends once the half-applied changes are applied again
}

// torn remembers the changes that Apply left half done because the disk was full. Reads are refused until they are
// applied again.
type torn struct {
	first Change // the change that the retry must begin with, without Data; Len is 0 once it is reapplied
	left  int    // changes to reapply before reads are allowed; 0: not torn
}

// disk is the backing store: a file, a device or a File. Extents are within its size. Every method either
// completes or returns an error.
type disk interface {
	readAt(p []byte, off int64) error
	// readNow is readAt without blocking. It returns false if it would have to wait for the device.
	readNow(p []byte, off int64) (bool, error)
	// writev writes bufs consecutively.
	writev(bufs [][]byte, off int64) error
	// reflink makes the n bytes at off share the blocks of from. After an error the content of these bytes is
	// undefined.
	reflink(from *Origin, off, n int64) error
	// reflinksFrom returns nil if reflink can work for files in dir, and otherwise the reason.
	reflinksFrom(dir string) error
	// zero makes the extent read as zeroes; with hole it may be deallocated.
	zero(off, n int64, hole bool) error
	// segment returns the run of data, or of known zeroes, that begins at off: its end, at most end, and
	// whether it is a hole.
	segment(off, end int64) (to int64, hole bool, err error)
	// prepare does the slow part of a resize: it zeroes the bytes beyond the current size, concurrently with
	// reads and syncs, and calls progress at each step. If wrote is true, a sync must precede resize.
	prepare(size int64, progress func(done, total int64)) (wrote bool, err error)
	resize(size int64) error
	// tryResize is a dry run of resize. It also returns how many bytes the file system lacks to allocate all of
	// size, if that is known.
	tryResize(size int64) (missing int64, err error)
	sync() error
	usage() (Usage, error)
	spaceNeed() (SpaceNeed, error)
	// keepBlocks sets whether zero keeps blocks allocated even if hole is set.
	keepBlocks(keep bool)
	close() error
}

// Path returns the image's path.
func (im *Image) Path() string { return im.path }

// Size is the volume's size in bytes.
func (im *Image) Size() int64 { return im.size.Load() }

// Device reports whether the image is a block device whose space is all allocated, unlike a Thin.
func (im *Image) Device() bool {
	d, ok := im.bare().(*file)
	return ok && d.device
}

// Created reports whether Open made the file.
func (im *Image) Created() bool { return im.created }

// Blank reports whether Open knew the whole content to be zero, as in a file without data. That is never known for a
// device other than a Thin; see ZeroAll and IsZero.
func (im *Image) Blank() bool { return im.blank }

// Usage is the space an image takes.
type Usage struct {
	Allocated int64 // bytes; the full size for a device, or if it is unknown
	Free      int64 // bytes left in the file system below; 0 for a device
}

// Missing returns how many bytes the file system lacks to hold the whole volume. If it is positive, writes may
// fail with ErrNoSpace.
func (u Usage) Missing(size int64) int64 { return size - u.Allocated - u.Free }

// Usage reports how much space the image takes, and how much is left for it.
func (im *Image) Usage() (Usage, error) {
	im.locks.rlock(1)
	defer im.locks.runlock(1)
	if h := im.halt.Load(); h != nil {
		return Usage{}, h.err
	}
	u, err := im.disk.usage()
	if err != nil {
		return Usage{}, im.wrap("examine", record.Extent{}, err)
	}
	return u, nil
}

// Sync makes everything applied before the call durable. A failure is final, because a later fsync's success
// proves nothing.
func (im *Image) Sync() error {
	im.syncing.Lock()
	defer im.syncing.Unlock()
	if err := im.flush(); err != nil {
		return err
	}
	if im.sums != nil {
		im.sums.Sync()
		im.sums.Tidy()
	}
	return nil
}

// flush fsyncs the image's data, but not its checksums. The caller holds im.syncing or im.changing.
func (im *Image) flush() error {
	im.flushing.Lock()
	defer im.flushing.Unlock()
	if err := im.failed(); err != nil {
		return err
	}
	im.backlog.forget()
	if err := im.disk.sync(); err != nil {
		return im.fail("sync", record.Extent{}, err)
	}
	return nil
}

// Resize changes the volume's size. New bytes read as zeroes. It returns ErrSize if a device is too small.
// The change is durable with the next Sync. A device's new range is zeroed durably before the size changes,
// while reads continue. progress, which may be nil, receives the bytes zeroed, and is not called if there are
// none.
func (im *Image) Resize(size int64, progress func(done, total int64)) error {
	if size <= 0 || size > record.MaxSize || size%sector != 0 {
		return im.wrap("resize", record.Extent{}, fmt.Errorf("%w: %d bytes: must be a multiple of %d, from %d to %d",
			ErrRange, size, sector, sector, int64(record.MaxSize)))
	}
	if h := im.halt.Load(); h != nil {
		return h.err
	}
	old := im.size.Load()
	if cut := min(old-size, -size&(BlockBytes-1)); cut > 0 && im.sums != nil {
		// Zero the cut-off part of the new last block, because the checksum of a short block assumes that it is padded
		// with zeroes.
		if err := im.Apply([]Change{{Kind: record.KindZero, Off: size, Len: cut}}); err != nil {
			return err
		}
	}
	im.changing.Lock()
	defer im.finishChange()
	if h := im.halt.Load(); h != nil {
		return h.err
	}
	wrote, err := im.disk.prepare(size, progress)
	if wrote && err == nil {
		// Make the zeroes durable before the size changes. After a power cut the journal may already have the new size,
		// and replaying the resize would then zero nothing.
		if err := im.Sync(); err != nil {
			return err
		}
	}
	if err == nil {
		im.locks.lock(^stripeSet(0))
		defer im.locks.unlock(^stripeSet(0))
		if h := im.halt.Load(); h != nil { // a Sync failed meanwhile
			return h.err
		}
		err = im.disk.resize(size)
	}
	x := record.Extent{Lo: old, Hi: max(old, size)}
	switch {
	case err == nil:
		im.size.Store(size)
		im.resizeSums(old, size)
		im.changed(min(old, size), max(old-size, size-old))
		return nil
	case isNoSpace(err), errors.Is(err, ErrSize):
		return im.wrap("resize", x, err)
	}
	return im.fail("resize", x, err)
}

// resizeSums gives the blocks between the old and the new size the checksum of zeroes.
func (im *Image) resizeSums(old, size int64) {
	_, lo := blocksOf(0, min(old, size))
	_, hi := blocksOf(0, max(old, size))
	im.setSums(sums.Update{Lo: lo, Hi: hi, Fill: sums.Zero})
	clear(im.sumState.edges)
	im.sumState.dropDoubts(lo, hi)
}

// TryResize is a dry run of Resize. It returns ErrSize if the device or file system cannot support the size.
// missing is the free space that a sparse file would lack to be fully allocated.
func (im *Image) TryResize(size int64) (missing int64, err error) {
	im.changing.Lock()
	defer im.changing.Unlock()
	im.locks.lock(^stripeSet(0))
	defer im.locks.unlock(^stripeSet(0))
	if h := im.halt.Load(); h != nil {
		return 0, h.err
	}
	missing, err = im.disk.tryResize(size)
	if err != nil {
		return 0, im.wrap("resize", record.Extent{}, err)
	}
	return missing, nil
}

// Close waits for running calls, then closes. Later calls get ErrClosed. It does not sync.
func (im *Image) Close() error {
	im.loading.Lock()
	defer im.loading.Unlock()
	im.changing.Lock()
	defer im.changing.Unlock()
	im.syncing.Lock()
	defer im.syncing.Unlock()
	im.locks.lock(^stripeSet(0))
	defer im.locks.unlock(^stripeSet(0))
	if h := im.halt.Load(); h != nil && errors.Is(h.err, ErrClosed) {
		return nil
	}
	im.halt.Store(&halt{err: im.wrap("use", record.Extent{}, ErrClosed), final: true})
	if im.sums != nil {
		im.sums.Close()
	}
	if err := im.disk.close(); err != nil {
		return im.wrap("close", record.Extent{}, err)
	}
	return nil
}

func (im *Image) wrap(op string, x record.Extent, err error) error {
	return &Error{Op: op, Path: im.path, Extent: x, Err: err}
}

// fail halts the image for good: nothing is read, written or synced afterwards.
func (im *Image) fail(op string, x record.Extent, err error) error {
	switch {
	case errors.Is(err, ErrFailed): // its Guard has given the disk up
	case im.Guarded(): // no advice to restart, because the server reopens a guarded image by itself
		err = fmt.Errorf("%w: %w", ErrFailed, err)
	default:
		err = fmt.Errorf("%w: %w; restart the server once the disk is well", ErrFailed, err)
	}
	err = im.wrap(op, x, err)
	im.halt.Store(&halt{err: err, final: true})
	return err
}

// check returns ErrRange unless the n bytes at off are within the volume.
func (im *Image) check(op string, off, n int64) error {
	if size := im.size.Load(); off < 0 || n < 0 || off > size || n > size-off {
		return im.wrap(op, record.Extent{Lo: off, Hi: off + n}, fmt.Errorf("%w of %d bytes", ErrRange, size))
	}
	return nil
}
