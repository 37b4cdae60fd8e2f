package disks

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/pod"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a server that opens, moves or deletes an image. Does: follows and changes the image's handle, a symbolic
// link in DATA/images. Goes to: the disk's gate.

const (
	deletedPrefix  = ".deleted-"
	replacedPrefix = ".replaced-"
	tempName       = ".switch"
	spareSuffix    = ".spare"
	// sweepTimeouts is the interval, in peer timeouts, at which a deletion that failed is repeated.
	sweepTimeouts = 30
)

// link is the parsed target of a handle: a symbolic link in DATA/images that points to an image.
type link struct {
	target string
	id     string // the disk's id; "" if the target is on none of the added disks
	thin   bool   // the target is a logical volume
}

func parseLink(target string) link {
	if lv, ok := lvm.Target(target); ok {
		return link{target: target, id: lv.Disk(), thin: true}
	}
	if id, ok := strings.CutPrefix(filepath.Base(filepath.Dir(target)), dirPrefix); ok && validID.MatchString(id) {
		return link{target: target, id: id}
	}
	return link{target: target}
}

// outlives reports whether the image lies on a disk or in the thin pool of Data, and so outlives the data directory.
func (l link) outlives() bool { return l.id != "" || l.thin }

func (l link) file() string { return filepath.Base(l.target) }

// Linked returns the path of the image that handle points to. ok is false unless handle is a symbolic link to one of a
// server's disks. It does no I/O on that disk.
func Linked(handle string) (target string, ok bool) {
	target, _ = os.Readlink(handle)
	return target, parseLink(target).id != ""
}

func (s *Set) read(handle string) link {
	if filepath.Dir(handle) != s.dir {
		return link{}
	}
	target, _ := s.o.Host.Readlink(handle)
	return parseLink(target)
}

// Linked reports whether handle is a link to a disk other than Data.
func (s *Set) Linked(handle string) bool { return s.read(handle).id != "" }

// Location says where an image is.
type Location struct {
	Disk  string // "" if the image is not in the data directory, or its disk is unknown
	Place string // the disk's directory or thin pool; "" for Data
	Lost  bool   // its disk was replaced, or is unknown
	Err   error  // why the image cannot be used, or nil
}

// Locate returns the disk of the image with that handle, which need not exist. It does not touch the disk.
func (s *Set) Locate(handle string) Location {
	if filepath.Dir(handle) != s.dir {
		return Location{}
	}
	at, _, _ := s.locate(s.read(handle))
	return at
}

// Of returns the name of the disk that holds the image whose link in DATA/images is handle. It returns "" if the disk
// is unknown, or handle is not in the data directory.
func (s *Set) Of(handle string) string { return s.Locate(handle).Disk }

