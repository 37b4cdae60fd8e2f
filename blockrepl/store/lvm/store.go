package lvm

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
)

// Comes from: a server that opens or deletes an image. Does: creates, activates, grows and removes the logical
// volume behind its link. Goes to: command.go, and package image.

// Store is one server's images in LVM. It is safe for concurrent use.
type Store struct {
	pool Name   // for new images; zero: they are files
	dir  string // the directory of images
	tag  string

	// Tests replace these.
	run    func(args ...string) ([]byte, error)
	mapper func(device string, table bool) (target, error)
	open   func(image.Options) (*image.Image, error)

	commands sync.Mutex // held while lvm runs; guards listings
	listings map[string]listing

	mu    sync.Mutex // guards pools
	pools map[Name]*pool
}

// New returns the Store of a server. New images in dir go to pool, unless that is zero. New touches nothing.
func New(pool Name, dir, cluster, server string) *Store {
	return &Store{pool: pool, dir: dir, tag: tagFor(cluster, server), run: runLVM, mapper: askMapper, open: image.Open, listings: map[string]listing{}}
}

// Manages reports whether the image at path is a logical volume, or would be created as one.
func (s *Store) Manages(path string) bool {
	if _, linked := Linked(path); linked {
		return true
	}
	if s.pool.IsZero() || filepath.Dir(path) != s.dir {
		return false
	}
	st, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist) || err == nil && st.Mode().IsRegular() && st.Size() == 0
}

// Open is like image.Open, for a path that the Store manages. It first creates or activates the logical volume if
// necessary, and also returns the image's pool.
func (s *Store) Open(o image.Options) (img *image.Image, pool Name, err error) {
	d, err := s.provide(&o)
	if err != nil {
		return nil, pool, &image.Error{Op: "open", Path: o.Path, Err: err}
	}
	o.Thin = d
	o.Create = false
	img, err = s.open(o)
	return img, d.pool.name, err
}

// provide returns the active logical volume behind o.Path. It creates the link and the logical volume if they are
// missing, and grows the logical volume if o asks for that.
func (s *Store) provide(o *image.Options) (*device, error) {
	s.commands.Lock()
	defer s.commands.Unlock()
	lv, linked := Linked(o.Path)
	var v *volume
	var err error
	if linked {
		if v, err = s.findOwn(lv, listKept); v == nil { // list again: a cached list must not cause a creation or a refusal
			v, err = s.findOwn(lv, 0)
		}
	}
	if v == nil && err == nil {
		lv, v, err = s.create(o, lv)
		o.ThinIsNew = true
	}
	if err != nil {
		return nil, err
	}
	d := &device{s: s, name: lv, pool: s.poolOf(Name{lv.VG, v.Pool})}
	if !o.ThinIsNew { // create has checked the pool already
		if err := s.findPool(d.pool.name, listKept); err != nil {
			return nil, err
		}
	}
	if _, err := s.mapper(lv.mapped(), false); err != nil {
		if _, err := s.run("lvchange", "--activate", "y", "--ignoreactivationskip", lv.String()); err != nil {
			return nil, err
		}
	}
	if o.Grow && v.size() < o.Size {
		if err := s.extend(lv, o.Size); err != nil {
			return nil, err
		}
	}
	space, err := d.pool.measure(0)
	d.chunk = space.chunk
	return d, err
}

// create makes a logical volume for o.Path. If a link at that path refers to a missing logical volume, old is that
// volume's name. Otherwise old is zero.
func (s *Store) create(o *image.Options, old Name) (lv Name, v *volume, err error) {
	if !o.Create {
		return lv, nil, fs.ErrNotExist
	}
	if o.OnCreate != nil {
		st, statErr := os.Lstat(o.Path)
		if err := o.OnCreate(statErr == nil && st.Mode().IsRegular()); err != nil && !old.IsZero() {
			return lv, nil, lost(old, o.Path)
		} else if err != nil {
			return lv, nil, err
		}
	}
	if s.pool.IsZero() {
		return lv, nil, lost(old, o.Path)
	}
	if err := s.findPool(s.pool, 0); err != nil {
		return lv, nil, err
	}
	lv = old
	if lv.VG != s.pool.VG { // otherwise keep the old name: an lvcreate from before the restart may still be under way
		lv = Name{s.pool.VG, nameFor(o.Path, rand.Uint64())}
	}
	if lv.Disk() == "" { // package disks makes its own links
		if err := link(o.Path, lv); err != nil { // even if the name is the old one: the operator may have just replaced the link
			return lv, nil, err
		}
	}
	err = s.change(lv.VG, "lvcreate", "--type", "thin", "--thinpool", s.pool.String(), "--name", lv.LV, "--virtualsize", fmt.Sprint(o.Size, "b"),
		"--addtag", s.tag, "--wipesignatures", "n")
	return lv, &volume{Pool: s.pool.LV, Bytes: fmt.Sprint(o.Size)}, err
}

