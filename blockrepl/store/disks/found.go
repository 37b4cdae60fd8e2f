package disks

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a disk that begins to work. Does: finds the images to which the data directory has no link, gives each a
// ".found-" link, and reads their descriptions. Goes to: a new copy that adopts such an image; package leftover, which
// decides when to delete the others.
//
// A found image keeps that link until the adopting copy describes the image, and no sweep deletes it meanwhile. So if
// the copy is undone, or the server crashes, the image remains a found one.

const (
	foundPrefix = ".found-"
	// foundSuffix ends the name of the ".deleted-" link of a found image, so that the sweep deletes the image although
	// another data directory has used it.
	foundSuffix = "=found"
)

// Found is a found image: one that another data directory has left on a disk of this server.
type Found struct {
	Location
	Handle    string // the path of its ".found-" link; but see Pinned
	Path      string
	Length    int64 // of the file or logical volume
	UsedBytes int64
	Description
	Undescribed error // why Description is zero, or nil

	formerOwner record.Incarnation // the Incarnation that Bequeath has removed from the description
}

func (s *Set) foundHandle(l link) string { return filepath.Join(s.dir, foundPrefix+l.file()) }

func isFound(path string) bool { return strings.HasPrefix(filepath.Base(path), foundPrefix) }

// Found lists the images that other data directories have left on the disks, sorted by Handle. It does no disk I/O.
func (s *Set) Found() (list []Found) {
	s.mu.Lock()
	found := maps.Clone(s.found)
	s.mu.Unlock()
	for _, handle := range slices.Sorted(maps.Keys(found)) {
		f := found[handle]
		f.Location, _, _ = s.locate(parseLink(f.Path))
		if f.Disk != "" && !f.Lost {
			list = append(list, f)
		}
	}
	return list
}

// HeadStart returns a found image (one that another data directory has left) from which a new copy of the volume may
// start, or false.
func (s *Set) HeadStart(volume record.VolumeID) (Found, bool) { return s.o.HeadStart(volume) }

// FoundOf returns a found image of the volume that no recovery has taken, or false.
func (s *Set) FoundOf(volume record.VolumeID) (Found, bool) {
	for _, f := range s.Found() {
		if !volume.IsZero() && f.Volume == volume && f.RecoveredAs.IsZero() {
			return f, true
		}
	}
	return Found{}, false
}

// Adopted returns the found image that handle links to or names, or false.
func (s *Set) Adopted(handle string) (Found, bool) {
	if f, ok := s.FoundPinned(handle); ok {
		return f, true
	}
	own := s.foundHandle(s.read(handle))
	s.mu.Lock()
	defer s.mu.Unlock()
	f, ok := s.found[own]
	return f, ok
}

// imageLengths maps the path of each image on one disk to its length. The length is 0 for files, because a directory listing
// lacks it.
type imageLengths map[string]int64

// listDir lists the images in a disk's directory. It also removes the description files that release 0.3.0 left behind
// when it deleted their images.
func (s *Set) listDir(dir string) (imageLengths, error) {
	names, err := s.o.Host.List(dir)
	images := imageLengths{}
	for _, name := range names {
		if strings.HasSuffix(name, ".img") {
			images[filepath.Join(dir, name)] = 0
		}
	}
	for _, name := range names {
		path, describes := strings.CutSuffix(filepath.Join(dir, name), descriptionSuffix)
		if _, there := images[path]; describes && !there && strings.HasSuffix(path, ".img") {
			if _, _, err := s.o.Host.Stat(path); errors.Is(err, fs.ErrNotExist) {
				_ = s.o.Host.Remove(path + descriptionSuffix) // a leftover description takes little space
			}
		}
	}
	return images, err
}

