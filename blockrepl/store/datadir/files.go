package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
	"github.com/blockrepl/blockrepl/blockrepl/store/logfile"
)

// ErrInUse means that another process has the data directory open.
var ErrInUse = errors.New("in use by another process")

// File is an open small file.
type File = logfile.File

// Files is the file system for the small files, such as identity, high-water marks and the lock.
type Files interface {
	logfile.Files
	// Lock locks path until it is closed or the process dies. It returns ErrInUse if another process holds
	// the lock.
	Lock(path string) (io.Closer, error)
}

// OSFiles implements Files on the host's file system.
type OSFiles struct{ atomicfile.Host }

// MkdirAll creates dir and its missing parents, from the top down, and fsyncs the parent of each new directory.
func (f OSFiles) MkdirAll(dir string) error {
	if _, err := os.Stat(dir); err == nil {
		return nil
	}
	parent := filepath.Dir(dir)
	if parent != dir {
		if err := f.MkdirAll(parent); err != nil {
			return err
		}
	}
	if err := os.Mkdir(dir, 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return f.SyncDir(parent)
}

func (OSFiles) Lock(path string) (io.Closer, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o640)
	if err != nil {
		return nil, err
	}
	err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if err == nil {
		return f, nil
	}
	f.Close()
	if errors.Is(err, unix.EWOULDBLOCK) {
		return nil, fmt.Errorf("lock %s: %w", path, ErrInUse)
	}
	return nil, fmt.Errorf("lock %s: %w", path, err)
}

func (OSFiles) Create(path string) (File, error) {
	return os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o640)
}

func (OSFiles) Open(path string) (File, error) { return os.OpenFile(path, os.O_RDWR, 0) }

func (OSFiles) List(dir string) ([]string, error) {
	d, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	return d.Readdirnames(-1)
}

func (OSFiles) Free(path string) (int64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(path, &st); err != nil {
		return 0, fmt.Errorf("free space of %s: %w", path, err)
	}
	return int64(st.Bavail) * st.Frsize, nil
}

// CompactJSON returns v as JSON. It panics on an error, so v must be of a type that can always be encoded.
func CompactJSON(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("blockrepl: bug: encode %T: %v", v, err))
	}
	return b
}

// SumOfJSON returns the XXH3-64 of v's JSON, in hexadecimal. The small files of a data directory carry this checksum.
func SumOfJSON(v any) string { return fmt.Sprintf("%016x", xxh3.Hash(CompactJSON(v))) }

// WriteJSON durably replaces the file at path with v as indented JSON.
func WriteJSON(files Files, path string, v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return fmt.Errorf("encode %s: %w", path, err)
	}
	return writeFile(files, path, append(b, '\n'))
}

// smallFileMax bounds the small files, in bytes. A larger one is not written, and counts as damaged when it is read.
const smallFileMax = 1 << 20

// writeFile durably replaces the file at path with b. It refuses more than smallFileMax bytes, because the next start
// could not read them.
func writeFile(files Files, path string, b []byte) error {
	if len(b) > smallFileMax {
		return fmt.Errorf("write %s: it would have %d bytes, at most %d are allowed", path, len(b), smallFileMax)
	}
	return atomicfile.Write(files, path, b)
}

// readFile returns the content of a file. It fails if the file is larger than smallFileMax.
func readFile(files Files, path string) ([]byte, error) {
	b, err := logfile.Read(files, path, 0, smallFileMax+1)
	if err != nil {
		return nil, err
	}
	if len(b) > smallFileMax {
		return nil, fmt.Errorf("read %s: larger than %d bytes", path, smallFileMax)
	}
	return b, nil
}
