package lifecycle

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: every change to a volume on this server. Does: stores the volume's entry in the catalog, the server's own
// list of volumes, and indexes all entries in memory. Goes to: the commands, which find an entry without reading the
// others.

// catalog holds the entries of one server. Invariant: the indexes list exactly the entries of byID.
type catalog struct {
	data    string // the data directory
	byID    map[record.VolumeID]datadir.Entry
	byName  index[string]
	byPath  index[string] // by the path of the image
	byState index[datadir.EntryState]
}

// index maps each key, such as a name, to the set of volumes that have it.
type index[Key comparable] map[Key]map[record.VolumeID]bool

func (x index[Key]) add(key Key, id record.VolumeID) {
	if x[key] == nil {
		x[key] = map[record.VolumeID]bool{}
	}
	x[key][id] = true
}

func (x index[Key]) remove(key Key, id record.VolumeID) {
	delete(x[key], id)
	if len(x[key]) == 0 {
		delete(x, key)
	}
}

func newCatalog(data string) catalog {
	return catalog{data, map[record.VolumeID]datadir.Entry{}, index[string]{}, index[string]{}, index[datadir.EntryState]{}}
}

func (c *catalog) put(e datadir.Entry) {
	c.drop(e.UUID)
	c.byID[e.UUID] = e
	c.byName.add(e.Name, e.UUID)
	c.byPath.add(e.Path(c.data), e.UUID)
	c.byState.add(e.State, e.UUID)
}

func (c *catalog) drop(id record.VolumeID) {
	e, known := c.byID[id]
	if !known {
		return
	}
	delete(c.byID, id)
	c.byName.remove(e.Name, id)
	c.byPath.remove(e.Path(c.data), id)
	c.byState.remove(e.State, id)
}

// get returns the entries of some volumes.
func (c *catalog) get(ids map[record.VolumeID]bool) []datadir.Entry {
	list := slices.Grow([]datadir.Entry(nil), len(ids))
	for id := range ids {
		list = append(list, c.byID[id])
	}
	return list
}

// Entry returns a volume's catalog entry.
func (l *Volumes) Entry(id record.VolumeID) (datadir.Entry, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	e, ok := l.entries.byID[id]
	return e, ok
}

// Entries returns the catalog's entries of the living and the removed volumes.
func (l *Volumes) Entries() []datadir.Entry {
	return append(l.in(datadir.EntryLiving), l.Removed()...)
}

// in returns the entries in the given state.
func (l *Volumes) in(state datadir.EntryState) []datadir.Entry {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.entries.get(l.entries.byState[state])
}

// entriesNamed returns the entries with a name, in any state.
func (l *Volumes) entriesNamed(name string) []datadir.Entry {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.entries.get(l.entries.byName[name])
}

// IsRestorable reports whether e is a removed volume, or a former copy, whose data is still kept. Volumes.Removed lists
// those.
func IsRestorable(e *datadir.Entry) bool {
	return e.State == datadir.EntryRemoved && e.Left > nothingKept
}

// Removed returns the removed volumes that this server can restore.
func (l *Volumes) Removed() []datadir.Entry {
	return slices.DeleteFunc(l.in(datadir.EntryRemoved), func(e datadir.Entry) bool { return !IsRestorable(&e) })
}

// DescribeKept describes the removed volume or former copy e, without its keepers.
func (l *Volumes) DescribeKept(e *datadir.Entry) client.KeptVolume {
	listed, _ := l.Directory.Metadata().Volume(e.UUID) // e has only the size at the volume's creation
	return client.KeptVolume{Name: e.Aside(e.Name), UUID: e.UUID.String(), SizeBytes: max(e.Size, listed.Size),
		KeptSeconds: int64(e.Left.Seconds()), Removed: e.Removed, Copy: e.IsFormerCopy(), Keepers: client.KeptOn()}
}

// removedAs returns the restorable removed volumes that have the given name. A name of the form NAME~UUID selects one
// of several.
func (l *Volumes) removedAs(name string) []datadir.Entry {
	list := l.entriesNamed(name)
	if stem, _, found := strings.CutLast(name, "~"); found {
		list = append(list, l.entriesNamed(stem)...)
	}
	return slices.DeleteFunc(list, func(e datadir.Entry) bool { return !IsRestorable(&e) || e.Name != name && e.Aside(e.Name) != name })
}

// imageOwner returns the name of the live volume whose image is at path, or "".
func (l *Volumes) imageOwner(path string) string {
	l.mu.Lock()
	users := l.entries.get(l.entries.byPath[path])
	l.mu.Unlock()
	for _, e := range users {
		if !e.IsRemoved() {
			return e.Name
		}
	}
	return l.Server.ImageOf(path)
}

// Keep durably stores a volume's entry in the catalog, and has the volume compared with the directory again.
func (l *Volumes) Keep(e datadir.Entry) error {
	if e.State != datadir.EntryNew {
		// After the creation, the volume's roster (membership) holds these options.
		e.Placement = roster.Placement{}
		e.Absent = nil
		e.Template = datadir.Template{}
	}
	if err := l.Catalog.Put(e); err != nil {
		return err
	}
	l.keepInMemory(e)
	l.Changed(e.UUID)
	return nil
}

func (l *Volumes) keepInMemory(e datadir.Entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.entries.put(e)
}

// retentionClock decides when the remaining retention of the removed volumes is written to their files. A restart
// forgets the time that has passed since the last write, and so keeps the volumes that much longer.
type retentionClock struct{ uptime, unsaved time.Duration }

// advance adds passed to the clock, and reports whether the remaining retentions should be saved now. The interval is
// an eighth of the uptime, so that a server that restarts often still expires its volumes, and one that runs for weeks
// seldom writes thousands of files.
func (c *retentionClock) advance(passed time.Duration) (save bool) {
	c.uptime += passed
	c.unsaved += passed
	if c.unsaved < min(c.uptime/8, retentionUnsavedMax) {
		return false
	}
	c.unsaved = 0
	return true
}

func (l *Volumes) forget(e *datadir.Entry) error {
	if err := l.Catalog.Drop(e.UUID); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.entries.drop(e.UUID)
	return nil
}

// Free returns an error if volume id cannot take the name on this server. A live volume holds its name even
// while it is not running.
func (l *Volumes) Free(name string, id record.VolumeID) error {
	v := l.Server.Volume(name)
	if v != nil && v.Name() != name && v.ID() != id {
		return fmt.Errorf("%w: %s is the old name of %s, which clients may still use; it is free once they have detached", ErrExists, name, v.Name())
	}
	taken := v != nil && (v.ID() != id || id.IsZero())
	for _, e := range l.entriesNamed(name) {
		taken = taken || !e.IsRemoved() && e.UUID != id
	}
	if taken {
		return Errorf("%w: server %s has %s", ErrExists, l.ID, name)
	}
	return nil
}
