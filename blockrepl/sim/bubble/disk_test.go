package bubble

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"path"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks/diskstest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// dataDir is every server's data directory; each has a file system of its own.
const (
	dataDir   = "/data"
	imagePath = dataDir + "/images/vol0.img"
)

// disk is a machine's file system as one process sees it: journal, image, high-water marks
// and identity together, so that one cut of the power cuts all of them.
type disk struct {
	mem  *vfs.MemFS
	fs   vfs.FS
	free atomic.Int64 // bytes, as statfs reports
	slow atomic.Int64 // nanoseconds up to which an fsync of log and high-water marks takes
	hung atomic.Int64 // until when none of them ends, in nanoseconds since 1970

	renamed sync.Map // the new path of each image that was renamed, by its old one

	mu     sync.Mutex
	full   chan struct{} // closed while free is less than ampleSpace
	rng    *rand.Rand
	calls  map[string]int // changing calls so far, by place
	faults []*fault
}

// ampleSpace is how much is free on a disk that is not full, in bytes.
const ampleSpace = 1 << 40

// fault happens at a changing call of a place: "journal", "images" or "other".
type fault struct {
	place string
	kinds []errorfs.OpKind // nil: any that changes something
	after int              // calls of these kinds that still go well
	times int              // then so many fail; 0: one
	err   error
	do    func() // instead of an error: runs before the call
	hits  int
}

func newDisk(mem *vfs.MemFS, seed, boot uint64) *disk {
	d := &disk{mem: mem, rng: rand.New(rand.NewPCG(seed, 'd'<<32|boot)), calls: map[string]int{}}
	d.leave(ampleSpace)
	d.fs = diskstest.Inject(mem, d.inject)
	return d
}

// leave lets so many bytes be free. On a full disk no fsync takes long: the journal has pebble
// begin another WAL then, and that waits under a mutex for the one under way (closingWAL).
func (d *disk) leave(free int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	was := d.free.Swap(free)
	switch {
	case free < ampleSpace && was == ampleSpace:
		close(d.full)
	case free == ampleSpace && was != ampleSpace:
		d.full = make(chan struct{})
	}
}

func placeOf(name string) string {
	switch {
	case strings.HasPrefix(name, dataDir+"/journal"):
		return "journal"
	case strings.HasPrefix(name, dataDir+"/images"):
		return "images"
	}
	return "other"
}

func (d *disk) arm(f *fault) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.faults = append(d.faults, f)
}

func (d *disk) disarm() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.faults = nil
}

func (d *disk) hits(f *fault) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return f.hits
}

var syncs = []errorfs.OpKind{errorfs.OpFileSync, errorfs.OpFileSyncData}

func isSync(k errorfs.OpKind) bool { return k == errorfs.OpFileSync || k == errorfs.OpFileSyncData }

// inject is asked before every call.
func (d *disk) inject(op errorfs.Op) error {
	if op.Kind.ReadOrWrite() == errorfs.OpIsRead || op.Kind == errorfs.OpFileClose || op.Kind == errorfs.OpFilePreallocate {
		return nil
	}
	place := placeOf(op.Path)
	d.mu.Lock()
	d.calls[place]++
	var err error
	var do func()
	for _, f := range d.faults {
		if f.place != place || f.kinds != nil && !contains(f.kinds, op.Kind) {
			continue
		}
		if f.after > 0 {
			f.after--
			continue
		}
		if f.hits >= max(1, f.times) {
			continue
		}
		f.hits++
		if f.do != nil {
			do = f.do
		} else {
			err = fmt.Errorf("injected at %s: %w", op.Path, f.err)
		}
		break
	}
	var wait time.Duration
	slow, hung := d.slow.Load(), time.Until(time.Unix(0, d.hung.Load()))
	if (slow > 0 || hung > 0) && isSync(op.Kind) && mayWait(op.Path) && !closingWAL() {
		wait = max(0, hung)
		if slow > 0 {
			wait += time.Duration(d.rng.Int64N(slow))
		}
	}
	full := d.full
	d.mu.Unlock()
	if do != nil {
		do()
	}
	if wait > 0 {
		select {
		case <-full:
		case <-time.After(wait):
		}
	}
	return err
}

// closingWAL reports whether pebble is closing a WAL, under the mutex that every write needs. A goroutine
// waiting for a mutex is not durably blocked, so a sleep here would stop virtual time forever.
func closingWAL() bool { return calledFrom("record.(*LogWriter).closeInternal") }

// nameOf returns a function's name for calledFrom. Unlike a string, it follows a rename.
func nameOf(function any) string {
	return runtime.FuncForPC(reflect.ValueOf(function).Pointer()).Name()
}

// calledFrom reports whether a function whose name ends so is on the stack.
func calledFrom(function string) bool {
	pcs := make([]uintptr, 32)
	frames := runtime.CallersFrames(pcs[:runtime.Callers(2, pcs)])
	for {
		f, more := frames.Next()
		if strings.HasSuffix(f.Function, function) {
			return true
		}
		if !more {
			return false
		}
	}
}

