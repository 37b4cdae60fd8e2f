package bubble

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks/diskstest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
)

// driveBytes is large, because the space watch cannot measure images in a bubble, and demands its largest reserve.
const driveBytes = 1 << 40

// drives are the disks of a machine, beside its data directory. The first has the tag ssd.
type drives struct {
	*diskstest.Rack
	names []string
	moved atomic.Pointer[[]string] // the further ones that have come from another machine
	fast  bool                     // logDrive has the logs of slowDrive

	// power is held by each call to a drive, so that a cut takes all drives and the data directory at one instant.
	// A machine must therefore not die while one of its drives hangs.
	power sync.RWMutex
	// onChange, if set, runs before each call that changes a drive or a link.
	onChange atomic.Pointer[func(*process)]
}

const slowDrive, logDrive = "d0", "log"

func mountOf(disk string) string { return "/mnt/" + disk }

// withDrives gives a machine the drives d0, d1 and so on.
func withDrives(n int) func(*machine) {
	return func(m *machine) {
		m.drives = &drives{Rack: diskstest.NewRack(), names: []string{"d0", "d1", "d2"}[:n]}
		for _, name := range append([]string{logDrive}, m.drives.names...) {
			m.drives.Mount(mountOf(name), diskstest.NewDrive(driveBytes).Crashable())
		}
	}
}

// all returns the names of the machine's own drives, and of those that were moved into it.
func (d *drives) all() []string {
	return slices.Concat(d.names, *cmp.Or(d.moved.Load(), new([]string)))
}

func (d *drives) install(p *process, o *server.Options) {
	if d == nil {
		return
	}
	for _, name := range d.all() {
		o.Disks = append(o.Disks, disks.Config{Name: name, Path: mountOf(name)})
	}
	if d.fast {
		o.Disks[0].Journal = mountOf(logDrive)
	}
	o.Fleet.Tags, o.Disks[0].Tags, o.DiskHost = nil, []string{"ssd"}, poweredHost{d.Host(o.Files), p}
}

// cut calls first, which cuts the power of the data directory, and cuts that of all drives at the same instant.
func (d *drives) cut(keep int, rng *rand.Rand, first func()) {
	if d == nil {
		first()
		return
	}
	d.power.Lock()
	defer d.power.Unlock()
	first()
	for _, name := range append(d.all(), logDrive) {
		d.At(mountOf(name)).CutPower(keep, rng)
	}
}

// poweredHost keeps a dead process away from the drives, which the next process uses.
type poweredHost struct {
	diskstest.Host
	p *process
}

// change runs a call that changes name.
func (h poweredHost) change(name string, call func() error) error {
	d := h.p.m.drives
	if f := d.onChange.Load(); f != nil && path.Base(name) != ".probe" && !h.p.dead() {
		(*f)(h.p)
	}
	if !strings.HasPrefix(name, mountOf("")) {
		return call()
	}
	d.power.RLock()
	defer d.power.RUnlock()
	if h.p.dead() {
		return syscall.EIO
	}
	return call()
}

// JournalOptions also gives the journal of a drive the faults that are armed for the place "journal".
func (h poweredHost) JournalOptions(o journal.Options) journal.Options {
	dir := o.Dir
	o = h.Host.JournalOptions(o)
	o.FS = diskstest.Inject(o.FS, func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsRead || op.Kind == errorfs.OpFileClose {
			return nil
		}
		op.Path = path.Join(datadir.JournalDir(dataDir), op.Path)
		err := h.p.disk.inject(op)
		return h.change(dir, func() error { return err })
	})
	return o
}

func (h poweredHost) MkdirAll(dir string) error {
	return h.change(dir, func() error { return h.Host.MkdirAll(dir) })
}

func (h poweredHost) Remove(name string) error {
	return h.change(name, func() error { return h.Host.Remove(name) })
}

func (h poweredHost) Rename(from, to string) error {
	return h.change(from, func() error { return h.Host.Rename(from, to) })
}

func (h poweredHost) Symlink(target, name string) error {
	return h.change(name, func() error { return h.Host.Symlink(target, name) })
}

func (h poweredHost) SyncDir(dir string) error {
	return h.change(dir, func() error { return h.Host.SyncDir(dir) })
}

func (h poweredHost) Lock(name string) (c io.Closer, err error) {
	err = h.change(name, func() (err error) { c, err = h.Host.Lock(name); return err })
	return c, err
}

func (h poweredHost) Create(name string) (datadir.File, error) {
	f := poweredFile{h: h, name: name}
	err := h.change(name, func() (err error) { f.File, err = h.Host.Create(name); return err })
	return f, err
}

func (h poweredHost) Open(name string) (datadir.File, error) {
	f, err := h.Host.Open(name)
	return poweredFile{f, h, name}, err
}

func (h poweredHost) OpenImage(o image.Options) (*image.Image, error) {
	f, err := h.Open(o.Path)
	if errors.Is(err, fs.ErrNotExist) && o.Create {
		if err = nil; o.OnCreate != nil {
			err = o.OnCreate(false)
		}
		if err == nil {
			f, err = h.Create(o.Path)
		}
	}
	if err != nil {
		return nil, err
	}
	o.OpenFile, o.SyncDir = func() (image.File, error) { return f, nil }, h.SyncDir
	return image.Open(o)
}

type poweredFile struct {
	datadir.File
	h    poweredHost
	name string
}

func (f poweredFile) WriteAt(p []byte, off int64) (int, error) {
	n := 0
	err := f.h.change(f.name, func() (err error) { n, err = f.File.WriteAt(p, off); return err })
	return n, err
}

func (f poweredFile) Sync() error { return f.h.change(f.name, f.File.Sync) }
