package disks

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"reflect"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a volume whose name, size, options or standing have changed. Does: stores these facts beside the volume's
// image, where they outlive the data directory. Goes to: found.go, on the server that has the disk next.

// descriptionSuffix turns the path of an image into the path of the file with its Description.
const descriptionSuffix = ".json"

// ErrUndescribed means that an image has no description, or a damaged one.
var ErrUndescribed = errors.New("it has no description")

// Description identifies the volume that an image belongs to, and the copy's last known state. It is stored beside the
// image, so that it survives the loss of the data directory.
type Description struct {
	Cluster string          `json:"cluster"`
	Server  record.ServerID `json:"server,omitzero"`
	// Incarnation identifies the data directory whose journal belongs to the image. It is zero once RecoveredAs is set.
	Incarnation record.Incarnation `json:"incarnation,omitzero"`
	Volume      record.VolumeID    `json:"volume,omitzero"`
	Name        string             `json:"name"`
	Size        int64              `json:"size"`
	Standing    client.Standing    `json:"standing"`
	// Epoch and Roster are the version of the roster that the copy knew last.
	Epoch  record.Epoch `json:"epoch,omitzero"`
	Roster uint64       `json:"roster,omitempty"`
	// Ahead is set if this copy was in sync and another was not. Fork is the last id of roster.Roster.Lineage. If the
	// volume has had another fork or init since, the image may have writes that the volume lacks.
	Ahead   bool              `json:"ahead,omitempty"`
	Fork    uint64            `json:"fork,omitempty"`
	Removed bool              `json:"removed,omitempty"`
	Options map[string]string `json:"options,omitempty"` // as in package option, with the members
	Since   time.Time         `json:"since"`             // when any other field last changed
	// RecoveredAs is the new volume that `volume recover` makes in the place of Volume. The image is reserved for the
	// new volume.
	RecoveredAs record.VolumeID `json:"heir,omitzero"`
}

// descriptionStore reads and writes the Description of one image, which is on a disk or in the thin pool of the disk Data.
type descriptionStore struct {
	host Host
	run  func(func()) error
	lvm  *lvm.Store // nil if the image is a file
	path string
}

// descriptionStoreOf returns the access to the Description of the image that l points to. It returns nil for an image that has
// none, because it is a file in the data directory or at a path that the operator chose. It returns an error if the
// image's disk cannot be used.
func (s *Set) descriptionStoreOf(l link) (*descriptionStore, error) {
	at, d, g := s.locate(l)
	if d != nil {
		return &descriptionStore{s.o.Host, g.Run, d.lvm, s.pathOf(d, l)}, nil
	}
	if l.thin && at.Err == nil {
		return &descriptionStore{s.o.Host, s.gateOfDataPool().Run, s.o.LVM, l.target}, nil
	}
	return nil, at.Err
}

func ungated(f func()) error {
	f()
	return nil
}

func (sh *descriptionStore) read() (Description, error) {
	d, err := Ask(sh.run, func() (*Description, error) {
		if sh.lvm == nil {
			return ReadSealed[Description](sh.host, sh.path+descriptionSuffix)
		}
		lv, _ := lvm.Target(sh.path)
		note, err := sh.lvm.Note(lv)
		if err != nil {
			return nil, err
		}
		return unseal[Description](note, "the note of "+lv.String())
	})
	switch {
	case errors.Is(err, errDamaged):
		return Description{}, fmt.Errorf("%w, since %w", ErrUndescribed, err)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return Description{}, err
	case d == nil:
		return Description{}, ErrUndescribed
	}
	return *d, nil
}

// write durably replaces the description, or removes it if d is nil.
func (sh *descriptionStore) write(d *Description) error {
	_, err := Ask(sh.run, func() (_ bool, err error) {
		switch lv, _ := lvm.Target(sh.path); {
		case sh.lvm != nil && d != nil:
			return true, sh.lvm.SetNote(lv, datadir.CompactJSON(seal(d)))
		case sh.lvm != nil:
			return true, sh.lvm.SetNote(lv, nil)
		}
		// The disk may have just been unmounted. The name of a pinned image is no file.
		if _, _, err := sh.host.Stat(sh.path); err != nil && filepath.Ext(sh.path) != pinnedSuffix {
			return false, err
		}
		if d != nil {
			return true, WriteSealed(sh.host, sh.path+descriptionSuffix, d)
		}
		return true, removeAll(sh.host, sh.path+descriptionSuffix, sh.path+descriptionSuffix+atomicfile.TempSuffix)
	})
	return err
}

// removeAll durably removes files that are all in the same directory. A missing file is no error.
func removeAll(host Host, paths ...string) error {
	for _, path := range paths {
		if err := host.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return host.SyncDir(filepath.Dir(paths[0]))
}

// Outlives reports whether the image with that handle would survive the loss of the data directory. Only such images
// have a Description beside them.
func (s *Set) Outlives(handle string) bool { return s.read(handle).outlives() }

// Foreign reads the Description of the image with that handle. foreign is true if another data directory has used the
// image since this one did.
func (s *Set) Foreign(handle string) (d Description, foreign bool, err error) {
	sh, err := s.descriptionStoreOf(s.read(handle))
	if sh == nil {
		return d, false, err
	}
	if d, err = sh.read(); errors.Is(err, ErrUndescribed) {
		return d, false, nil
	}
	return d, err == nil && d.Incarnation != s.o.Incarnation, err
}

// Describe durably stores d beside the image with that handle. The image then belongs to this data directory, and no
// longer counts as a found image. If d says that the image is partial but cannot be written, as on a full disk, the old
// description is removed, because it may call the image complete.
func (s *Set) Describe(handle string, d Description) error {
	l := s.read(handle)
	sh, err := s.descriptionStoreOf(l)
	if sh == nil {
		return err
	}
	if err := s.describeIn(sh, d); err != nil {
		return err
	}
	s.forgetFound(l)
	return nil
}

func (s *Set) describeIn(sh *descriptionStore, d Description) (err error) {
	was, _ := sh.read() // an unreadable description is simply replaced
	d.Cluster = s.o.Cluster
	d.Server = record.MustServerID(s.o.Server)
	d.Incarnation = s.o.Incarnation
	d.Since = was.Since
	if !reflect.DeepEqual(d, was) {
		d.Since = s.o.Wall().UTC().Truncate(time.Second)
		err = sh.write(&d)
	}
	if err != nil && (d.Standing != client.StandingPartial || sh.write(nil) != nil) {
		return fmt.Errorf("describe image %s: %w", sh.path, err)
	}
	return nil
}
