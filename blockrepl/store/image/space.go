package image

import (
	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: stat and statfs of the image file. Does: computes how much more space the image may need. Goes
// to: the space watch, which blocks clients' writes before the disk is full.

// SpaceNeed is the space that an image may still need from its file system.
type SpaceNeed struct {
	// Left is the number of unallocated bytes; 0 for a device. It grows again when TRIM punches holes.
	Left int64
	// Spare is the extra space that overwriting allocated blocks may need, in bytes.
	Spare int64
	// FileSystem is equal for images on the same file system.
	FileSystem uint64
	// Total is that file system's size in bytes, or 0 if it is unknown or the image is a device.
	Total int64
}

// SpaceNeed returns how much space the image may still need, without blocking. It returns false during an apply or if
// the image has halted. As a side effect it detects that the operator has preallocated the file.
func (im *Image) SpaceNeed() (SpaceNeed, bool) {
	quiet := im.changing.TryLock()
	if quiet {
		defer im.changing.Unlock()
	}
	if !im.locks.tryRLock(1) {
		return SpaceNeed{}, false
	}
	defer im.locks.runlock(1)
	if im.halt.Load() != nil {
		return SpaceNeed{}, false
	}
	r, err := im.disk.spaceNeed()
	if d := im.regularFile(); quiet && err == nil && d != nil {
		d.allocation.observe(r.Left, im.changedBytes.Load())
	}
	return r, err == nil
}

// KeepBlocks sets whether zeroes and trims keep blocks allocated. It affects only a file that the operator has
// preallocated.
func (im *Image) KeepBlocks(keep bool) { im.backing().keepBlocks(keep) }

func (d *file) keepBlocks(keep bool) { d.keeps.Store(keep && d.allocation.preallocated()) }

// CanFree reports whether applying a trim in place of a change of that kind would free space on the given file system.
// For a preallocated image that holds only if the change is a trim itself, because zeroing must keep its blocks.
func (im *Image) CanFree(kind record.Kind, fileSystem uint64) bool {
	d := im.regularFile()
	return d != nil && d.fileSystem == fileSystem && d.punches && !d.keeps.Load() && (kind == record.KindTrim || !d.allocation.preallocated())
}

func (d *file) spaceNeed() (SpaceNeed, error) {
	if d.device {
		return SpaceNeed{}, nil // the pool below a thin device is not visible here
	}
	st, fs, err := d.stat()
	if err != nil {
		return SpaceNeed{}, err
	}
	return spaceNeedOf(d.size, &st, &fs), nil
}

// SpaceNeedOf is SpaceNeed for a file that is not open, for a volume of size bytes. If the file cannot be examined,
// all of it counts as unallocated.
func SpaceNeedOf(path string, size int64) SpaceNeed {
	var st unix.Stat_t
	var fs unix.Statfs_t
	if unix.Stat(path, &st) != nil || unix.Statfs(path, &fs) != nil {
		return SpaceNeed{Left: size, Spare: unknownSpare}
	}
	return spaceNeedOf(size, &st, &fs)
}

func spaceNeedOf(size int64, st *unix.Stat_t, fs *unix.Statfs_t) SpaceNeed {
	return SpaceNeed{
		// A file longer than its volume may have its blocks beyond the volume's end.
		Left:       max(0, max(size, st.Size)-st.Blocks*512),
		Spare:      spareOf(int64(fs.Type)),
		FileSystem: FileSystemID(st, fs),
		Total:      int64(fs.Blocks) * fs.Frsize,
	}
}

// FileSystemID returns a number that is equal for the files of one file system. Each btrfs subvolume has a device number
// of its own, so the result for btrfs is the half of the file system's id that the subvolumes share.
func FileSystemID(st *unix.Stat_t, fs *unix.Statfs_t) uint64 {
	if uint32(fs.Type) == unix.BTRFS_SUPER_MAGIC {
		return 1<<63 | uint64(uint32(fs.Fsid.Val[0]))
	}
	return st.Dev
}

// FreeBytes returns the space of a file system that any user may take.
func FreeBytes(fs *unix.Statfs_t) int64 { return int64(fs.Bavail) * int64(fs.Frsize) }

// spareOf returns SpaceNeed.Spare for a file system's magic number, which depends on whether it overwrites in place.
// ext4 and tmpfs do, and ext4 reserves its own blocks for the extents of preallocated space. XFS does unless the
// file has reflinks (cp --reflink). That cannot be checked cheaply, so all changes in flight to the image must
// fit. btrfs, ZFS, f2fs and bcachefs copy on write. Nothing is known about the others.
func spareOf(magic int64) int64 {
	switch magic {
	case unix.EXT4_SUPER_MAGIC, unix.TMPFS_MAGIC:
		return 0
	case unix.XFS_SUPER_MAGIC:
		return reflinkSpare
	}
	return unknownSpare
}
