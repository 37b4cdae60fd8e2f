// Package sumstest is a disk in memory for tests of checksums. Its files are sparse. After a simulated power cut, each
// sector holds any one of its versions since the last sync.
package sumstest

import (
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/store/logfile"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
)

const sectorBytes = 512

// Disk implements logfile.Files, with one directory.
type Disk struct {
	// Before, if set, runs before each call that changes something, and may fail it. A failed write writes half.
	Before func(call, name string) error
	// BeforeRead, if set, runs before each read, and may fail it.
	BeforeRead func(off int64) error
	// Left is the result of Free.
	Left int64

	mu    sync.Mutex
	names []map[string]*file // the versions of the directory since its sync; the last is current
}

// New returns an empty disk.
func New() *Disk { return &Disk{Left: 1 << 40, names: []map[string]*file{{}}} }

// Table returns a table on a disk of its own, in which every block is Zero.
func Table() *sums.Table { return sums.NewStore(New(), "sums").Open(sums.Options{Blank: true}) }

type file struct {
	sectors map[int64][]*[sectorBytes]byte // the versions since the sync; the last is current; nil is a hole
	size    int64
}

// Cut returns the disk as a power cut leaves it. With a nil rnd, only the process was killed.
func (d *Disk) Cut(rnd *rand.Rand) *Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	after := &Disk{Left: d.Left}
	copies := map[*file]*file{}
	for _, names := range survivors(d.names, rnd) {
		kept := map[string]*file{}
		for _, name := range slices.Sorted(maps.Keys(names)) {
			f := names[name]
			if copies[f] == nil {
				copies[f] = &file{sectors: map[int64][]*[sectorBytes]byte{}, size: f.size}
				for _, i := range slices.Sorted(maps.Keys(f.sectors)) {
					copies[f].sectors[i] = survivors(f.sectors[i], rnd)
				}
			}
			kept[name] = copies[f]
		}
		after.names = append(after.names, kept)
	}
	return after
}

func survivors[T any](versions []T, rnd *rand.Rand) []T {
	if rnd == nil {
		return slices.Clone(versions)
	}
	return []T{versions[rnd.IntN(len(versions))]}
}

func (d *Disk) before(call, name string) error {
	if d.Before == nil {
		return nil
	}
	return d.Before(call, name)
}

// edit applies change to a new version of the directory. It fails if the named file is missing, unless the call creates
// it.
func (d *Disk) edit(call, name string, change func(names map[string]*file)) error {
	if err := d.before(call, name); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	names := maps.Clone(d.names[len(d.names)-1])
	if names[name] == nil && call != "create" {
		return fs.ErrNotExist
	}
	change(names)
	d.names = append(d.names, names)
	return nil
}

func (d *Disk) MkdirAll(string) error { return nil }

func (d *Disk) Free(string) (int64, error) { return d.Left, nil }

func (d *Disk) Create(name string) (logfile.File, error) {
	err := d.edit("create", name, func(names map[string]*file) {
		names[name] = &file{sectors: map[int64][]*[sectorBytes]byte{}}
	})
	if err != nil {
		return nil, err
	}
	return d.Open(name)
}

func (d *Disk) Open(name string) (logfile.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if f := d.names[len(d.names)-1][name]; f != nil {
		return handle{f, d, name}, nil
	}
	return nil, fs.ErrNotExist
}

func (d *Disk) Rename(from, to string) error {
	return d.edit("rename", from, func(names map[string]*file) {
		names[to] = names[from]
		delete(names, from)
	})
}

func (d *Disk) Remove(name string) error {
	return d.edit("remove", name, func(names map[string]*file) { delete(names, name) })
}

func (d *Disk) List(string) (list []string, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(d.names[len(d.names)-1])) {
		list = append(list, path.Base(name))
	}
	return list, nil
}

func (d *Disk) SyncDir(dir string) error {
	if err := d.before("sync", dir); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.names = d.names[len(d.names)-1:]
	return nil
}

// Sectors returns the offsets of a file's sectors that were ever written, ascending.
func (d *Disk) Sectors(name string) (list []int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if f := d.names[len(d.names)-1][name]; f != nil {
		for _, i := range slices.Sorted(maps.Keys(f.sectors)) {
			list = append(list, i*sectorBytes)
		}
	}
	return list
}

type handle struct {
	*file
	d    *Disk
	name string
}

func (f *file) sector(i int64) (s [sectorBytes]byte) {
	if versions := f.sectors[i]; len(versions) > 0 && versions[len(versions)-1] != nil {
		s = *versions[len(versions)-1]
	}
	return s
}

func (h handle) ReadAt(p []byte, off int64) (n int, err error) {
	if h.d.BeforeRead != nil {
		if err := h.d.BeforeRead(off); err != nil {
			return 0, err
		}
	}
	h.d.mu.Lock()
	defer h.d.mu.Unlock()
	if left := max(h.size-off, 0); left < int64(len(p)) {
		p = p[:left]
		err = io.EOF
	}
	for n < len(p) {
		at := off + int64(n)
		s := h.sector(at / sectorBytes)
		n += copy(p[n:], s[at%sectorBytes:])
	}
	return n, err
}

func (h handle) WriteAt(p []byte, off int64) (n int, err error) {
	if err = h.d.before("write", h.name); err != nil {
		p = p[:len(p)/2]
	}
	h.d.mu.Lock()
	defer h.d.mu.Unlock()
	for n < len(p) {
		at := off + int64(n)
		i := at / sectorBytes
		s := h.sector(i)
		n += copy(s[at%sectorBytes:], p[n:])
		if h.sectors[i] == nil {
			h.sectors[i] = append(h.sectors[i], nil)
		}
		h.sectors[i] = append(h.sectors[i], &s)
		h.size = max(h.size, off+int64(n))
	}
	return n, err
}

func (h handle) Sync() error {
	if err := h.d.before("sync", h.name); err != nil {
		return err
	}
	h.d.mu.Lock()
	defer h.d.mu.Unlock()
	for i, versions := range h.sectors {
		h.sectors[i] = versions[len(versions)-1:]
	}
	return nil
}

func (h handle) Close() error { return nil }
