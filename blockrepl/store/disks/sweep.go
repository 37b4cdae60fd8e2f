package disks

import (
	"context"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
)

// Comes from: a volume that is deleted, moved or rebuilt. Does: renames its handle to a ".deleted-" link (a note of
// deletion), and deletes the image once its disk answers. No image is deleted without such a link. Goes to: the disk's
// gate.

// Discard deletes the image that the link handle points to. If handle is no such link, the caller must delete it. If
// the image's disk does not answer soon, the handle is still gone at once, and the image is deleted when the disk
// returns.
func (s *Set) Discard(handle string) error {
	l := s.read(handle)
	if l.id == "" {
		return s.o.LVM.Discard(handle)
	}
	s.changing.Lock()
	err := s.o.Host.Rename(handle, filepath.Join(s.dir, deletedPrefix+l.file()))
	if err == nil {
		err = s.o.Host.SyncDir(s.dir)
	}
	s.changing.Unlock()
	if _, d, g := s.locate(l); err == nil && d != nil {
		s.awaitSweep(d, g)
	}
	return err
}

// spareFile matches the name of the temporary image of a move to the disk Data, which includes a part of the volume's
// id. Any other file that ends in ".spare" is the operator's.
var spareFile = regexp.MustCompile(`\.[0-9a-f]{8}\.spare$`)

// tidy runs at the start. It discards the half-filled images (see Spare) of moves between disks that did not finish.
func (s *Set) tidy() {
	for path, l := range s.scan() {
		var err error
		switch {
		case !strings.HasSuffix(path, spareSuffix):
		case l.outlives():
			err = s.o.Host.Rename(path, filepath.Join(s.dir, deletedPrefix+l.file()))
		case l.target == "" && spareFile.MatchString(path):
			err = s.o.Host.Remove(path)
		}
		if err != nil {
			s.o.Logger.Warn("the image of an unfinished move cannot be deleted, and keeps taking disk space", "err", err)
		}
	}
}

// deleted returns the ".deleted-" links, by path. It removes such a link instead if its image still has a handle, as
// after a crash in replace, or is a found image.
func (s *Set) deleted() map[string]link {
	names, _ := s.o.Host.List(s.dir) // the next sweep tries again
	if !slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, deletedPrefix) }) {
		return nil
	}
	s.changing.Lock()
	defer s.changing.Unlock()
	if s.o.Host.SyncDir(s.dir) != nil { // delete nothing: if a Switch is not durable, a crash may bring the old handle back
		return nil
	}
	all := s.scan()
	list := map[string]link{}
	used := map[string]bool{}
	for path, l := range all {
		used[l.file()] = used[l.file()] || isHandle(path) || isFound(path)
	}
	for path, l := range all {
		switch {
		case !strings.HasPrefix(filepath.Base(path), deletedPrefix):
		case used[l.file()]:
			_ = s.o.Host.Remove(path)
		default:
			list[path] = l
		}
	}
	return list
}

// Sweep deletes the discarded images on the disk Data, and removes the ".deleted-" links into lost disks. For the other
// disks it only wakes their own goroutines.
func (s *Set) Sweep() {
	for path, l := range s.deleted() {
		switch at, d, _ := s.locate(l); {
		case d != nil:
			s.requestSweep(d)
		case at.Lost:
			_ = s.o.Host.Remove(path) // the next sweep tries again
		case at.Disk == Data:
			_ = s.delete(path, func() error { return s.o.LVM.Discard(path) })
		}
	}
}

// Resurvey refreshes the list of found images. It drops those that the operator has deleted, and those on lost disks.
func (s *Set) Resurvey() {
	s.scanData()
	names, _ := s.o.Host.List(s.dir) // the next call tries again
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return !isFound(name) }) {
		l := s.read(filepath.Join(s.dir, name))
		if at, d, _ := s.locate(l); at.Lost {
			s.forgetFound(l)
		} else if d != nil {
			s.requestSweep(d)
		}
	}
}

func (s *Set) scanData() {
	if !s.o.Pool.IsZero() {
		_ = s.scanFound(nil) // the job that activates the pool reports its errors
	}
}

// delete deletes an image by calling remove, and then deletes its ".deleted-" link, note. It keeps an image that
// another data directory has used since.
func (s *Set) delete(note string, remove func() error) error {
	if spared, err := s.keepIfForeign(note); spared || err != nil {
		return err
	}
	if err := remove(); err != nil {
		return err
	}
	return s.o.Host.Remove(note)
}

func (s *Set) requestSweep(d *disk) {
	select {
	case d.sweeps <- make(chan struct{}):
	default:
	}
}

// awaitSweep requests the deletion of a disk's discarded images and waits briefly for it, so that the space is usually
// free when a command returns.
func (s *Set) awaitSweep(d *disk, g *gate) {
	ctx, cancel := context.WithTimeout(context.Background(), s.o.PeerTimeout/2)
	defer cancel()
	done := make(chan struct{})
	select {
	case d.sweeps <- done:
	case <-ctx.Done():
		return // a sweep is already queued, and will delete this image too
	}
	select {
	case <-done:
	case <-g.shut:
	case <-ctx.Done():
	}
}

// runSweeps deletes a disk's discarded images until ctx ends.
func (s *Set) runSweeps(ctx context.Context, d *disk) {
	for {
		select {
		case <-ctx.Done():
			return
		case done := <-d.sweeps:
			s.sweep(d)
			close(done)
			if _, g := s.current(d); len(s.foundLinks(s.idOf(d))) > 0 {
				_ = g.Run(func() { _ = s.scanFound(d) }) // the next sweep tries again
			}
		}
	}
}

func (s *Set) sweep(d *disk) {
	for handle, l := range s.deleted() {
		_, on, g := s.locate(l)
		if on != d {
			continue
		}
		path := s.pathOf(d, l)
		err := s.delete(handle, func() error {
			_, err := Ask(g.Run, func() (bool, error) { return true, s.remove(d, handle, path) })
			return err
		})
		if err != nil && g.Err() == nil {
			s.o.Logger.Warn("an image cannot be deleted yet, and keeps taking disk space", "disk", d.Name, "image", path, "err", err)
		}
		s.mu.Lock()
		delete(d.allocated, l.file())
		s.mu.Unlock()
	}
}

// remove durably deletes an image and its description. If the disk has just been unmounted, the directory's fsync
// fails, so the image is not taken for deleted.
func (s *Set) remove(d *disk, handle, path string) error {
	if d.lvm != nil {
		return d.lvm.Discard(handle)
	}
	return removeAll(s.o.Host, path, path+descriptionSuffix, path+descriptionSuffix+atomicfile.TempSuffix)
}
