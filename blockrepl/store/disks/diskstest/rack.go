// Package diskstest has disks in memory that fail, hang, fill up and change places on demand. It works in a synctest
// bubble.
//
//	rack := diskstest.NewRack()
//	nvme := rack.Add("/mnt/nvme0", 8<<30)
//	o.Disks, o.DiskHost = []disks.Config{{Name: "nvme0", Path: "/mnt/nvme0"}}, rack.Host(o.Files)
//	nvme.Fail(); nvme.Hang(); nvme.Repair(); rack.Swap(a, b); rack.Mount("/mnt/nvme0", nil)
//
// A Rack outlives its server. Repair all hung drives before a bubble ends.
package diskstest

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir/datadirtest"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
)

// Rack simulates the mount points of one machine.
type Rack struct {
	mu     sync.Mutex
	mounts map[string]*Drive // the drive that is visible at each mount point
	bare   map[string]*Drive // the underlying directory of each mount point, visible while nothing is mounted
}

// NewRack returns a Rack without mount points.
func NewRack() *Rack { return &Rack{mounts: map[string]*Drive{}, bare: map[string]*Drive{}} }

// Add mounts a new drive of that many bytes at dir.
func (r *Rack) Add(dir string, size int64) *Drive {
	d := NewDrive(size)
	r.Mount(dir, d)
	return d
}

// Mount puts a drive at dir, or leaves an empty mount point if d is nil. Open files stay on their drive.
func (r *Rack) Mount(dir string, d *Drive) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.bare[dir] == nil {
		r.bare[dir] = NewDrive(1 << 40)
	}
	r.mounts[dir] = d
	if d == nil {
		r.mounts[dir] = r.bare[dir]
	}
}

// At returns the drive that is mounted at dir. For an empty mount point, it returns a Drive that stands for the
// underlying directory.
func (r *Rack) At(dir string) *Drive {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mounts[dir]
}

// Swap exchanges the drives of two mount points.
func (r *Rack) Swap(a, b string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mounts[a], r.mounts[b] = r.mounts[b], r.mounts[a]
}

// Drive is a simulated disk with an in-memory file system.
type Drive struct {
	size  int64
	extra int64 // see Magnified

	mu       sync.Mutex
	mem      *vfs.MemFS
	failed   bool
	hung     chan struct{} // calls block until Repair closes it; nil unless the drive hangs
	hungUpTo reach
	filled   int64 // bytes that Fill has taken
	changes  int
}

// NewDrive returns an empty drive of that many bytes. It is not mounted.
func NewDrive(size int64) *Drive { return &Drive{size: size, mem: vfs.NewMem()} }

// Crashable makes CutPower work on a drive that is still empty. Each fsync then copies its file.
func (d *Drive) Crashable() *Drive {
	d.set(func() { d.mem = vfs.NewCrashableMem() })
	return d
}

// Magnified makes each byte of an image take factor bytes of a drive that is still empty, so that a test can fill a large
// drive with little memory. An image takes space up to its last written byte.
func (d *Drive) Magnified(factor int64) *Drive {
	d.extra = factor - 1
	return d
}

// spaceOf returns the space that an image of that length takes.
func (d *Drive) spaceOf(length int64) int64 { return length + d.extra*length }

// CutPower simulates a power cut. keep is the percentage of the unsynced data that survives. Files that were open no
// longer reach the drive.
func (d *Drive) CutPower(keep int, rng *rand.Rand) {
	d.set(func() { d.mem = d.mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: keep, RNG: rng}) })
}

// Synced returns a new drive with all that a crashable drive has synced so far.
func (d *Drive) Synced() (old *Drive) {
	d.set(func() { old = &Drive{size: d.size, extra: d.extra, mem: d.mem.CrashClone(vfs.CrashCloneCfg{})} })
	return old
}

func (d *Drive) set(change func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	change()
}

// Fail makes every call return EIO.
func (d *Drive) Fail() { d.set(func() { d.failed = true }) }

// reach classifies the calls to a drive by the mildest kind of hang that blocks them.
type reach int

const (
	plainCalls reach = iota
	logSyncs         // the fsyncs of a journal's write-ahead log
	dataCalls        // the I/O of open images, and the other calls of a store, which may hold a lock
)

// reachOf classifies a call for the file at path.
func reachOf(path string) reach {
	if strings.Contains(path+"/", "/sums/") || strings.Contains(path+"/", "/changes/") {
		return dataCalls
	}
	return plainCalls
}

// Hang blocks every call but the I/O of open images, journals, checksums and records of changes, as if a cache took
// that.
func (d *Drive) Hang() { d.hang(plainCalls) }