// CanThinCopy reports whether the image at path is a logical volume in the pool for new images.
func (s *Store) CanThinCopy(path string) bool {
	lv, linked := Linked(path)
	if !linked {
		return false
	}
	s.commands.Lock()
	defer s.commands.Unlock()
	v, _ := s.findOwn(lv, listKept) // after an error the image is copied in full
	return v != nil && (Name{lv.VG, v.Pool}) == s.pool
}

// ThinCopy makes a new image at path that shares all chunks with the image at from. Each of the two can be changed
// and removed without the other.
func (s *Store) ThinCopy(from, path string) error {
	origin, linked := Linked(from)
	if !linked {
		return fmt.Errorf("%s is no longer a logical volume", from)
	}
	s.commands.Lock()
	defer s.commands.Unlock()
	lv, _ := Linked(path)
	if lv.Disk() == "" {
		lv = Name{origin.VG, nameFor(path, rand.Uint64())}
		if err := link(path, lv); err != nil {
			return err
		}
	}
	// With --snapshot, lvm would also ask the kernel for the target of old-style snapshots.
	return s.change(lv.VG, "lvcreate", "--type", "thin", "--name", lv.LV, "--addtag", s.tag, "--setactivationskip", "n", origin.String())
}

func lost(lv Name, path string) error {
	return fmt.Errorf("%w: logical volume %s is missing; if it is lost, have it filled from another server by typing, as the server's user: rm %s && touch %[3]s", fs.ErrNotExist, lv, units.ShellWord(path))
}

// tempLink is the name of a link until it is renamed into place.
const tempLink = ".link"

// link durably replaces path with a link to lv.
func link(path string, lv Name) error {
	temp := filepath.Join(filepath.Dir(path), tempLink) // s.commands keeps other goroutines from using the name
	if err := os.Remove(temp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Symlink(lv.Device(), temp); err != nil {
		return err
	}
	if err := os.Rename(temp, path); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// extend grows a logical volume of this server to at least size bytes. The caller holds s.commands.
func (s *Store) extend(lv Name, size int64) error {
	switch v, err := s.findOwn(lv, 0); {
	case err != nil:
		return err
	case v == nil:
		return fmt.Errorf("logical volume %s is missing", lv)
	case v.size() >= size:
		return nil
	}
	return s.change(lv.VG, "lvextend", "--size", fmt.Sprint(size, "b"), lv.String())
}

// Discard removes the logical volume that path refers to, if any. The caller then deletes path.
func (s *Store) Discard(path string) error {
	lv, linked := Linked(path)
	if !linked {
		return nil
	}
	s.commands.Lock()
	defer s.commands.Unlock()
	if v, err := s.findOwn(lv, 0); v == nil {
		return err
	}
	for _, other := range s.listings[lv.VG].volumes {
		if other.Origin == lv.LV && other.Type != "thin" { // lvremove would remove that snapshot too
			return fmt.Errorf("logical volume %s has the snapshot %s, which is not thin: remove that first", lv, other.Name)
		}
	}
	return s.change(lv.VG, "lvremove", "--yes", lv.String())
}

// ErrInactive means that the pool exists, and LVM refuses to activate it.
var ErrInactive = errors.New("the thin pool cannot be activated")

// Activate activates the pool for new images unless it is active, so that it can be measured.
func (s *Store) Activate() error {
	if _, err := s.poolOf(s.pool).measure(0); err == nil {
		return nil
	}
	s.commands.Lock()
	defer s.commands.Unlock()
	if err := s.findPool(s.pool, 0); err != nil {
		return err
	}
	if _, err := s.run("lvchange", "--activate", "y", s.pool.String()); err != nil {
		return fmt.Errorf("%w: %w", ErrInactive, err)
	}
	_, err := s.poolOf(s.pool).measure(0)
	return err
}

// CheckPool returns an error if the pool for new images is missing or unsuitable. It asks LVM only if the pool
// has no free space, because placement does not wait long and commands may be queued.
func (s *Store) CheckPool() error {
	if free, _, _ := s.Space(s.pool); free > 0 {
		return nil
	}
	s.commands.Lock()
	defer s.commands.Unlock()
	return s.findPool(s.pool, 0)
}
