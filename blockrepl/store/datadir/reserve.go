package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"
)

// Comes from: the writers of the server's own files: directory, catalog, disks, image links, events and audit trail.
// Does: frees a piece of the file DATA/reserve when another program has filled the disk, and repeats the call.
// Goes to: the file system.

const (
	reserveBytes = 32 << 20
	// reservePiece is how much is freed at a time, in bytes. It is small, because the program that has filled the disk
	// takes whatever is left over.
	reservePiece = 128 << 10
	// refillAbove is the free space above which the reserve is allocated again, in bytes.
	refillAbove = 4 * reserveBytes
)

// reserve implements Files. Its file has no content, and is valid at any length.
type reserve struct {
	Files
	path string
	mu   sync.Mutex // held while the file's length changes
}

// withReserve returns files that draw on the reserve in dir. A simulated file system has no reserve.
func withReserve(files Files, dir string) Files {
	if _, real := files.(OSFiles); !real {
		return files
	}
	return &reserve{Files: files, path: filepath.Join(dir, "reserve")}
}

// Reserve allocates the space on which Own draws, and that of the high-water marks. It does nothing while the disk is
// nearly full, or if the file system cannot preallocate.
func (d *Dir) Reserve() error {
	r, ok := d.Own.(*reserve)
	if !ok {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if info, err := os.Stat(r.path); err == nil && info.Size() >= reserveBytes {
		return nil
	}
	if free, err := r.Free(filepath.Dir(r.path)); err != nil || free < refillAbove {
		return err
	}
	f, err := os.OpenFile(r.path, os.O_WRONLY|os.O_CREATE, 0o640)
	if err != nil {
		return err
	}
	defer f.Close() // the file has no content
	if err := allocate(d.HighWater.file.(*os.File), unix.FALLOC_FL_KEEP_SIZE, 2*highWaterSlot); err != nil {
		return err
	}
	return allocate(f, 0, reserveBytes)
}

// DrawOnReserve runs call, which writes to the data directory otherwise than through Own. It repeats call while that lacks
// space and some of the reserve is left.
func (d *Dir) DrawOnReserve(call func() error) error {
	if r, ok := d.Own.(*reserve); ok {
		return r.retry(call)
	}
	return call()
}

func allocate(f *os.File, mode uint32, bytes int64) error {
	if err := unix.Fallocate(int(f.Fd()), mode, 0, bytes); err != nil && !errors.Is(err, unix.EOPNOTSUPP) {
		return fmt.Errorf("allocate %d bytes for %s: %w", bytes, f.Name(), err)
	}
	return nil
}

// retry repeats call while it lacks space and some of the reserve is left.
func (r *reserve) retry(call func() error) error {
	for {
		if err := call(); !errors.Is(err, unix.ENOSPC) && !errors.Is(err, unix.EDQUOT) || !r.freePiece() {
			return err
		}
	}
}

func (r *reserve) freePiece() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	f, err := os.OpenFile(r.path, os.O_WRONLY, 0)
	if err != nil {
		return false
	}
	defer f.Close() // the file has no content
	info, err := f.Stat()
	// Some file systems free the blocks only with the sync.
	return err == nil && info.Size() > 0 && f.Truncate(max(0, info.Size()-reservePiece)) == nil && f.Sync() == nil
}

func (r *reserve) MkdirAll(dir string) error {
	return r.retry(func() error { return r.Files.MkdirAll(dir) })
}

func (r *reserve) Rename(from, to string) error {
	return r.retry(func() error { return r.Files.Rename(from, to) })
}

func (r *reserve) Create(path string) (File, error) { return r.open(path, r.Files.Create) }
func (r *reserve) Open(path string) (File, error)   { return r.open(path, r.Files.Open) }

func (r *reserve) open(path string, open func(string) (File, error)) (File, error) {
	var f File
	err := r.retry(func() (err error) {
		f, err = open(path)
		return err
	})
	if err != nil {
		return nil, err
	}
	return reservedFile{f.(*os.File), r}, nil
}

// reservedFile does not repeat a failed sync, because the kernel may have dropped the data.
type reservedFile struct {
	*os.File
	reserve *reserve
}

func (f reservedFile) WriteAt(p []byte, off int64) (n int, err error) {
	err = f.reserve.retry(func() (err error) {
		n, err = f.File.WriteAt(p, off)
		return err
	})
	return n, err
}
