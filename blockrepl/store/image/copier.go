package image

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a clone that is made on the server of its source. Does: gives an empty image the blocks and sums
// (checksums) of an image that is in use, a short range at a time. Goes to: the file system.
//
// The copy gets the source's sums, so damage shows there too. A plain copy repairs the source first, if it can.

const (
	// shareMax bounds the range of one reflink, in bytes, and so the dirty pages that it may have to write.
	shareMax = 256 << 20
	// A reflink locks the source file for a time that grows with the number of extents, about 20 µs each on XFS. The
	// extents per call are adjusted between these bounds, so that a call takes about shareTime.
	extentsLeast = 16
	extentsMost  = 1024
	shareTime    = 10 * time.Millisecond
	// CopyStep is the default for how many bytes Copier.Next copies when it cannot reflink. At most two such steps are
	// in flight, which bounds the delay for the fsyncs of journals on the same disk.
	CopyStep = 4 << 20
	// copyLeast is the least that one extent is charged against Copier.Step, in bytes, because even a short extent
	// costs the disk a seek.
	copyLeast = 32 << 10
	// readStep is how much of the source is locked for one read, in bytes.
	readStep = 1 << 20
)

// Copier copies an image that is in use. A block that changes meanwhile is undefined in the copy, and so is its
// sum, until the caller writes it. A Copier is not safe for concurrent use.
type Copier struct {
	// Step is how many bytes of data Next copies when it cannot reflink. It is a multiple of BlockBytes, and may change
	// between two calls of Next.
	Step int64

	to, from *Image
	// source is a second descriptor for the source image's regular file, or nil. The Copier needs its own, because the
	// kernel reports a lost write once per descriptor, and the source image's fsync must still see that error.
	source   *os.File
	sourceOf disk
	thin     bool // to is an LVM snapshot that has the bytes already, and lacks only the checksums
	shares   bool
	extents  int
	locked   time.Duration // how long the last call of Next locked the source file
	buf      []byte
	writing  record.Extent // the range copied last, which may not be on the disk yet
}

// NewCopier returns a Copier. With thin, to is an LVM snapshot of from, and lacks only the sums.
func NewCopier(to, from *Image, thin bool) *Copier {
	c := &Copier{Step: CopyStep, to: to, from: from, thin: thin, extents: extentsMost / 4}
	_ = from.withReadLock("open", 0, 0, func() error { // without the descriptor, the image's own methods are used
		if d := from.regularFile(); d != nil && d.holes == nil {
			c.source, _ = from.reopen(d, os.O_RDONLY)
			c.sourceOf = d
		}
		return nil
	})
	c.shares = c.source != nil && to.disk.reflinksFrom(filepath.Dir(from.path)) == nil
	return c
}

// Close releases the Copier. It closes neither image.
func (c *Copier) Close() {
	if c.source != nil {
		c.from.closeSecond(c.source)
	}
}

// Locked returns how long the last call of Next kept the whole source locked.
func (c *Copier) Locked() time.Duration { return c.locked }

// Next copies a range that begins at off, and returns its end, at most end. off and end must be multiples of
// BlockBytes. It returns ErrRedo while the source is replaying its journal after a crash.
func (c *Copier) Next(off, end int64) (to int64, err error) {
	c.locked = 0
	if c.from.Redoing() {
		return off, ErrRedo
	}
	if c.source != nil && c.sourceOf != c.from.bare() { // the source has moved to another disk
		c.Close()
		c.source = nil
		c.shares = false
	}
	switch {
	case c.thin:
		to = min(end, off+16*shareMax)
	case c.shares:
		to, err = c.shareNext(off, end)
	default:
		to, err = c.copyNext(off, end)
	}
	if err != nil {
		return off, err
	}
	return to, c.takeSums(off, to)
}

// shareNext reflinks the next range of data at or after off, and returns its end. If the reflink fails, except for lack
// of space, the Copier falls back to plain copies for good.
func (c *Copier) shareNext(off, end int64) (int64, error) {
	for x, err := range c.from.Data(record.Extent{Lo: off, Hi: end}, BlockBytes) {
		if err != nil {
			return off, err
		}
		to, err := c.share(x.Lo, min(end, x.Lo+shareMax))
		if err == nil || isNoSpace(err) {
			return to, err
		}
		c.shares = false
		return c.copyNext(x.Lo, end)
	}
	return end, nil
}

