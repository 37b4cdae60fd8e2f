package disks

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package leftover. Does: lists and reads the images that rebuilds have replaced. Goes to: sweep.go, once
// package leftover discards such an image.

// OldImage is the image that a copy had before its rebuild.
type OldImage struct {
	Location
	Handle string // the path of its ".replaced-" link
	Path   string
	Volume record.VolumeID
	// Of is the handle of the rebuilt copy. It is set instead of Volume if release 0.3.0 made the link.
	Of string
	// Absent is set if the disk works and lacks the image. The disk may have just been unmounted, so that proves nothing.
	Absent bool
}

// OldImages lists the images that rebuilds have replaced, and that are still kept. It waits only briefly for a disk
// that does not answer.
func (s *Set) OldImages() (list []OldImage) {
	names, _ := s.o.Host.List(s.dir) // the next call tries again
	for _, name := range names {
		_, owner, ok := strings.Cut(name, "=")
		if !ok || !strings.HasPrefix(name, replacedPrefix) {
			continue
		}
		old := OldImage{Handle: filepath.Join(s.dir, name)}
		if old.Volume.UnmarshalText([]byte(owner)) != nil {
			old.Volume = record.VolumeID{}
			old.Of = filepath.Join(s.dir, owner)
		}
		l := s.read(old.Handle)
		at, d, g := s.locate(l)
		old.Location = at
		old.Path = l.target
		if d != nil && d.lvm == nil {
			path := s.pathOf(d, l)
			_, err := Ask(g.Try, func() (length int64, err error) {
				length, _, err = s.o.Host.Stat(path)
				return length, err
			})
			old.Path, old.Absent = path, errors.Is(err, fs.ErrNotExist)
		}
		list = append(list, old)
	}
	return list
}

// DiscardOld deletes an old image, as soon as its disk answers.
func (s *Set) DiscardOld(handle string) error {
	err := s.o.Host.Rename(handle, filepath.Join(s.dir, deletedPrefix+s.read(handle).file()))
	if err == nil {
		s.Sweep()
	}
	return err
}

// ReadUnused returns n bytes at off of an image that is not open, without verifying checksums. It does not lock an
// image file, so that its volume can open the file again meanwhile.
func (s *Set) ReadUnused(handle string, off, n int64) ([]byte, error) {
	l := s.read(handle)
	at, d, g := s.locate(l)
	switch {
	case at.Err != nil:
		return nil, at.Err
	case d == nil && l.thin:
		return readThin(s.o.LVM, handle, off, n)
	case d == nil:
		return s.readFile(handle, off, n)
	case l.thin:
		return Ask(g.Run, func() ([]byte, error) { return readThin(d.lvm, handle, off, n) })
	}
	return Ask(g.Run, func() ([]byte, error) { return s.readFile(s.pathOf(d, l), off, n) })
}

func (s *Set) readFile(path string, off, n int64) ([]byte, error) {
	f, err := s.o.Host.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close() // nothing was written
	p := make([]byte, n)
	_, err = f.ReadAt(p, off)
	return p, err
}

// readThin returns n bytes at off of an image in a thin pool. It activates the logical volume if necessary.
func readThin(store *lvm.Store, handle string, off, n int64) ([]byte, error) {
	img, _, err := store.Open(image.Options{Path: handle})
	if err != nil {
		return nil, err
	}
	defer img.Close() // nothing was written
	p := make([]byte, n)
	return p, img.ReadUnchecked(p, off)
}

// PutBack returns instructions for the operator on how to bring back a disk that was replaced by an empty one.
func PutBack(at Location) string {
	return fmt.Sprintf("mount the disk at %s again, and type: touch %s", at.Place, shellPath(at.Place, markerName))
}