// HangJournal is like Hang, but also blocks the fsyncs of a journal's write-ahead log, so that no write completes.
func (d *Drive) HangJournal() { d.hang(logSyncs) }

// HangImages blocks every call, also the I/O of open images and journals. That I/O holds locks, and the clock of a
// synctest bubble stops while another goroutine waits for such a lock. So it suits only tests that do not use an image
// concurrently.
func (d *Drive) HangImages() { d.hang(dataCalls) }

func (d *Drive) hang(upTo reach) {
	d.set(func() {
		if d.hung == nil {
			d.hung = make(chan struct{})
		}
		d.hungUpTo = max(d.hungUpTo, upTo)
	})
}

// Fill takes up space on the drive, so that only free bytes remain.
func (d *Drive) Fill(free int64) {
	used := d.used()
	d.set(func() { d.filled = d.size - used - free })
}

// Repair undoes Fail, Hang and Fill.
func (d *Drive) Repair() {
	d.set(func() {
		if d.hung != nil {
			close(d.hung)
		}
		d.failed = false
		d.hung = nil
		d.hungUpTo = plainCalls
		d.filled = 0
	})
}

// Changes counts the calls that have written, created, renamed or removed something.
func (d *Drive) Changes() (n int) {
	d.set(func() { n = d.changes })
	return n
}

// Files returns the drive's content, without faults. Its paths begin at the mount point.
func (d *Drive) Files() (f datadirtest.Files) {
	d.set(func() { f.FS = d.mem })
	return f
}

// Images returns the lengths of the drive's images, by path.
func (d *Drive) Images() map[string]int64 {
	mem := d.Files().FS
	all := map[string]int64{}
	dirs, _ := mem.List("/")
	for _, dir := range dirs {
		if st, err := mem.Stat("/" + dir); err != nil || !st.IsDir() {
			continue
		}
		names, _ := mem.List("/" + dir)
		for _, name := range names {
			path := filepath.Join("/", dir, name)
			if st, err := mem.Stat(path); err == nil && strings.HasSuffix(name, ".img") {
				all[path] = st.Size()
			}
		}
	}
	return all
}

func (d *Drive) used() int64 {
	bytes := d.JournalBytes()
	for _, n := range d.Images() {
		bytes += d.spaceOf(n)
	}
	return bytes
}

func (d *Drive) free() (bytes int64) {
	used := d.used()
	d.set(func() { bytes = max(0, d.size-d.filled-used) })
	return bytes
}

// enter applies the drive's faults at the start of a call: it blocks while the drive hangs, and returns EIO if it has
// failed. It counts the call if changes is set.
func (d *Drive) enter(changes bool, kind reach) (err error) {
	var hung chan struct{}
	d.set(func() {
		if kind <= d.hungUpTo {
			hung = d.hung
		}
	})
	if hung != nil {
		<-hung
	}
	d.set(func() {
		if d.failed {
			err = syscall.EIO
		} else if changes {
			d.changes++
		}
	})
	return err
}

// file is an open file on a drive. Like an os.File, it may be closed while a call hangs.
type file struct {
	datadir.File
	d    *Drive
	kind reach

	mu     sync.RWMutex
	closed bool
}

// use runs a call once the drive lets it pass.
func (f *file) use(changes bool, call func() (int, error)) (int, error) {
	if err := f.d.enter(changes, f.kind); err != nil {
		return 0, err
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	if f.closed {
		return 0, fs.ErrClosed
	}
	return call()
}

func (f *file) ReadAt(p []byte, off int64) (int, error) {
	return f.use(false, func() (int, error) { return f.File.ReadAt(p, off) })
}

func (f *file) WriteAt(p []byte, off int64) (int, error) {
	return f.use(true, func() (int, error) {
		if st, err := f.File.(vfs.File).Stat(); err == nil && off+int64(len(p)) > st.Size() && off+int64(len(p))-st.Size() > f.d.free() {
			return 0, syscall.ENOSPC
		}
		return f.File.WriteAt(p, off)
	})
}

func (f *file) Sync() error {
	_, err := f.use(false, func() (int, error) { return 0, f.File.Sync() })
	return err
}

func (f *file) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closed = true
	return f.File.Close()
}

// Host returns a disks.Host with the rack's drives, which passes all other paths to data. It simulates a symbolic link
// by a small file in data.
func (r *Rack) Host(data datadir.Files) Host { return host{data, r} }

type host struct {
	data datadir.Files
	rack *Rack
}

// on returns the drive that holds path, and the path relative to its mount point. If no drive does, it returns nil and
// path.
func (h host) on(path string) (*Drive, string) {
	h.rack.mu.Lock()
	defer h.rack.mu.Unlock()
	for dir, d := range h.rack.mounts {
		if rest, ok := strings.CutPrefix(path+"/", dir+"/"); ok {
			return d, filepath.Join("/", rest)
		}
	}
	return nil, path
}

