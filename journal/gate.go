package journal

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// gate is the journal's only way to its disk. It knows all open files and running calls, so it can release the disk
// whatever state pebble is in. Once it is shut, every call gets ErrClosed.
type gate struct {
	vfs.FS
	// detach runs each call in a goroutine of its own, so that shut frees the callers of a hung disk.
	detach   bool
	isShut   chan struct{}
	released chan struct{} // closed when no descriptor is left
	// overQuota is set when a quota has refused a call, and cleared when the ballast has been made again.
	overQuota atomic.Bool
	calls     sync.WaitGroup
	lock      io.Closer // the lock of the directory, or nil

	mu      sync.Mutex // guards the fields below, and orders calls.Add before shut; no I/O under it
	files   map[*gatedFile]bool
	holders int // the lent files, plus one until release
}

func newGate(fs vfs.FS, detach bool) *gate {
	return &gate{FS: fs, detach: detach, isShut: make(chan struct{}), released: make(chan struct{}), files: map[*gatedFile]bool{}, holders: 1}
}

func isDone(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// through makes a call to the disk. After ErrClosed the call may still be running, so it must not change the caller's memory.
func through[T any](g *gate, call func() (T, error)) (none T, _ error) {
	g.mu.Lock()
	if isDone(g.isShut) {
		g.mu.Unlock()
		return none, ErrClosed
	}
	g.calls.Add(1)
	g.mu.Unlock()
	if !g.detach {
		defer g.calls.Done()
		value, err := call()
		return value, g.quotaAsFull(err)
	}
	var result struct {
		value T
		err   error
	}
	done := make(chan struct{})
	go func() { // drain waits for it
		defer g.calls.Done()
		result.value, result.err = call()
		close(done)
	}()
	select {
	case <-done:
		return result.value, g.quotaAsFull(result.err)
	case <-g.isShut:
		return none, ErrClosed
	}
}

// quotaAsFull turns EDQUOT into ENOSPC, the only error that pebble knows as a full disk.
func (g *gate) quotaAsFull(err error) error {
	if !errors.Is(err, syscall.EDQUOT) {
		return err
	}
	g.overQuota.Store(true)
	return fmt.Errorf("%v: %w", err, syscall.ENOSPC)
}

// do is like through, for a call that returns only an error.
func (g *gate) do(call func() error) error {
	_, err := through(g, func() (struct{}, error) { return struct{}{}, call() })
	return err
}

// shut refuses all further calls. It does not wait.
func (g *gate) shut() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !isDone(g.isShut) {
		close(g.isShut)
	}
}

// drain shuts the gate, waits for the running calls, closes the files that are not lent, and unlocks the directory.
func (g *gate) drain() error {
	g.shut()
	g.calls.Wait()
	g.mu.Lock()
	files := slices.Collect(maps.Keys(g.files))
	clear(g.files)
	g.mu.Unlock()
	for _, f := range files {
		_ = f.file.Close() // nothing that was acknowledged depends on it
	}
	if g.lock == nil {
		return nil
	}
	return g.lock.Close()
}

// release ends the journal's hold on the disk, or that of a lent file.
func (g *gate) release() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.holders--
	if g.holders == 0 {
		close(g.released)
	}
}

// lend opens a file that drain leaves open, because the borrower uses the number of its descriptor.
func (g *gate) lend(name string) (vfs.File, error) {
	opened, err := g.Open(name)
	if err != nil {
		return nil, err
	}
	f := opened.(*gatedFile)
	g.mu.Lock()
	defer g.mu.Unlock()
	if isDone(g.isShut) {
		return nil, ErrClosed
	}
	delete(g.files, f)
	g.holders++
	return lentFile{f.file, sync.OnceFunc(g.release)}, nil
}

type lentFile struct {
	vfs.File
	release func()
}

// Close is part of vfs.File.
func (f lentFile) Close() error {
	defer f.release()
	return f.File.Close()
}

func (g *gate) open(name string, open func() (vfs.File, error)) (vfs.File, error) {
	return through(g, func() (vfs.File, error) {
		file, err := open()
		if err != nil {
			return nil, err
		}
		f := &gatedFile{g, file, name}
		g.mu.Lock()
		defer g.mu.Unlock()
		g.files[f] = true
		return f, nil
	})
}

// Unwrap is part of vfs.FS.
func (g *gate) Unwrap() vfs.FS { return g.FS }

// Lock is part of vfs.FS. Closing the result does nothing: the lock lasts until drain has seen the last call end,
// because that call could otherwise write into the files of the next Open.
func (g *gate) Lock(name string) (_ io.Closer, err error) {
	g.lock, err = g.FS.Lock(name)
	return io.NopCloser(nil), err
}

// Create is part of vfs.FS.
func (g *gate) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return g.open(name, func() (vfs.File, error) { return g.FS.Create(name, c) })
}

// Open is part of vfs.FS.
func (g *gate) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	return g.open(name, func() (vfs.File, error) { return g.FS.Open(name, opts...) })
}

// OpenReadWrite is part of vfs.FS.
func (g *gate) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return g.open(name, func() (vfs.File, error) { return g.FS.OpenReadWrite(name, c, opts...) })
}

// OpenDir is part of vfs.FS.
func (g *gate) OpenDir(name string) (vfs.File, error) {
	return g.open(name, func() (vfs.File, error) { return g.FS.OpenDir(name) })
}

// ReuseForWrite is part of vfs.FS.
func (g *gate) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return g.open(newname, func() (vfs.File, error) { return g.FS.ReuseForWrite(oldname, newname, c) })
}

// Link is part of vfs.FS.
func (g *gate) Link(oldname, newname string) error {
	return g.do(func() error { return g.FS.Link(oldname, newname) })
}

// Rename is part of vfs.FS.
func (g *gate) Rename(oldname, newname string) error {
	return g.do(func() error { return g.FS.Rename(oldname, newname) })
}

// Remove is part of vfs.FS.
func (g *gate) Remove(name string) error {
	return g.do(func() error { return g.FS.Remove(name) })
}

// RemoveAll is part of vfs.FS.
func (g *gate) RemoveAll(name string) error {
	return g.do(func() error { return g.FS.RemoveAll(name) })
}

// MkdirAll is part of vfs.FS.
func (g *gate) MkdirAll(name string, perm os.FileMode) error {
	return g.do(func() error { return g.FS.MkdirAll(name, perm) })
}

// List is part of vfs.FS.
func (g *gate) List(name string) ([]string, error) {
	return through(g, func() ([]string, error) { return g.FS.List(name) })
}

// Stat is part of vfs.FS.
func (g *gate) Stat(name string) (vfs.FileInfo, error) {
	return through(g, func() (vfs.FileInfo, error) { return g.FS.Stat(name) })
}

// GetDiskUsage is part of vfs.FS.
func (g *gate) GetDiskUsage(name string) (vfs.DiskUsage, error) {
	return through(g, func() (vfs.DiskUsage, error) { return g.FS.GetDiskUsage(name) })
}
