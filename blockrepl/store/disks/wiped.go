package disks

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
)

// Comes from: a clean-up that has deleted links or a disk's directory under a running server. Does: recreates the links
// and the directory. Goes to: the server, which saves the images that it has open.

// PathOf returns where an image is now, given the path under which it was opened. It returns false unless that lies on
// a disk that works. It does not touch the disk.
func (s *Set) PathOf(opened string) (path string, ok bool) {
	l := parseLink(opened)
	_, d, _ := s.locate(l)
	if d == nil {
		return "", false
	}
	return s.pathOf(d, l), true
}

// Holds reports whether the image that was opened under a path is on that disk.
func (s *Set) Holds(disk, opened string) bool {
	at, _, _ := s.locate(parseLink(opened))
	return at.Disk == disk
}

// IsImagePath reports whether a path is that of an image on one of a server's disks.
func IsImagePath(path string) bool { return parseLink(path).id != "" }

// LeadsTo reports whether handle is a link to the image at target, wherever its disk is mounted.
func (s *Set) LeadsTo(handle, target string) bool {
	l := s.read(handle)
	want := parseLink(target)
	return l.id == want.id && l.file() == want.file()
}

// Relink durably makes handle a link to target again. If another file was at handle, Relink renames that file and
// returns its new name as aside.
func (s *Set) Relink(handle, target string) (aside string, err error) {
	s.changing.Lock()
	defer s.changing.Unlock()
	if names, _ := s.o.Host.List(s.o.DataDir); len(names) == 0 { // the data directory was moved or unmounted, and may come back
		return "", fmt.Errorf("the data directory %s is gone", s.o.DataDir)
	}
	if err := s.o.Host.MkdirAll(s.dir); err != nil {
		return "", err
	}
	if aside, err = image.SetAside(handle); err != nil {
		return "", err
	}
	if err := s.o.Host.Symlink(target, handle); err != nil {
		return aside, err
	}
	return aside, s.o.Host.SyncDir(s.dir)
}

// wiped reports whether a disk that looks like an empty mount point is in fact still mounted, and holds images that
// were deleted while open. Such a disk must not be given up, because closing those images would destroy them.
func (s *Set) wiped(d *disk, c *Config) bool {
	was, _ := s.current(d)
	if was.State != OK || was.FileSystem == 0 || s.o.HoldsDeleted == nil {
		return false
	}
	dir := c.Path
	now, err := s.o.Host.Space(dir)
	for errors.Is(err, fs.ErrNotExist) && dir != filepath.Dir(dir) {
		dir = filepath.Dir(dir)
		now, err = s.o.Host.Space(dir)
	}
	return now.FileSystem == was.FileSystem && s.o.HoldsDeleted(d.Name)
}

// recreateImageDir recreates the directory for images on a disk whose files were all deleted, and returns the disk's previous
// condition. The next probe recognizes the disk by that directory, and writes its label again.
func (s *Set) recreateImageDir(d *disk, c *Config) probeResult {
	was, _ := s.current(d)
	want, _ := s.expected(d)
	_ = s.o.Host.MkdirAll(imageDirOf(c.Path, want.ID)) // if this fails, the volumes report that their images cannot be saved
	return probeResult{was.Condition, was.Space}
}
