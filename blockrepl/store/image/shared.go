package image

import (
	"os"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: images that share blocks with clones or with the journal. Does: measures how much they share, and keeps
// XFS from setting space aside for them. Goes to: the file system.

const (
	// SharedOf samples a file: it divides the file into sharedWindows parts, and looks at the first sharedExtents
	// extents of each.
	sharedWindows = 16
	sharedExtents = 128

	fiemapExtentShared = 0x2000
)

// SharedOf returns the fraction of a file's blocks that another file uses too, so that deleting it would not free
// them. It is an estimate for a file with thousands of extents, and 0 if the file system does not tell.
func SharedOf(path string) float64 {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return 0
	}
	defer f.Close()
	st, err := f.Stat()
	if err != nil || !st.Mode().IsRegular() {
		return 0
	}
	return shared(int(f.Fd()), record.Extent{Hi: st.Size()})
}

// Shared estimates the fraction of the image's blocks in x that another file uses too; see SharedOf.
func (im *Image) Shared(x record.Extent) (fraction float64) {
	_ = im.before(x.Lo, x.Len(), func() (err error) { // the next change reports a failed image
		if d := im.regularFile(); d != nil {
			fraction, err = ask(im, func() (float64, error) { return shared(d.fd, x), nil })
		}
		return err
	})
	return fraction
}

// regularFile returns the image's backing store if that is a regular file. It returns nil for a device or a custom
// File.
func (im *Image) regularFile() *file {
	if d, ok := im.bare().(*file); ok && !d.device {
		return d
	}
	return nil
}

func shared(fd int, x record.Extent) float64 {
	var all, shared float64
	m := new(fiemap)
	for lo, step := x.Lo, x.Len()/sharedWindows+BlockBytes; lo < x.Hi; lo += step {
		hi := min(lo+step, x.Hi)
		if m.read(fd, lo, hi, sharedExtents) != nil {
			return 0
		}
		weight := 1.0
		if last := &m.extents[sharedExtents-1]; m.mapped == sharedExtents { // the window may have more extents, so extrapolate from these
			weight = max(1, float64(hi-lo)/float64(int64(last.logical+last.length)-lo))
		}
		for _, e := range m.extents[:m.mapped] {
			bytes := weight * float64(min(int64(e.logical+e.length), hi)-max(int64(e.logical), lo))
			all += bytes
			if e.flags&fiemapExtentShared != 0 {
				shared += bytes
			}
		}
	}
	return shared / max(all, 1)
}

// fsxattr is struct fsxattr of linux/fs.h.
type fsxattr struct {
	flags, _, _, _, cowExtentBytes uint32
	_                              [8]byte
}

// eofBlocks is struct xfs_fs_eofblocks of xfs_fs.h.
type eofBlocks struct {
	version, flags uint32
	_              [120]byte
}

const (
	fsIocGetXattr      = 0x801c581f
	fsIocSetXattr      = 0x401c5820
	fsXflagCowExtsize  = 0x10000
	xfsIocFreeEOF      = 0x8080583a
	xfsEOFBlocksSync   = 1 // without it, files that are open for writing are skipped
	xfsEOFBlocksFormat = 1
)

// limitCopyOnWrite makes XFS allocate only the blocks that a write changes. By default XFS sets 128 KiB aside for each
// write to a shared block, and counts them as used while the file is open. A size that the operator has chosen stays. A
// failure, as on XFS without reflinks, is ignored, because ReleaseSetAside can still free that space.
func limitCopyOnWrite(fd int) {
	var on unix.Statfs_t
	var attr fsxattr
	if unix.Fstatfs(fd, &on) != nil || on.Type != unix.XFS_SUPER_MAGIC {
		return
	}
	if ioctl(fd, fsIocGetXattr, unsafe.Pointer(&attr)) != nil || attr.flags&fsXflagCowExtsize != 0 {
		return
	}
	attr.flags = attr.flags | fsXflagCowExtsize
	attr.cowExtentBytes = uint32(on.Bsize)
	_ = ioctl(fd, fsIocSetXattr, unsafe.Pointer(&attr))
}

// syncBelow is the free space, in bytes, below which ReleaseSetAside writes the file system's cache back.
const syncBelow = 512 << 20

// ReleaseSetAside makes the file system of a directory give back the space that it has only set aside. It may block.
//
// XFS and btrfs reserve several blocks for each one that waits in the cache, and btrfs frees blocks only at a commit.
// XFS also keeps blocks for future writes. It frees those only for a process with CAP_SYS_ADMIN, and only in clean files.
func ReleaseSetAside(dir string) {
	var on unix.Statfs_t
	if unix.Statfs(dir, &on) != nil || on.Type != unix.XFS_SUPER_MAGIC && uint32(on.Type) != unix.BTRFS_SUPER_MAGIC {
		return
	}
	fd, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return
	}
	defer unix.Close(fd)
	if FreeBytes(&on) < syncBelow {
		_ = unix.Syncfs(fd) // an error can be ignored: each file's own fsync still reports a lost write
	}
	if on.Type == unix.XFS_SUPER_MAGIC {
		_ = ioctl(fd, xfsIocFreeEOF, unsafe.Pointer(&eofBlocks{version: xfsEOFBlocksFormat, flags: xfsEOFBlocksSync}))
	}
}

func ioctl(fd int, request uintptr, arg unsafe.Pointer) error {
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), request, uintptr(arg)); errno != 0 {
		return errno
	}
	return nil
}
