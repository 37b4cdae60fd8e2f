package disks

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package stores, which keeps a journal on each disk. Does: tells it which disk has the store of an image,
// and lends it the means to survive a hung disk. Goes to: the probe, which opens and closes the stores.

// ErrStopping means that the server stops. It is no failure of a disk.
var ErrStopping = errors.New("the server stops")

// Stores is the probe's view of package stores.
type Stores interface {
	// Attach is the last step of each probe of a directory. It opens the disk's store, if there is one, and may hang. An
	// error fails the disk; an *Error supplies the disk's condition.
	Attach(c Config, id string) error
	// Detach closes the store of a disk that is given up. It must not block.
	Detach(id string, why error)
	// HasLogs reports whether a copy has its log on the disk with that id. It reads only the data directory.
	HasLogs(id string) bool
	// MoveSteps returns a number that grows while Attach moves the journal of the disk with that id. It must not block.
	MoveSteps(id string) int64
}

// noStores serves a Set whose disks hold only images.
type noStores struct{}

func (noStores) Attach(Config, string) error { return nil }
func (noStores) HasLogs(string) bool         { return false }
func (noStores) MoveSteps(string) int64      { return 0 }
func (noStores) Detach(string, error)        {}

// StoreDir returns the directory below path that belongs to the disk with that id.
func StoreDir(path, id string) string { return imageDirOf(path, id) }

// StoreDisk returns the disk whose store serves the images on the named disk. It returns false if that is the data
// directory. It does no disk I/O.
func (s *Set) StoreDisk(name string) (Disk, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	d := s.find(name)
	if d != nil && d.lvm != nil {
		d = s.find(d.Store)
	}
	if d == nil || d.lvm != nil {
		return Disk{}, false
	}
	return d.Disk, true
}

// StoreFor returns the disk whose store serves the image at a path that the operator has chosen. It does no disk I/O.
func (s *Set) StoreFor(path string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, d := range s.disks {
		if slices.Contains(d.StoreFor, filepath.Clean(path)) {
			return d.Name
		}
	}
	return Data
}

// LocateStore is like Locate, for the store of the disk with that id.
func (s *Set) LocateStore(id string) Location {
	at, _, _ := s.locate(storeLink(id))
	return at
}

func storeLink(id string) link { return link{target: "the store " + dirPrefix + id, id: id} }

// RunOn calls f for the working disk with that id. It returns early if the disk is given up.
func (s *Set) RunOn(id string, f func(Config) error) error {
	at, d, g := s.locate(storeLink(id))
	if d == nil {
		return at.Err
	}
	now, _ := s.current(d)
	_, err := Ask(g.Run, func() (bool, error) { return true, f(now.Config) })
	return err
}

// ProbeSoon starts the next probe of the disk with that id now.
func (s *Set) ProbeSoon(id string) {
	if _, d, _ := s.locate(storeLink(id)); d != nil {
		clock.Signal(d.wake)
	}
}

// Searched reports whether Found is complete for the working disks, and for the thin pools that use the store of the
// named disk.
func (s *Set) Searched(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !slices.ContainsFunc(s.disks, func(d *disk) bool {
		return (d.State == OK || d.Name == name || d.Store == name) && (d.State != OK || !d.examined.Load())
	})
}

// ImageVolumes lists the volumes that the descriptions of some images name.
type ImageVolumes struct {
	ids        []record.VolumeID
	incomplete bool
}

// MayHave reports whether one of the images may belong to the volume.
func (v ImageVolumes) MayHave(id record.VolumeID) bool {
	return v.incomplete || slices.Contains(v.ids, id)
}

// VolumesServedBy reads the descriptions of all images that the named disk's store serves. own are the images of this
// server's copies, and foreign those that another data directory has left. A disk that does not work may hide foreign ones.
func (s *Set) VolumesServedBy(store string) (own, foreign ImageVolumes) {
	foreign.incomplete = slices.ContainsFunc(s.Found(), func(f Found) bool { return f.Undescribed != nil }) ||
		slices.ContainsFunc(s.Known(), func(d Disk) bool { return d.Err() != nil })
	links := s.scan()
	for _, path := range slices.Sorted(maps.Keys(links)) {
		if d, _ := s.StoreDisk(s.Of(path)); d.Name != store {
			continue
		}
		d, isForeign, err := s.Foreign(path)
		switch {
		case err != nil:
			foreign.incomplete = true
			own.incomplete = own.incomplete || isHandle(path) && !s.Locate(path).Lost
		case isForeign:
			foreign.ids = append(foreign.ids, d.Volume, d.RecoveredAs)
		case isHandle(path):
			own.ids = append(own.ids, d.Volume)
		}
	}
	return own, foreign
}

// ProbeDir writes and syncs one block in dir, as the probe of a disk does. It may hang.
func ProbeDir(files datadir.Files, dir string) error {
	if err := writeProbe(files, filepath.Join(dir, probeName)); err != nil {
		return fmt.Errorf("probe %s: %w", dir, err)
	}
	return nil
}

// Gate runs calls to a disk, and releases their callers once it is shut.
type Gate struct{ *gate }

// NewGate returns an open Gate.
func NewGate() Gate { return Gate{newGate()} }

// Shut makes the waiting and all later calls return why. Only the first cause counts.
func (g Gate) Shut(why error) { g.giveUp(why) }

// Done returns a channel that Shut closes.
func (g Gate) Done() <-chan struct{} { return g.shut }

// Idle reports whether all calls have ended, also the abandoned ones.
func (g Gate) Idle() bool { return g.running.Load() == 0 }