// listPool lists the images in the thin pool of the disk with that id, which is "" for Data. An image that has no link,
// and has another disk's id in its name, is renamed to this id.
func (s *Set) listPool(store *lvm.Store, id string) (imageLengths, error) {
	list, _, err := store.Images()
	images := imageLengths{}
	linked := s.linkedFiles()
	for _, im := range list {
		if im.Disk() != id && !linked[im.LV] && err == nil {
			im.Name, err = store.Assign(im.Name, id)
		}
		if im.Disk() == id {
			images[im.Device()] = im.Bytes
		}
	}
	return images, err
}

func (s *Set) linkedFiles() map[string]bool {
	linked := map[string]bool{}
	for _, l := range s.scan() {
		linked[l.file()] = true
	}
	return linked
}

// scanFound updates the list of found images on disk d, or in the thin pool of Data if d is nil. It accesses the disk
// directly, not through the gate, and so may hang. It searches for new found images only once after the disk has begun
// to work, because later an image without a link may be one of ours that is open, and whose link a clean-up has
// deleted.
func (s *Set) scanFound(d *disk) (err error) {
	store := s.o.LVM
	id := ""
	dir := ""
	searched := &s.dataSearched
	if d != nil {
		now, _ := s.current(d)
		id = s.idOf(d)
		store = d.lvm
		dir = imageDirOf(now.Path, id)
		searched = &d.searched
	}
	links := s.foundLinks(id)
	first := !searched.Load()
	if !first && len(links) == 0 {
		return nil
	}
	var images imageLengths
	if store != nil {
		images, err = s.listPool(store, id)
	} else {
		images, err = s.listDir(dir)
	}
	if err == nil && first {
		err = s.linkFound(images)
		links = s.foundLinks(id)
	}
	if err != nil {
		return err
	}
	searched.Store(true)
	for _, handle := range slices.Sorted(maps.Keys(links)) {
		path := links[handle].target
		if store == nil {
			path = filepath.Join(dir, links[handle].file())
		}
		if length, there := images[path]; there {
			s.examine(Found{Handle: handle, Path: path, Length: length}, &descriptionStore{s.o.Host, ungated, store, path})
		} else {
			s.forgetFound(links[handle])
		}
	}
	return nil
}

func (s *Set) idOf(d *disk) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return d.ID
}

// foundLinks returns the links to the found images of the disk with that id.
func (s *Set) foundLinks(id string) map[string]link {
	names, _ := s.o.Host.List(s.dir) // the next scan tries again
	links := map[string]link{}
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return !isFound(name) }) {
		if handle := filepath.Join(s.dir, name); s.read(handle).id == id {
			links[handle] = s.read(handle)
		}
	}
	return links
}

// linkFound creates a ".found-" link for each of the images that the data directory has no link to.
func (s *Set) linkFound(images imageLengths) error {
	s.changing.Lock()
	defer s.changing.Unlock()
	linked := s.linkedFiles()
	for _, target := range slices.Sorted(maps.Keys(images)) {
		if l := parseLink(target); !linked[l.file()] && len(linked) < 2*datadir.EntriesMax {
			if err := s.symlink(target, s.foundHandle(l)); err != nil {
				return err
			}
			linked[l.file()] = true
		}
	}
	return nil
}

// examine reads a found image's description and size into s.found, unless they are already known.
func (s *Set) examine(f Found, sh *descriptionStore) {
	if was, ok := s.Adopted(f.Handle); ok && was.Path == f.Path && was.Undescribed == nil {
		return
	}
	f.Description, f.Undescribed = sh.read()
	if lv, thin := lvm.Target(f.Path); !thin {
		f.Length, f.UsedBytes, _ = s.o.Host.Stat(f.Path) // only informs the reservation ledger and the operator
	} else if used, err := sh.lvm.Allocated(lv); err == nil {
		f.UsedBytes = used
	} else { // the logical volume is inactive, so assume that it is full
		f.UsedBytes = f.Length
	}
	s.noteFound(f)
}

// noteFound adds f to the list of found images, unless its link was removed meanwhile.
func (s *Set) noteFound(f Found) {
	s.changing.Lock()
	defer s.changing.Unlock()
	if f.Pinned() || s.read(f.Handle).target != "" {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.found[f.Handle] = f
	}
}

