package image

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// Comes from: Apply, with a write whose bytes are durable in another file. Does: makes the image share those
// blocks (FICLONERANGE). Goes to: the file system; or back to Apply, which copies if that fails.

// Origin is the place in another file from which a write's bytes can be reflinked. The bytes there must not change
// while Apply runs.
type Origin struct {
	File interface {
		io.ReaderAt
		Fd() uintptr
	}
	Off int64 // bytes; a multiple of 4 KiB, as the change's offset and length must be
}

// Reflinker is a File that can reflink bytes from an Origin. The simulator's images implement it.
type Reflinker interface {
	Reflink(from *Origin, off, n int64) error
}

// reflinks holds an image's state and counters for reflinks.
type reflinks struct {
	on      atomic.Bool
	bytes   atomic.Int64
	refused func(error) // called once if the file system turns out to refuse reflinks; may be nil
}

// Reflinks reports whether Apply reflinks the writes that have a Change.From, instead of copying their data.
func (im *Image) Reflinks() bool { return im.reflinks.on.Load() }

// ReflinkFrom replaces Options.ReflinkFrom, after the journal has moved. Unless dir is "", it waits for the disk.
func (im *Image) ReflinkFrom(dir string) {
	im.reflinks.on.Store(false)
	if dir != "" {
		im.WithFile(func() { im.reflinks.on.Store(im.failed() == nil && im.writesOnce(dir)) })
	}
}

// writesOnce reports whether the image may share blocks with the journal in dir.
func (im *Image) writesOnce(dir string) bool {
	return checkNotBtrfs(dir) == nil && im.disk.reflinksFrom(dir) == nil
}

// CanWriteOnce is like CanReflink, for the journal in dir.
func CanWriteOnce(path, dir string) error {
	return cmp.Or(checkNotBtrfs(nearestDir(filepath.Join(dir, "file"))), CanReflink(path, dir))
}

// checkNotBtrfs refuses btrfs, which frees an extent only as a whole. One shared MiB would keep its dead neighbours allocated.
func checkNotBtrfs(dir string) error {
	var on unix.Statfs_t
	if unix.Statfs(dir, &on) == nil && uint32(on.Type) == unix.BTRFS_SUPER_MAGIC {
		return errors.New("shared blocks would waste space on btrfs")
	}
	return nil
}

// Reflinked returns the bytes that were reflinked since Open.
func (im *Image) Reflinked() int64 { return im.reflinks.bytes.Load() }

// reflink tries to reflink a run, and reports whether it succeeded. If not, the caller overwrites whatever part
// was done. No error is lost that way: a full or broken disk fails that write, too, and a failed writeback fails the
// next Sync.
func (im *Image) reflink(r *run) bool {
	c := &im.reflinks
	if !c.on.Load() {
		return false
	}
	err := im.disk.reflink(r.from, r.lo, r.hi-r.lo)
	switch {
	case err == nil:
		c.bytes.Add(r.hi - r.lo)
	case unsupported(err), errors.Is(err, unix.EXDEV):
		c.on.Store(false)
		if c.refused != nil {
			c.refused(im.wrap("clone into", r.extent(), err))
		}
	}
	return err == nil
}

func (d *file) reflink(from *Origin, off, n int64) error {
	blocks := unix.FileCloneRange{Src_fd: int64(from.File.Fd()), Src_offset: uint64(from.Off), Src_length: uint64(n), Dest_offset: uint64(off)}
	return uninterrupted(func() error { return unix.IoctlFileCloneRange(d.fd, &blocks) })
}

// Reasons why an image cannot use reflinks.
var (
	errDevice     = errors.New("the image is a device")
	errNoReflinks = errors.New("the image's file system is neither XFS nor btrfs")
	errElsewhere  = errors.New("the image and the journal are on different file systems or mounts")
)

func (d *file) reflinksFrom(dir string) error {
	if d.device {
		return errDevice
	}
	return probeReflink(d.fd, dir)
}

// probeReflink returns nil if the file fd can reflink from files in dir. It tests that by reflinking an empty file,
// which passes all checks of the kernel and changes nothing. It accepts only XFS and btrfs, because other file systems
// with reflinks, such as ZFS, have not been through the crash tests.
func probeReflink(fd int, dir string) error {
	var on unix.Statfs_t
	if err := unix.Fstatfs(fd, &on); err != nil {
		return fmt.Errorf("statfs: %w", err)
	}
	if magic := uint32(on.Type); magic != unix.XFS_SUPER_MAGIC && magic != unix.BTRFS_SUPER_MAGIC {
		return errNoReflinks
	}
	if on.Bsize > reflinkBlock {
		return fmt.Errorf("the image's file system has blocks of %d bytes, more than %d", on.Bsize, reflinkBlock)
	}
	empty, err := unnamedFile(dir)
	if err != nil {
		return err
	}
	defer unix.Close(empty)
	switch err := unix.IoctlFileCloneRange(fd, &unix.FileCloneRange{Src_fd: int64(empty)}); {
	case errors.Is(err, unix.EXDEV):
		return errElsewhere
	case errors.Is(err, unix.EOPNOTSUPP):
		return errors.New("the image's file system was made without reflink")
	case err != nil:
		return fmt.Errorf("the image's file system refuses to clone blocks (reflink): %w", err)
	}
	return nil
}

func unnamedFile(dir string) (int, error) {
	fd, err := unix.Open(dir, unix.O_TMPFILE|unix.O_RDWR|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return -1, fmt.Errorf("make a file without a name in %s: %w", dir, err)
	}
	return fd, nil
}

// CanReflink returns nil if an image at path could reflink from files in dir, and otherwise the reason. Neither
// needs to exist yet.
func CanReflink(path, dir string) error {
	if real, err := filepath.EvalSymlinks(path); err == nil {
		path = real
	}
	if st, err := os.Stat(path); err == nil && !st.Mode().IsRegular() || err != nil && strings.HasPrefix(path, "/dev/") {
		return errDevice
	}
	fd, err := unnamedFile(nearestDir(path))
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return probeReflink(fd, nearestDir(filepath.Join(dir, "file")))
}

func (d *plain) reflink(from *Origin, off, n int64) error {
	d.end = max(d.end, off+n)
	return d.f.(Reflinker).Reflink(from, off, n)
}

func (d *plain) reflinksFrom(string) error {
	if _, ok := d.f.(Reflinker); !ok {
		return errNoReflinks
	}
	return nil
}