// share reflinks at most c.extents extents of [off, end), and returns where it stopped. It writes the source's dirty
// pages first, because the reflink would otherwise do that with the source locked.
func (c *Copier) share(off, end int64) (to int64, err error) {
	fd := int(c.source.Fd())
	extents := c.extents
	to, err = ask(c.from, func() (to int64, err error) {
		if to, err = extentsEnd(fd, off, end, extents); err == nil {
			err = c.from.writeOutSecond(fd, record.Extent{Lo: off, Hi: to})
		}
		if err == nil {
			to, err = extentsEnd(fd, off, to, extents) // the writeback may have split the extents
		}
		return to, err
	})
	if err != nil {
		return off, err
	}
	began := time.Now()
	err = c.to.withWriteLock("share", off, to-off, func(_, _ int64) error {
		return c.to.disk.reflink(&Origin{File: c.source, Off: off}, off, to-off)
	})
	c.locked = time.Since(began)
	switch {
	case c.locked > shareTime:
		c.extents = max(c.extents/2, extentsLeast)
	case c.locked < shareTime/2 && to < end:
		c.extents = min(c.extents*2, extentsMost)
	}
	return to, err
}

// copyNext copies up to Step bytes of data, however far apart they lie, and returns the end of their range.
func (c *Copier) copyNext(off, end int64) (to int64, err error) {
	var list []record.Extent
	left := c.Step
	to = end
	for x, err := range c.from.Data(record.Extent{Lo: off, Hi: end}, readStep) {
		if err != nil {
			return off, err
		}
		x.Hi = min(x.Hi, x.Lo+left)
		list = append(list, x)
		left -= max(x.Len(), copyLeast)
		if left <= 0 {
			to = x.Hi
			break
		}
	}
	if len(list) == 0 {
		return end, nil
	}
	return to, c.copy(list)
}

// copy writes the non-zero blocks of the extents, and waits until those of the previous call are on disk.
func (c *Copier) copy(list []record.Extent) error {
	if c.buf == nil {
		c.buf = make([]byte, readStep)
	}
	off := list[0].Lo
	end := list[len(list)-1].Hi
	_ = c.from.withReadLock("read", off, 0, func() error { // prefetch; the reads below report any error
		c.from.request(list)
		return nil
	})
	for _, x := range list {
		p := c.buf[:x.Len()]
		err := c.from.ReadAt(p, x.Lo)
		if damage, ok := errors.AsType[*DamageError](err); err != nil && (!ok || len(damage.Unreadable) > 0) {
			return err
		}
		if err := c.to.Apply(Writes(p, x.Lo, false)); err != nil {
			return err
		}
	}
	before := c.writing
	if d := c.to.osFile(); d != nil {
		c.writing = record.Extent{Lo: off, Hi: end}
		return c.to.await(func() error {
			_ = unix.SyncFileRange(d.fd, off, end-off, unix.SYNC_FILE_RANGE_WRITE) // the next call waits for this range, and reports a failure
			_, err := d.writeBackAndWait(before)
			return err
		})
	}
	return nil
}

// takeSums copies the checksums of a range from the source image. It does not take the source's stripe locks, so that
// the source's clients are not blocked.
func (c *Copier) takeSums(off, end int64) error {
	c.from.syncing.Lock() // keeps the source's checksum table open
	defer c.from.syncing.Unlock()
	if err := c.from.failed(); err != nil {
		return err
	}
	return c.to.withWriteLock("take sums for", off, end-off, func(lo, hi int64) error {
		if c.to.sums != nil && c.from.sums != nil {
			c.to.sums.CopyFrom(c.from.sums, lo, hi)
		} else {
			c.to.setSums(sums.Update{Lo: lo, Hi: hi, Fill: sums.None})
		}
		return nil
	})
}

// writeOut writes the dirty pages of x to the disk, and waits for them.
func writeOut(fd int, x record.Extent) error {
	if x.Len() == 0 {
		return nil // the kernel would take a length of 0 as the whole file
	}
	return uninterrupted(func() error { return unix.SyncFileRange(fd, x.Lo, x.Len(), unix.SYNC_FILE_RANGE_WRITE_AND_WAIT) })
}

// fiemap is struct fiemap of linux/fiemap.h, with its array of extents.
type fiemap struct {
	fiemapHeader
	extents [extentsMost]struct {
		logical, physical, length uint64
		_                         [16]byte
		flags                     uint32
		_                         [12]byte
	}
}

type fiemapHeader struct {
	start, length           uint64
	flags, mapped, count, _ uint32
}

const fsIocFiemap = 0xc020660b

// read maps the first n extents of a file between off and end.
func (m *fiemap) read(fd int, off, end int64, n int) error {
	m.start = uint64(off)
	m.length = uint64(end - off)
	m.count = uint32(n)
	if err := ioctl(fd, fsIocFiemap, unsafe.Pointer(m)); err != nil {
		return fmt.Errorf("map extents: %w", err)
	}
	return nil
}

// extentsEnd returns the end of the first n extents at or after off, at most end.
func extentsEnd(fd int, off, end int64, n int) (int64, error) {
	m := new(fiemap)
	if err := m.read(fd, off, end, n); err != nil {
		return off, err
	}
	if int(m.mapped) < n {
		return end, nil
	}
	last := &m.extents[n-1]
	return min(max(int64(last.logical+last.length)&^(BlockBytes-1), off+BlockBytes), end), nil
}