// locate returns the location of the image that l points to. If the image is on a working disk other than Data, it also
// returns that disk and its gate.
func (s *Set) locate(l link) (Location, *disk, *gate) {
	if l.id == "" {
		return Location{Disk: Data}, nil, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	unseen := false
	for _, d := range s.disks {
		unseen = unseen || d.ID == ""
		switch {
		case d.ID == l.id && d.State == OK:
			return Location{Disk: d.Name, Place: d.Place()}, d, d.gate
		case d.ID == l.id:
			return Location{Disk: d.Name, Place: d.Place(), Err: d.Err()}, nil, nil
		case slices.Contains(d.former, l.id):
			return Location{d.Name, d.Place(), true, &Error{d.Name, Condition{Missing, "the disk was replaced by an empty one", finding.Manual("wait until the copy is rebuilt")}}}, nil, nil
		}
	}
	return Location{Lost: !unseen, Err: fmt.Errorf("%s is on a disk that this server does not know: %s", l.target, pod.Reload("add its [[disk]] table"))}, nil, nil
}

// pathOf returns the current path of the image that l points to. That differs from l.target if disk d has been mounted
// elsewhere since the link was made.
func (s *Set) pathOf(d *disk, l link) string {
	if d.lvm != nil {
		return l.target
	}
	now, _ := s.current(d)
	return filepath.Join(imageDirOf(now.Path, l.id), l.file())
}

// scan reads all entries of DATA/images, and returns their links by path. An entry that is no symbolic link has the
// zero link.
func (s *Set) scan() map[string]link {
	names, _ := s.o.Host.List(s.dir) // the server reports an unreadable data directory
	all := make(map[string]link, len(names))
	for _, name := range names {
		path := filepath.Join(s.dir, name)
		all[path] = s.read(path)
	}
	return all
}

func isHandle(path string) bool { return !strings.ContainsAny(filepath.Base(path)[:1], ".~") }

func (s *Set) handlesOn(ids ...string) (list []string) {
	for path, l := range s.scan() {
		if isHandle(path) && l.id != "" && slices.Contains(ids, l.id) {
			list = append(list, path)
		}
	}
	return list
}

// Handles returns the sorted handles (paths in DATA/images) of the images on a disk: copies, removed volumes, staging
// images and spares.
func (s *Set) Handles(disk string) (list []string) {
	for path, l := range s.scan() {
		if at, _, _ := s.locate(l); isHandle(path) && at.Disk == disk {
			list = append(list, path)
		}
	}
	slices.Sort(list)
	return list
}

// Allocated returns the bytes that a linked image takes on its disk. If the disk does not answer at once, it returns
// the last measurement, or false.
func (s *Set) Allocated(handle string) (bytes int64, ok bool) {
	l := s.read(handle)
	_, d, g := s.locate(l)
	if d == nil {
		return 0, false
	}
	path := s.pathOf(d, l)
	bytes, err := Ask(g.Try, func() (int64, error) {
		if lv, ok := lvm.Target(path); ok && d.lvm != nil {
			return d.lvm.Allocated(lv)
		}
		_, bytes, err := s.o.Host.Stat(path)
		return bytes, err
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		d.allocated[l.file()] = bytes
	}
	bytes, ok = d.allocated[l.file()]
	return bytes, ok
}

// Vacant reports whether the path handle is free for a new image: nothing is there, or an empty file. empty reports the
// second case, by which the operator asks for a new image.
func (s *Set) Vacant(handle string) (vacant, empty bool) {
	if filepath.Dir(handle) != s.dir || s.read(handle).target != "" {
		return false, false
	}
	length, _, err := s.o.Host.Stat(handle)
	return errors.Is(err, fs.ErrNotExist) || err == nil && length == 0, err == nil
}

// Spare returns a second handle for a copy, under which the image that will replace the current one can be filled. A
// start of the server deletes any image under such a handle.
func Spare(handle string) string { return handle + spareSuffix }

// IsSpare reports whether handle is a name that Spare returns.
func IsSpare(handle string) bool { return strings.HasSuffix(handle, spareSuffix) }

// Place makes a vacant handle a link to a new image on a disk. Open with Create then creates the image. For Data,
// Place does nothing.
func (s *Set) Place(handle, disk string) error {
	s.changing.Lock()
	defer s.changing.Unlock()
	if vacant, _ := s.Vacant(handle); !vacant {
		return fmt.Errorf("place image %s: %w", handle, fs.ErrExist)
	}
	return s.place(handle, disk, "")
}

// Rebuild points a handle that is in use to a new image on disk, as Place does for a vacant one. The old image stays
// until DiscardOld. The caller must have recorded durably that the copy is distrusted.
func (s *Set) Rebuild(handle, disk string, volume record.VolumeID) error {
	s.changing.Lock()
	defer s.changing.Unlock()
	if disk == Data || !s.Linked(handle) {
		return fmt.Errorf("rebuild image %s on disk %s: %w", handle, disk, errors.ErrUnsupported)
	}
	return s.place(handle, disk, volume.String())
}

func (s *Set) place(handle, disk, keepFor string) error {
	d := s.find(disk)
	if disk == Data {
		return nil
	} else if d == nil {
		return fmt.Errorf("%w: server %s has no disk %s", ErrUnknown, s.o.Server, disk)
	}
	now, _ := s.current(d)
	if err := now.Err(); err != nil {
		return err
	}
	name, _, _ := strings.Cut(filepath.Base(handle), ".img")
	target := filepath.Join(imageDirOf(now.Path, d.ID), fmt.Sprintf("%s-%s.img", name, s.drawID()))
	if d.lvm != nil {
		target = lvm.LinkFor(now.Pool, name, d.ID, s.o.Rand())
	}
	temp := filepath.Join(s.dir, tempName)
	if err := s.symlink(target, temp); err != nil {
		return err
	}
	return s.replace(handle, temp, keepFor)
}

// symlink creates a link to target at path, and replaces whatever is there. So path must be one of this package's own
// names.
func (s *Set) symlink(target, path string) error {
	if err := s.o.Host.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return s.o.DrawOnReserve(func() error { return s.o.Host.Symlink(target, path) })
}

// replace durably renames from over handle. It first makes a second link to the old image, so that a crash loses
// track of neither. The old image is kept for the volume with the id keepFor, or deleted if that is "".
func (s *Set) replace(handle, from, keepFor string) error {
	old := s.read(handle)
	kept := ""
	if old.outlives() {
		kept = filepath.Join(s.dir, deletedPrefix+old.file())
		if keepFor != "" { // named by the volume's id, because a removal or a restore renames the handle
			kept = filepath.Join(s.dir, replacedPrefix+old.file()+"="+keepFor)
		}
		if err := s.symlink(old.target, kept); err != nil {
			return err
		}
	}
	err := s.o.Host.SyncDir(s.dir)
	if err == nil {
		err = s.o.DrawOnReserve(func() error { return s.o.Host.Rename(from, handle) })
	}
	if err != nil && kept != "" {
		_ = s.o.Host.Remove(kept) // harmless if it fails: a sweep never deletes an image that has a handle
	}
	if err != nil {
		return fmt.Errorf("switch image %s: %w", handle, err)
	}
	return s.o.Host.SyncDir(s.dir)
}

// Switch atomically and durably points handle to the image of spare, and deletes handle's old image. Either image may
// be on Data, and either may be open. After an error, Set.Of tells which of the two images the handle has.
func (s *Set) Switch(handle, spare string) error {
	s.changing.Lock()
	old := s.read(handle)
	err := s.replace(handle, spare, "")
	s.changing.Unlock()
	if _, d, _ := s.locate(old); err == nil && d != nil {
		s.requestSweep(d)
	} else if err == nil {
		s.Sweep()
	}
	return err
}

// Open is image.Open for an o.Path that links to a disk. It also returns the image's thin pool, or zero. The image's
// calls fail once its disk is given up as failed or hung.
func (s *Set) Open(o image.Options) (*image.Image, lvm.Name, error) {
	handle := o.Path
	l := s.read(handle)
	at, d, g := s.locate(l)
	if d == nil {
		return nil, lvm.Name{}, at.Err
	}
	if path := s.pathOf(d, l); d.lvm == nil {
		o.Path = path
		if path != l.target {
			s.repoint(handle, l, path)
		}
	}
	return openThrough(g, o, func(o image.Options) (*image.Image, lvm.Name, error) {
		if d.lvm != nil {
			return d.lvm.Open(o)
		}
		img, err := s.o.Host.OpenImage(o)
		return img, lvm.Name{}, err
	})
}

// openThrough calls open through the gate g, and makes g the image's guard.
func openThrough(g *gate, o image.Options, open func(image.Options) (*image.Image, lvm.Name, error)) (*image.Image, lvm.Name, error) {
	// If the disk is given up, the call returns while the goroutine below still runs. The caller's OnCreate must not run
	// after that, and an image that opens late must be closed. The channel here is a lock whose value says whether the
	// caller still waits.
	here := make(chan bool, 1)
	onCreate := o.OnCreate
	here <- true
	o.OnCreate = func(empty bool) (err error) {
		waits := <-here
		if !waits {
			err = g.Err()
		} else if onCreate != nil {
			err = onCreate(empty)
		}
		here <- waits
		return err
	}
	var img, opened *image.Image
	var pool lvm.Name
	var err error
	why := g.Run(func() {
		img, pool, err = open(o)
		waits := <-here
		opened = img
		here <- waits
		if !waits && img != nil {
			img.Close() // nothing was written
		}
	})
	if why != nil {
		<-here
		if late := opened; late != nil {
			_ = g.Finish(func() { late.Close() })
		}
		here <- false
		return nil, lvm.Name{}, why
	}
	if err == nil {
		img.UseGuard(g)
	}
	return img, pool, err
}

// repoint updates the link handle to the image's current path, after the disk was mounted elsewhere. Only the
// operator's tools need that, because the server finds the disk by its id.
func (s *Set) repoint(handle string, l link, path string) {
	s.changing.Lock()
	defer s.changing.Unlock()
	if temp := filepath.Join(s.dir, tempName); s.read(handle) == l && s.symlink(path, temp) == nil {
		_ = s.o.Host.Rename(temp, handle)
	}
}

// Shares reports whether a new image on the same disk could share blocks with the image of handle, by reflink or by a
// thin snapshot.
func (s *Set) Shares(handle string) bool {
	l := s.read(handle)
	_, d, g := s.locate(l)
	if d == nil || d.lvm != nil {
		return d != nil
	}
	path := s.pathOf(d, l)
	shares, _ := Ask(g.Run, func() (bool, error) { return image.CanReflink(path, filepath.Dir(path)) == nil, nil })
	return shares
}

// CanThinCopy reports whether the image at from is a logical volume in the thin pool where handle was placed, so that
// ThinCopy can snapshot it.
func (s *Set) CanThinCopy(from, handle string) bool {
	id := s.read(from).id
	return id == s.read(handle).id && (id != "" || s.o.LVM.CanThinCopy(from))
}

// ThinCopy creates the image of handle as a thin snapshot of the image at from; see CanThinCopy.
func (s *Set) ThinCopy(from, handle string) error {
	at, d, g := s.locate(s.read(handle))
	switch {
	case at.Err != nil:
		return at.Err
	case d == nil:
		return s.o.LVM.ThinCopy(from, handle)
	}
	_, err := Ask(g.Run, func() (bool, error) { return true, d.lvm.ThinCopy(from, handle) })
	return err
}