// call runs f on the file system of path.
func call[T any](h host, path string, changes bool, f func(datadir.Files, string) (T, error)) (none T, err error) {
	d, rest := h.on(path)
	if d == nil {
		return f(h.data, path)
	}
	if err := d.enter(false, reachOf(rest)); err != nil {
		return none, &fs.PathError{Op: "use", Path: path, Err: err}
	}
	result, err := f(d.Files(), rest)
	if changes && err == nil {
		d.set(func() { d.changes++ })
	}
	return result, err
}

func (h host) do(path string, changes bool, f func(datadir.Files, string) error) error {
	_, err := call(h, path, changes, func(files datadir.Files, path string) (bool, error) { return true, f(files, path) })
	return err
}

func (h host) MkdirAll(dir string) error { return h.do(dir, true, datadir.Files.MkdirAll) }
func (h host) Writable(string) error     { return nil }
func (h host) Remove(path string) error  { return h.do(path, true, datadir.Files.Remove) }
func (h host) SyncDir(dir string) error  { return h.do(dir, false, datadir.Files.SyncDir) }

func (h host) List(dir string) ([]string, error) { return call(h, dir, false, datadir.Files.List) }

func (h host) Lock(path string) (io.Closer, error) {
	return call(h, path, true, func(files datadir.Files, path string) (io.Closer, error) {
		lock, err := files.Lock(path)
		if err != nil {
			err = errors.Join(datadir.ErrInUse, err)
		}
		return lock, err
	})
}

func (h host) Rename(from, to string) error {
	_, to = h.on(to)
	return h.do(from, true, func(files datadir.Files, from string) error { return files.Rename(from, to) })
}

func (h host) Create(path string) (datadir.File, error) {
	return h.open(path, true, datadir.Files.Create)
}
func (h host) Open(path string) (datadir.File, error) { return h.open(path, false, datadir.Files.Open) }

func (h host) open(path string, changes bool, open func(datadir.Files, string) (datadir.File, error)) (datadir.File, error) {
	d, rest := h.on(path)
	f, err := call(h, path, changes, open)
	if err != nil || d == nil {
		return f, err
	}
	if strings.HasSuffix(path, ".img") {
		return &file{File: f, d: d, kind: dataCalls}, nil
	}
	return &file{File: f, d: d, kind: reachOf(rest)}, nil
}

func (h host) Free(path string) (int64, error) {
	s, err := h.Space(path)
	return s.FreeBytes, err
}

func (h host) Space(dir string) (disks.Space, error) {
	d, _ := h.on(dir)
	if d == nil {
		return disks.OS{Files: h.data}.Space(dir)
	}
	if _, err := h.List(dir); err != nil {
		return disks.Space{}, err
	}
	return disks.Space{FreeBytes: d.free(), TotalBytes: d.size}, nil
}

func (h host) Stat(path string) (length, allocated int64, err error) {
	length, err = call(h, path, false, func(files datadir.Files, path string) (int64, error) {
		f, err := files.Open(path)
		if err != nil {
			return 0, err
		}
		defer f.Close()
		st, err := f.(interface{ Stat() (vfs.FileInfo, error) }).Stat()
		if err != nil {
			return 0, err
		}
		return st.Size(), nil
	})
	if d, _ := h.on(path); d != nil && strings.HasSuffix(path, ".img") {
		return length, d.spaceOf(length), err
	}
	return length, length, err
}

const linkMagic = "link to "

func (h host) Symlink(target, path string) error {
	f, err := h.data.Create(path)
	if err != nil {
		return err
	}
	_, err = f.WriteAt([]byte(linkMagic+target), 0)
	return errors.Join(err, f.Sync(), f.Close())
}

func (h host) Readlink(path string) (string, error) {
	f, err := h.data.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	b := make([]byte, 256)
	n, _ := f.ReadAt(b, 0)
	if target, ok := bytes.CutPrefix(b[:n], []byte(linkMagic)); ok {
		return string(target), nil
	}
	return "", syscall.EINVAL
}

func (h host) OpenImage(o image.Options) (*image.Image, error) {
	f, err := h.Open(o.Path)
	if errors.Is(err, fs.ErrNotExist) && o.Create {
		if err = h.SyncDir(filepath.Dir(o.Path)); err == nil && o.OnCreate != nil {
			err = o.OnCreate(false)
		}
		if err == nil {
			f, err = h.Create(o.Path)
		}
	}
	if err != nil {
		return nil, err
	}
	o.OpenFile = func() (image.File, error) { return f, nil }
	o.SyncDir = h.SyncDir
	o.Size = max(o.Size, 512)
	return image.Open(o)
}