// mayWait: no mutex that others need is held over these fsyncs, but for the last of a WAL.
func mayWait(name string) bool {
	return strings.HasSuffix(name, ".log") || path.Base(name) == "marks" || path.Base(name) == ".probe"
}

func contains(kinds []errorfs.OpKind, k errorfs.OpKind) bool {
	for _, x := range kinds {
		if x == k {
			return true
		}
	}
	return false
}

// cut returns the disk after a crash, with keep percent of the unsynced data.
func (d *disk) cut(keep int, rng *rand.Rand) *vfs.MemFS {
	left := d.mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: keep, RNG: rng})
	has := func(fs vfs.FS, name any) bool {
		_, err := fs.Stat(name.(string))
		return err == nil
	}
	// A clone can have both names of a rename that was not synced. A file system has one.
	for from, to := range d.renamed.Range {
		if has(left, from) && has(left, to) && !has(d.mem, from) && left.Remove(from.(string)) == nil {
			_ = smallFiles{&disk{fs: left}}.SyncDir(left.PathDir(from.(string))) // it cannot fail in memory
		}
	}
	return left
}

// smallFiles is datadir.Files on a disk.
type smallFiles struct{ d *disk }

func (s smallFiles) MkdirAll(dir string) error {
	if _, err := s.d.fs.Stat(dir); err == nil {
		return nil
	}
	parent := path.Dir(dir)
	if parent != dir {
		if err := s.MkdirAll(parent); err != nil {
			return err
		}
	}
	if err := s.d.fs.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	return s.SyncDir(parent)
}

func (s smallFiles) Lock(name string) (io.Closer, error) {
	c, err := s.d.fs.Lock(name)
	if err != nil {
		return nil, fmt.Errorf("lock %s: %w: %w", name, datadir.ErrInUse, err)
	}
	return c, nil
}

func (s smallFiles) Create(name string) (datadir.File, error) {
	return s.d.fs.Create(name, vfs.WriteCategoryUnspecified)
}

func (s smallFiles) Open(name string) (datadir.File, error) {
	if _, err := s.d.fs.Stat(name); err != nil {
		return nil, err
	}
	return s.d.fs.OpenReadWrite(name, vfs.WriteCategoryUnspecified)
}

func (s smallFiles) Rename(from, to string) error {
	if strings.HasSuffix(from, ".img") || strings.HasSuffix(to, ".img") {
		s.d.renamed.Store(from, to)
	}
	return s.d.fs.Rename(from, to)
}

func (s smallFiles) Remove(name string) error { return s.d.fs.Remove(name) }

func (s smallFiles) List(dir string) ([]string, error) { return s.d.fs.List(dir) }

func (s smallFiles) SyncDir(dir string) error {
	f, err := s.d.fs.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

func (s smallFiles) Free(string) (int64, error) { return s.d.free.Load(), nil }

// openImage is image.Open on a disk.
func (d *disk) openImage(o image.Options) (*image.Image, error) {
	o.SyncDir = smallFiles{d}.SyncDir
	o.OpenFile = func() (image.File, error) { return d.fs.OpenReadWrite(o.Path, vfs.WriteCategoryUnspecified) }
	return image.Open(o)
}

// reflinkCount counts the reflinks into images, and those from images into packed files.
type reflinkCount struct{ payloads, oldContents atomic.Int64 }

// openReflinkingImage is openImage on a file system that shares blocks. It adds the reflinks to count.
func (d *disk) openReflinkingImage(o image.Options, count *reflinkCount) (*image.Image, error) {
	o.SyncDir = smallFiles{d}.SyncDir
	o.OpenFile = func() (image.File, error) {
		f, err := d.fs.OpenReadWrite(o.Path, vfs.WriteCategoryUnspecified)
		return reflinkingFile{f, count}, err
	}
	return image.Open(o)
}

// reflinkingFile takes the bytes of a reflink from the payload file, and like a write they are lost without a sync.
type reflinkingFile struct {
	vfs.File
	count *reflinkCount
}

func (f reflinkingFile) Reflink(from *image.Origin, off, n int64) error {
	p := make([]byte, n)
	if _, err := from.File.ReadAt(p, from.Off); err != nil {
		return err
	}
	f.count.payloads.Add(1)
	_, err := f.WriteAt(p, off)
	return err
}

// ReflinkTo gives a packed file the bytes that the image has now. Every fifth call fails halfway.
func (f reflinkingFile) ReflinkTo(packed io.WriterAt, at int64, x record.Extent) error {
	p := make([]byte, x.Len())
	if _, err := f.ReadAt(p, x.Lo); err != nil {
		return err
	}
	var refused error
	if f.count.oldContents.Add(1)%5 == 0 {
		p, refused = p[:len(p)/2], syscall.ENOSPC
	}
	_, err := packed.WriteAt(p, at)
	return errors.Join(err, refused)
}

// contents reads a whole file of a file system in memory.
func contents(mem *vfs.MemFS, name string) ([]byte, error) {
	f, err := mem.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(f)
}
