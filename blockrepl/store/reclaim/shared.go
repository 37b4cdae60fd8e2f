package reclaim

import (
	"maps"
	"slices"
	"sync"
)

// Comes from: the opening of a store. Does: connects the Reclaimers of stores that share a file system, and of a store
// that lies on two. Goes to: the Reclaimer, which collects offers from them.

// FileSystem gathers the Reclaimers whose journals share their space. They delete in one order, so that no store loses a
// removed volume while its neighbour keeps history.
type FileSystem struct {
	lock chan struct{} // a lock: one caller accepts offers at a time

	mu      sync.Mutex
	members map[string]*Reclaimer
}

// NewFileSystem returns a FileSystem without Reclaimers.
func NewFileSystem() *FileSystem {
	return &FileSystem{lock: make(chan struct{}, 1), members: map[string]*Reclaimer{}}
}

// New is like the function New, for the journal in dir. The result replaces an earlier Reclaimer for that directory.
func (f *FileSystem) New(dir string, measure func() Disk, tidy func()) *Reclaimer {
	r := &Reclaimer{measure: measure, tidy: tidy, on: f}
	r.log = r
	f.mu.Lock()
	defer f.mu.Unlock()
	f.members[dir] = r
	return r
}

func (f *FileSystem) all() (list []*Reclaimer) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, dir := range slices.Sorted(maps.Keys(f.members)) {
		list = append(list, f.members[dir])
	}
	return list
}

// neighbours returns r, and the Reclaimers whose data takes the same space. One that sees much more free space has a
// quota of its own, so deleting its data would not help.
func (r *Reclaimer) neighbours() []*Reclaimer {
	list := []*Reclaimer{r}
	for _, other := range r.on.all() {
		if other == r {
			continue
		}
		if d := other.measure(); !d.Stale && d.Free < r.measure().Free+scarceMargin {
			list = append(list, other)
		}
	}
	return list
}

// SetLog names the Reclaimer for the store's records, if those have a journal of their own. It then gets the offers that
// are InLog. Call SetLog before Add.
func (r *Reclaimer) SetLog(log *Reclaimer) { r.log = log }

// Log returns the Reclaimer for the store's records, which is usually r itself.
func (r *Reclaimer) Log() *Reclaimer { return r.log }

// side passes on the offers of a source that free space in one of its store's two journals.
type side struct {
	source Source
	inLog  bool
}

func (s side) Offers() []Offer {
	return slices.DeleteFunc(s.source.Offers(), func(o Offer) bool { return o.InLog != s.inLog })
}
