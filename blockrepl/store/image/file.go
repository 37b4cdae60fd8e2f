package image

import (
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// file implements the interface disk for a regular file or a block device. It uses the raw descriptor, which is safe
// because Image makes no call during Close.
type file struct {
	f      *os.File
	fd     int
	device bool
	size   int64 // the volume's size in bytes
	block  int64 // the alignment of a device's zero-out; 1 for a file
	step   int   // the most bytes that one call writes
	memory bool  // the file is on tmpfs

	bypass bypass

	holes *holeMap // nil unless the file is on ZFS

	// lastRun caches the last answer of SEEK_HOLE until blocks are freed. SEEK_HOLE walks to the end of the data,
	// however far away that is, so without the cache a pass over a full image would take quadratic time.
	lastRun atomic.Pointer[dataRun]
	freed   atomic.Int64 // counts the finished calls that may have made a hole; invalidates lastRun

	keeps      atomic.Bool // set if zeroing must not deallocate blocks; see KeepBlocks
	allocation allocation
	fileSystem uint64 // identifies the file system, and is equal for all images on it

	// Features that the kernel has rejected are not tried again.
	punches  bool // the file system can punch holes; probed once, at Open
	noNowait atomic.Bool
	noPunch  bool
	noZero   bool
	noSeek   atomic.Bool
}

// dataRun is a byte range of a file that has no hole. It is valid while file.freed equals freed.
type dataRun struct {
	lo, hi, freed int64
}

func (d *file) readAt(p []byte, off int64) error {
	if d.bypasses(p, off) {
		if tried, err := d.readPastCache(p, off); tried {
			return err
		}
	}
	for len(p) > 0 {
		n, err := ignoringEINTR(func() (int, error) { return unix.Pread(d.fd, p, off) })
		if err != nil {
			return err
		}
		if n == 0 {
			// Another program has truncated the file, despite the lock.
			return io.ErrUnexpectedEOF
		}
		p = p[n:]
		off += int64(n)
	}
	return nil
}

// readNow reads from the page cache with RWF_NOWAIT. It cannot block, so it uses a raw system call that
// bypasses the scheduler. tmpfs rejects that flag; a read from it can wait only for swap, like any memory access.
func (d *file) readNow(p []byte, off int64) (bool, error) {
	if len(p) == 0 {
		return true, nil
	}
	if d.memory {
		return d.readAt(p, off) == nil, nil
	}
	if d.noNowait.Load() {
		return false, nil
	}
	iov := unix.Iovec{Base: unsafe.SliceData(p)}
	iov.SetLen(len(p))
	n, _, errno := unix.RawSyscall6(unix.SYS_PREADV2, uintptr(d.fd), uintptr(unsafe.Pointer(&iov)), 1,
		uintptr(off), 0, unix.RWF_NOWAIT)
	switch errno {
	case 0:
		return int(n) == len(p), nil
	case unix.EAGAIN, unix.EINTR:
		return false, nil
	case unix.EOPNOTSUPP, unix.ENOSYS, unix.EINVAL:
		d.noNowait.Store(true)
	}
	// The blocking read reports any other error.
	return false, nil
}

// adapt sets d.step (the size of a write call), d.memory and d.bypass for the file's file system. XFS and tmpfs get larger
// writes: they keep no list of a folio's blocks, so large folios do not slow later small writes.
func (d *file) adapt() {
	d.step = writeMax
	var fs unix.Statfs_t
	if d.device || unix.Fstatfs(d.fd, &fs) != nil {
		return
	}
	d.memory = fs.Type == unix.TMPFS_MAGIC
	d.bypass.allowed = fs.Type == unix.EXT4_SUPER_MAGIC || fs.Type == unix.XFS_SUPER_MAGIC
	if d.memory || fs.Type == unix.XFS_SUPER_MAGIC {
		d.step = writeWide
	}
}

// writev writes bufs consecutively, at most d.step bytes per system call.
func (d *file) writev(bufs [][]byte, off int64) error {
	for len(bufs) > 0 {
		n := upTo(bufs, d.step)
		if n <= 1 {
			if err := d.write(bufs[0], off); err != nil {
				return err
			}
			off += int64(len(bufs[0]))
			bufs = bufs[1:]
			continue
		}
		done, err := ignoringEINTR(func() (int, error) { return unix.Pwritev(d.fd, bufs[:n], off) })
		if err != nil {
			return err
		}
		if done == 0 {
			return io.ErrShortWrite
		}
		off += int64(done)
		for done > 0 && done >= len(bufs[0]) {
			done -= len(bufs[0])
			bufs = bufs[1:]
		}
		if done > 0 { // the write stopped within a buffer, as on a full disk
			if err := d.write(bufs[0][done:], off); err != nil {
				return err
			}
			off += int64(len(bufs[0]) - done)
			bufs = bufs[1:]
		}
	}
	return nil
}

// upTo returns how many leading slices fit into one system call of at most limit bytes.
func upTo(bufs [][]byte, limit int) int {
	n := 0
	for n < min(len(bufs), iovMax) && len(bufs[n]) <= limit {
		limit -= len(bufs[n])
		n++
	}
	return n
}

func (d *file) write(p []byte, off int64) error {
	for len(p) > 0 {
		n, err := ignoringEINTR(func() (int, error) { return unix.Pwrite(d.fd, p[:min(len(p), d.step)], off) })
		if err != nil {
			return err
		}
		if n == 0 {
			return io.ErrShortWrite
		}
		p = p[n:]
		off += int64(n)
	}
	return nil
}

func (d *file) segment(off, end int64) (int64, bool, error) {
	if d.holes == nil {
		return d.seek(off, end)
	}
	to, hole := d.holes.segment(off, end)
	return to, hole, nil
}

// onZFS reports whether the file is on ZFS, where its holes must be tracked in a holeMap.
func (d *file) onZFS() bool {
	var fs unix.Statfs_t
	return unix.Fstatfs(d.fd, &fs) == nil && fs.Type == zfsMagic
}

// seek returns the end of the run of data or hole that begins at off, using SEEK_DATA and SEEK_HOLE; see disk.segment.
// A device, or a file on a file system without holes, is all data.
func (d *file) seek(off, end int64) (int64, bool, error) {
	if d.device || d.noSeek.Load() {
		return end, false, nil
	}
	data, err := unix.Seek(d.fd, off, unix.SEEK_DATA)
	switch {
	case errors.Is(err, unix.ENXIO): // no data up to the end of the file
		return end, true, nil
	case errors.Is(err, unix.EINVAL), errors.Is(err, unix.EOPNOTSUPP):
		d.noSeek.Store(true)
		return end, false, nil
	case err != nil:
		return 0, false, fmt.Errorf("seek data: %w", err)
	case data > off:
		return min(data, end), true, nil
	case end == off+1:
		return end, false, nil
	}
	freed := d.freed.Load()
	if run := d.lastRun.Load(); run != nil && run.freed == freed && run.lo <= off && off < run.hi {
		return min(run.hi, end), false, nil
	}
	hole, err := unix.Seek(d.fd, off, unix.SEEK_HOLE)
	if err != nil {
		return 0, false, fmt.Errorf("seek hole: %w", err)
	}
	d.lastRun.Store(&dataRun{lo: off, hi: hole, freed: freed})
	return min(max(hole, off+1), end), false, nil
}

// prepare clears the range that a volume grows into, which may hold stale or foreign data. It zeroes a
// device, and truncates a file that is longer than its volume.
func (d *file) prepare(size int64, progress func(done, total int64)) (wrote bool, err error) {
	if !d.device {
		var st unix.Stat_t
		if err := unix.Fstat(d.fd, &st); err != nil {
			return false, fmt.Errorf("stat: %w", err)
		}
		if size <= d.size || st.Size <= d.size {
			return false, nil
		}
		return true, d.truncate(d.size)
	}
	if err := d.checkDeviceSize(size); err != nil || size <= d.size {
		return false, err
	}
	for done, total := int64(0), size-d.size; done < total; {
		if progress != nil {
			progress(done, total)
		}
		step := min(total-done, zeroStep)
		if err := d.zero(d.size+done, step, true); err != nil {
			return true, err
		}
		done += step
	}
	return true, nil
}

func (d *file) resize(size int64) error {
	if !d.device {
		if err := d.truncate(size); err != nil {
			return err
		}
	}
	d.size = size
	return nil
}

func (d *file) checkDeviceSize(size int64) error {
	have, err := deviceSize(d.fd)
	if err != nil {
		return err
	}
	if size > have {
		return fmt.Errorf("%w: the device has %d bytes, %d are wanted; enlarge it first", ErrSize, have, size)
	}
	return nil
}

// tryResize extends the file for a moment, which is the only way to test the file system's size limit. A crash may leave it
// longer than its volume, which is allowed.
func (d *file) tryResize(size int64) (missing int64, err error) {
	if d.device {
		return 0, d.checkDeviceSize(size)
	}
	var st unix.Stat_t
	if err := unix.Fstat(d.fd, &st); err != nil {
		return 0, fmt.Errorf("stat: %w", err)
	}
	if size > st.Size {
		err := d.truncate(size)
		if errors.Is(err, unix.EFBIG) {
			return 0, fmt.Errorf("%w: its file system has no files of %d bytes", ErrSize, size)
		}
		if err = errors.Join(err, d.truncate(st.Size)); err != nil {
			return 0, err
		}
	}
	u, err := d.usage()
	if err != nil {
		return 0, err
	}
	return max(0, u.Missing(size)), nil
}

func (d *file) truncate(size int64) error {
	defer d.freed.Add(1)
	return uninterrupted(func() error { return unix.Ftruncate(d.fd, size) })
}

func (d *file) sync() error {
	d.allocation.store(d.fd)
	return uninterrupted(func() error { return unix.Fdatasync(d.fd) })
}

func (d *file) usage() (Usage, error) {
	if d.device {
		return Usage{Allocated: d.size}, nil
	}
	st, fs, err := d.stat()
	return Usage{Allocated: st.Blocks * 512, Free: FreeBytes(&fs)}, err
}

// stat examines the file and its file system.
func (d *file) stat() (st unix.Stat_t, fs unix.Statfs_t, err error) {
	if err := unix.Fstat(d.fd, &st); err != nil {
		return st, fs, fmt.Errorf("stat: %w", err)
	}
	if err := unix.Fstatfs(d.fd, &fs); err != nil {
		return st, fs, fmt.Errorf("statfs: %w", err)
	}
	return st, fs, nil
}

func (d *file) close() error { return d.f.Close() }

// ignoringEINTR retries a call that a signal interrupted; the Go runtime sends signals to itself.
func ignoringEINTR(call func() (int, error)) (int, error) {
	for {
		n, err := call()
		if err != syscall.EINTR {
			return n, err
		}
	}
}

// uninterrupted is ignoringEINTR for a call without a result.
func uninterrupted(call func() error) error {
	_, err := ignoringEINTR(func() (int, error) { return 0, call() })
	return err
}
