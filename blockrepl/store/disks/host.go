package disks

import (
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
)

// Host is the file system with the data directory and the disks. Any call with a path on a disk may hang.
type Host interface {
	datadir.Files
	Symlink(target, path string) error
	Readlink(path string) (string, error)
	// Space measures the file system of a directory.
	Space(dir string) (Space, error)
	// Stat returns the length of a file and the space that it takes, in bytes. It follows no link.
	Stat(path string) (length, allocated int64, err error)
	// Writable returns an error unless this process may create files in dir.
	Writable(dir string) error
	OpenImage(image.Options) (*image.Image, error)
}

// Space is the size of a file system or a thin pool, in bytes.
type Space struct {
	FreeBytes, TotalBytes int64
	// FileSystem is equal for directories that share their space. It is 0 for a thin pool, and if unknown.
	FileSystem uint64
}

// OS implements Host with system calls. Its fields supply the small files and the opening of images.
type OS struct {
	datadir.Files
	Image func(image.Options) (*image.Image, error)
}

// Symlink implements Host.
func (OS) Symlink(target, path string) error { return os.Symlink(target, path) }

// Readlink implements Host.
func (OS) Readlink(path string) (string, error) { return os.Readlink(path) }

// Writable implements Host.
func (OS) Writable(dir string) error {
	if err := unix.Access(dir, unix.W_OK|unix.X_OK); err != nil {
		return &fs.PathError{Op: "write to", Path: dir, Err: err}
	}
	return nil
}

// OpenImage implements Host.
func (h OS) OpenImage(o image.Options) (*image.Image, error) { return h.Image(o) }

// Space implements Host.
func (h OS) Space(dir string) (s Space, err error) {
	var st unix.Stat_t
	var on unix.Statfs_t
	if unix.Stat(dir, &st) == nil && unix.Statfs(dir, &on) == nil {
		s.TotalBytes = int64(on.Blocks) * on.Frsize
		s.FileSystem = image.FileSystemID(&st, &on)
	}
	s.FreeBytes, err = h.Free(dir)
	s.TotalBytes = max(s.TotalBytes, s.FreeBytes)
	return s, err
}

// Stat implements Host.
func (OS) Stat(path string) (length, allocated int64, err error) {
	var st unix.Stat_t
	if err := unix.Lstat(path, &st); err != nil {
		return 0, 0, &fs.PathError{Op: "stat", Path: path, Err: err}
	}
	return st.Size, st.Blocks * 512, nil
}

// syncData flushes f's data with fdatasync, which skips the timestamps. For a file that is not an *os.File it calls
// f.Sync.
func syncData(f datadir.File) error {
	if real, ok := f.(*os.File); ok {
		if err := unix.Fdatasync(int(real.Fd())); err != nil {
			return &fs.PathError{Op: "sync", Path: real.Name(), Err: err}
		}
		return nil
	}
	return f.Sync()
}