// forgetFound removes the ".found-" link of the image that l points to, if there is one, and drops the image from the
// list of found images.
func (s *Set) forgetFound(l link) {
	handle := s.foundHandle(l)
	if s.read(handle).target == "" {
		return
	}
	s.changing.Lock()
	defer s.changing.Unlock()
	_ = removeAll(s.o.Host, handle) // at worst the image is found again after its deletion
	s.mu.Lock()
	defer s.mu.Unlock()
	s.settleLocked(handle)
}

// settleLocked drops an image that was deleted or taken over from the list of found images.
func (s *Set) settleLocked(handle string) {
	if f, ok := s.found[handle]; ok {
		s.settled[ImageKey{f.Volume, cmp.Or(f.Incarnation, f.formerOwner), f.Standing == client.StandingPartial}] = true
	}
	delete(s.found, handle)
}

// ImageKey tells the found images of a volume apart.
type ImageKey struct {
	Volume  record.VolumeID
	Owner   record.Incarnation // the data directory whose log belongs to the image
	Partial bool
}

// Settled reports whether such a found image was deleted or taken over since the server has started.
func (s *Set) Settled(image ImageKey) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.settled[image]
}

// Adopt durably makes a vacant handle a second link to the found image f. The caller must not trust the image's
// content.
func (s *Set) Adopt(handle string, f Found) error {
	s.changing.Lock()
	defer s.changing.Unlock()
	if vacant, _ := s.Vacant(handle); !vacant || s.read(f.Handle).target == "" {
		return fmt.Errorf("adopt image %s as %s: one of them has changed meanwhile: the found image is gone, or the volume has an image again", f.Path, handle)
	}
	temp := filepath.Join(s.dir, tempName)
	if err := s.symlink(f.Path, temp); err != nil {
		return err
	}
	return cmp.Or(s.o.Host.SyncDir(s.dir), s.replace(handle, temp, "")) // the found link must be durable first
}

// Bequeath durably replaces the description of the found image f by d, whose RecoveredAs names the volume that will
// take the image over.
func (s *Set) Bequeath(f Found, d Description) error {
	sh, err := s.storeOfFound(&f)
	if err != nil {
		return err
	}
	d.Since = cmp.Or(d.Since, s.o.Wall().UTC().Truncate(time.Second))
	d.Incarnation = Description{}.Incarnation
	if err := sh.write(&d); err != nil {
		return fmt.Errorf("describe image %s: %w", f.Path, err)
	}
	f.formerOwner = cmp.Or(f.Incarnation, f.formerOwner)
	f.Description = d
	f.Undescribed = nil
	s.noteFound(f)
	return nil
}

// DiscardFound deletes a found image as soon as its disk answers, unless a copy has adopted it.
func (s *Set) DiscardFound(handle string) error {
	if f, ok := s.FoundPinned(handle); ok {
		return s.discardPinned(&f)
	}
	l := s.read(handle)
	s.changing.Lock()
	err := s.o.Host.Rename(handle, filepath.Join(s.dir, deletedPrefix+l.file()+foundSuffix))
	if err == nil {
		s.mu.Lock()
		s.settleLocked(handle)
		s.mu.Unlock()
	}
	s.changing.Unlock()
	if _, d, g := s.locate(l); err == nil && d != nil {
		s.awaitSweep(d, g)
	} else if err == nil {
		s.Sweep()
	}
	return err
}

// keepIfForeign reports whether the image behind a ".deleted-" link (note) must be kept, because another data directory has
// used the image since. It then turns the link into a ".found-" link.
func (s *Set) keepIfForeign(note string) (bool, error) {
	if strings.HasSuffix(note, foundSuffix) {
		return false, nil
	}
	_, foreign, err := s.Foreign(note)
	if foreign {
		err = s.o.Host.Rename(note, s.foundHandle(s.read(note)))
	}
	return foreign, err
}
