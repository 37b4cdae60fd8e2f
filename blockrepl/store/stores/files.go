package stores

import (
	"bytes"
	"io"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
)

// gatedFiles passes the calls for a disk's checksums and records of changes through the store's gate.
type gatedFiles struct {
	files datadir.Files
	gate  disks.Gate
	dir   string // the store's directory
}

func do(g disks.Gate, f func() error) error {
	_, err := disks.Ask(g.Run, func() (bool, error) { return true, f() })
	return err
}

// acquire is like call, but closes a result that comes too late, so that the disk can be unmounted.
func acquire[T io.Closer](g disks.Gate, open func() (T, error)) (none T, _ error) {
	var result T
	var err error
	ended := make(chan struct{})
	if why := g.Err(); why != nil {
		return none, why
	}
	why := g.Finish(func() {
		defer close(ended)
		result, err = open()
	})
	if why == nil {
		return result, err
	}
	_ = g.Finish(func() { // returns at once, because the gate is shut
		<-ended
		if err == nil {
			result.Close() // nothing was written
		}
	})
	return none, why
}

// MkdirAll never creates the store's own directory, because an empty mount point would then pass for the disk.
func (f gatedFiles) MkdirAll(dir string) error {
	return do(f.gate, func() error {
		if _, err := f.files.Free(f.dir); err != nil {
			return err
		}
		return f.files.MkdirAll(dir)
	})
}

func (f gatedFiles) Lock(path string) (io.Closer, error) {
	return acquire(f.gate, func() (io.Closer, error) { return f.files.Lock(path) })
}

func (f gatedFiles) Create(path string) (datadir.File, error) { return f.open(path, f.files.Create) }
func (f gatedFiles) Open(path string) (datadir.File, error)   { return f.open(path, f.files.Open) }

func (f gatedFiles) open(path string, open func(string) (datadir.File, error)) (datadir.File, error) {
	file, err := acquire(f.gate, func() (datadir.File, error) { return open(path) })
	if err != nil {
		return nil, err
	}
	return gatedFile{file, f.gate}, nil
}

func (f gatedFiles) Rename(from, to string) error {
	return do(f.gate, func() error { return f.files.Rename(from, to) })
}

func (f gatedFiles) Remove(path string) error {
	return do(f.gate, func() error { return f.files.Remove(path) })
}

func (f gatedFiles) SyncDir(dir string) error {
	return do(f.gate, func() error { return f.files.SyncDir(dir) })
}

func (f gatedFiles) List(dir string) ([]string, error) {
	return disks.Ask(f.gate.Run, func() ([]string, error) { return f.files.List(dir) })
}

func (f gatedFiles) Free(path string) (int64, error) {
	return disks.Ask(f.gate.Run, func() (int64, error) { return f.files.Free(path) })
}

// gatedFile gives each call a buffer of its own, because an abandoned call may outlive its caller's.
type gatedFile struct {
	file datadir.File
	gate disks.Gate
}

func (f gatedFile) ReadAt(p []byte, off int64) (int, error) {
	own := make([]byte, len(p))
	n, err := disks.Ask(f.gate.Run, func() (int, error) { return f.file.ReadAt(own, off) })
	return copy(p, own[:n]), err
}

func (f gatedFile) WriteAt(p []byte, off int64) (int, error) {
	own := bytes.Clone(p)
	return disks.Ask(f.gate.Run, func() (int, error) { return f.file.WriteAt(own, off) })
}

func (f gatedFile) Sync() error { return do(f.gate, f.file.Sync) }

// Close closes the file even if the gate is shut, but does not wait then.
func (f gatedFile) Close() error {
	var err error
	if why := f.gate.Finish(func() { err = f.file.Close() }); why != nil {
		return why
	}
	return err
}
