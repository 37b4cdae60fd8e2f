package disks

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
)

// Comes from: a volume whose image is pinned, which means at a path that the operator chose; and the probe of a disk
// whose key store_for lists that path. Does: keeps the image's Description in that disk's directory, and lists the image as
// found if another data directory has described it. Goes to: `volume recover`.
//
// A pinned image gets no link, so nothing in this package can delete or move it.

const pinnedSuffix = ".pinned"

// pinnedName returns the name that stands for a pinned image in a disk's directory. The hash ties it to the whole path.
func pinnedName(path string) string {
	path = filepath.Clean(path)
	sum := sha256.Sum256([]byte(path))
	return fmt.Sprintf("%.40s-%x%s", filepath.Base(path), sum[:8], pinnedSuffix)
}

// Pinned reports whether the image is at a path that the operator chose. Handle is that path then. Path names no file, and
// only tells the image from those that have the same path on other servers.
func (f *Found) Pinned() bool { return IsPinned(f.Path) }

// IsPinned is Found.Pinned for the Path of an image that any server has found.
func IsPinned(foundPath string) bool { return filepath.Ext(foundPath) == pinnedSuffix }

// Pins reports whether the key store_for of a disk lists path.
func (s *Set) Pins(path string) bool { return s.StoreFor(path) != Data }

// pinnedStore returns the access to the Description of a pinned image. It returns nil unless a working disk lists path.
func (s *Set) pinnedStore(path string) *descriptionStore {
	on, ok := s.StoreDisk(s.StoreFor(path))
	if !ok {
		return nil
	}
	_, d, g := s.locate(storeLink(on.ID))
	if d == nil {
		return nil
	}
	return s.pinnedStoreOn(&on, path, g.Run)
}

func (s *Set) pinnedStoreOn(d *Disk, path string, run func(func()) error) *descriptionStore {
	return &descriptionStore{host: s.o.Host, run: run, path: filepath.Join(imageDirOf(d.Path, d.ID), pinnedName(path))}
}

// scanPinned adds the pinned images of d that another data directory has described to the found images. It may hang.
func (s *Set) scanPinned(d *disk) {
	now, _ := s.current(d)
	for _, path := range now.StoreFor {
		sh := s.pinnedStoreOn(&now, path, ungated)
		described, err := sh.read()
		if err != nil || described.Incarnation == s.o.Incarnation { // the next probe reads it again
			continue
		}
		s.mu.Lock()
		if s.found[path].Path != sh.path && !s.released[sh.path] {
			s.found[path] = Found{Handle: path, Path: sh.path, Description: described}
		}
		s.mu.Unlock()
	}
}

// FoundPinned returns the found image at a path that the operator chose, or false.
func (s *Set) FoundPinned(path string) (Found, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.found[filepath.Clean(path)]
	return f, f.Pinned()
}

// CheckPinned returns an error if nothing is at the path of a pinned image. It may hang.
func (s *Set) CheckPinned(path string) error {
	_, _, err := s.o.Host.Stat(path)
	return err
}

// PinnedDescription reads the Description of a pinned image. It is zero if no working disk has one.
func (s *Set) PinnedDescription(path string) (Description, error) {
	sh := s.pinnedStore(path)
	if sh == nil {
		return Description{}, nil
	}
	d, err := sh.read()
	if errors.Is(err, ErrUndescribed) {
		return d, nil
	}
	return d, err
}

// DescribePinned is Describe for a pinned image. A nil d removes the description. It does nothing unless a working disk
// lists path.
func (s *Set) DescribePinned(path string, d *Description) (err error) {
	sh := s.pinnedStore(path)
	if sh == nil {
		return nil
	}
	if d != nil {
		err = s.describeIn(sh, *d)
	} else if _, unread := sh.read(); unread == nil {
		err = sh.write(nil)
	}
	if err != nil {
		return err
	}
	f, _ := s.FoundPinned(path)
	s.releasePinned(path, sh, d != nil && d.Volume == f.RecoveredAs)
	return nil
}

// releasePinned drops a pinned image from the found images. Its old log stays as an unexplained one, unless it is obsolete.
func (s *Set) releasePinned(path string, sh *descriptionStore, obsolete bool) {
	path = filepath.Clean(path)
	s.mu.Lock()
	defer s.mu.Unlock()
	if obsolete {
		s.settleLocked(path)
	}
	delete(s.found, path)
	s.released[sh.path] = true
}

// storeOfFound returns the access to the Description of a found image, or an error.
func (s *Set) storeOfFound(f *Found) (*descriptionStore, error) {
	l := s.read(f.Handle)
	if f.Pinned() {
		l = parseLink(f.Path)
	}
	sh, err := s.descriptionStoreOf(l)
	if sh == nil && err == nil {
		err = fmt.Errorf("image %s: %w", f.Path, fs.ErrNotExist)
	}
	return sh, err
}

// discardPinned gives up the description and the log of a found image, and leaves the image as it is.
func (s *Set) discardPinned(f *Found) error {
	sh, err := s.storeOfFound(f)
	if err != nil {
		return err
	}
	if err := sh.write(nil); err != nil {
		return err
	}
	s.releasePinned(f.Handle, sh, true)
	return nil
}
