package image

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Comes from: paths of a configuration. Does: resolves them on this host, without opening an image. Goes to:
// checks, and errors of an image that is in use.

// Identity identifies a file or device. All its paths have the same Identity.
type Identity struct {
	device, inode uint64
	path          string // used if the file does not exist yet
}

// IdentityOf returns the same Identity for symbolic links, hard links, and all nodes of one device.
func IdentityOf(path string) Identity {
	var st unix.Stat_t
	err := unix.Stat(path, &st)
	if err == nil {
		if st.Mode&unix.S_IFMT == unix.S_IFBLK {
			return Identity{device: st.Rdev}
		}
		return Identity{device: st.Dev, inode: st.Ino}
	}
	if to, linkErr := os.Readlink(path); errors.Is(err, unix.ENOENT) && linkErr == nil { // a link loop would not be ENOENT, so this terminates
		if !filepath.IsAbs(to) {
			to = filepath.Join(filepath.Dir(path), to)
		}
		return IdentityOf(to)
	}
	if dir, err := filepath.EvalSymlinks(filepath.Dir(path)); err == nil {
		path = filepath.Join(dir, filepath.Base(path))
	}
	return Identity{path: filepath.Clean(path)}
}

// CheckFileSize returns an error if the file system at path does not support files of size bytes, regardless of
// free space. It tests that with an unnamed temporary file. It returns nil for devices and if the test is
// impossible; Open reports other problems.
func CheckFileSize(path string, size int64) error {
	if st, err := os.Stat(path); err == nil && (!st.Mode().IsRegular() || st.Size() >= size) || errors.Is(MayCreate(path), fs.ErrNotExist) {
		return nil
	}
	fd, err := unnamedFile(nearestDir(path))
	if err != nil {
		return nil
	}
	defer unix.Close(fd)
	if err := unix.Ftruncate(fd, size); !errors.Is(err, unix.EFBIG) {
		return nil
	}
	// Find by binary search the largest possible file size, which is in [least, most).
	least := int64(0)
	most := size
	for most-least > 1<<28 {
		half := least + (most-least)/2
		if unix.Ftruncate(fd, half) == nil {
			least = half
		} else {
			most = half
		}
	}
	return fmt.Errorf("the file system of %s holds no file of %d GiB, only up to %d GiB: use another file system, or a block device", path, size>>30, least>>30)
}

// DirThere returns fs.ErrNotExist if the directory in which path would be created is missing, which may mean an
// unmounted disk. It also returns the errors of MayCreate.
func DirThere(path string) error {
	if err := MayCreate(path); err != nil {
		return err
	}
	if _, err := os.Stat(filepath.Dir(path)); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: directory %s: mount its disk, or make it", fs.ErrNotExist, filepath.Dir(path))
	}
	return nil
}

// nearestDir is the directory of path, or the nearest one above it that exists.
func nearestDir(path string) string {
	dir := filepath.Dir(path)
	for {
		if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || dir == filepath.Dir(dir) {
			return dir
		}
		dir = filepath.Dir(dir)
	}
}
