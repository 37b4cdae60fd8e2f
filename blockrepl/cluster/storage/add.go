package storage

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package lifecycle, before it adds a volume here or makes a witness a copy. Does: checks that the image
// has a place and the space. Goes to: the answer to the server that asks.

// MayAdd returns an error if this server cannot add the volume e, for example because it is a proxy, has too many
// volumes, or has no place for the image. It may choose another path for e's image. again means that the image may
// exist from before the data directory was lost.
func (s *Storage) MayAdd(e *datadir.Entry, again bool) error {
	s.givingWay <- struct{}{} // wait for a running GiveWay, or the new volume could open an image that is about to be deleted
	<-s.givingWay
	if s.host.Door {
		return lifecycle.Errorf("%w: server %s is a door (proxy), and holds no volumes: choose another, or remove `door = true` from its configuration", replica.ErrRefused, s.host.ID)
	}
	path := s.ImageInSection(e.Names()...)
	keepsAnother := func(o datadir.Entry) bool { return o.UUID != e.UUID && o.Image == path }
	if e.FromSection && path != "" && !slices.ContainsFunc(s.Lifecycle.Removed(), keepsAnother) {
		e.Image = path
	}
	o, err := s.host.OptionsOf(e)
	if err == nil {
		known := s.host.Known()
		for _, o := range s.Directory.Metadata().Servers() { // accept retired servers too, because a volume may still list one as a member
			known[o.ID] = true
		}
		err = o.Check(known)
	}
	if err != nil {
		return fmt.Errorf("%w: volume %q: %w", lifecycle.ErrBadRequest, e.Name, err)
	}
	if !slices.Contains(o.All(), s.host.ID) {
		return lifecycle.Errorf("volume %q: server %s is not one of its servers", o.Name, s.host.ID)
	}
	if err := s.HasPlace(&o); err != nil {
		return err
	}
	if err := s.checkDisk(e, o.Image); err != nil {
		return err
	}
	s.vetHeadStart(e, false)
	if again || filepath.IsAbs(e.Image) || !s.Lifecycle.IsThere(o.Image) || s.host.Had(e.UUID) {
		return nil
	}
	if !s.isBlankFile(o.Image) {
		return fmt.Errorf("the image of %s cannot be made, since there is a file %s; move it away, or name another place with --image", o.Name, o.Image)
	}
	e.Image = filepath.Base(e.Aside(o.Image))
	return nil
}

// HasPlace returns an error if this server has too many volumes to add o, or if o's image belongs to another volume.
func (s *Storage) HasPlace(o *volume.Options) error {
	if err := s.host.CheckCount(); err != nil {
		return lifecycle.Errorf("%w", err)
	}
	if other := s.host.ImageOf(o.Image); other != "" {
		return fmt.Errorf("image %s belongs to volume %s", o.Image, other)
	}
	return nil
}

// StartVolume starts the volume of a catalog entry. If a staging image was prepared for it, that becomes its image.
func (s *Storage) StartVolume(e *datadir.Entry) error {
	o, err := s.host.OptionsOf(e)
	if err != nil {
		return err
	}
	notTaken := s.takeStagingImage(&o) // on failure the volume still starts, without the image, so that its creation can be undone
	v, err := s.host.Add(o)
	if v == nil {
		return err
	}
	if e.State == datadir.EntryLiving { // retry only an existing volume; a new volume that fails to start is undone
		s.host.Retry(v)
	}
	if err == nil && e.Template.Recovered {
		err = s.beginRecovered(v)
	}
	return cmp.Or(notTaken, err)
}

// GiveWay frees a name by stopping the volume that a [[volume]] section has only begun to create. It also deletes that
// volume's empty image.
func (s *Storage) GiveWay(name string) {
	s.givingWay <- struct{}{}
	defer func() { <-s.givingWay }()
	v := s.host.ByName(name)
	if v == nil || !v.ID().IsZero() {
		return
	}
	s.host.End(func() *volume.Volume { return v }, func(life volume.Life) {
		v.SendLeaving("the volume that the [[volume]] table would have created is closed, to free its name")
		if e := v.Entry(); life.Blank && e.OwnImage {
			_ = s.Lifecycle.RemoveImage(v.Path()) // on failure an empty image is left behind
		}
	})
}

// checkDisk returns an error if no disk or thin pool can take the image of a new member at path.
func (s *Storage) checkDisk(e *datadir.Entry, path string) error {
	switch {
	case slices.Contains(e.Witnesses, s.host.ID):
	case s.host.NeedsDisk(path):
		return s.checkDiskSpace(e, 0)
	case !s.host.Pool.IsZero() && s.host.LVM.Manages(path):
		return s.host.LVM.CheckPool()
	}
	return nil
}

// CheckSpace returns an error if the free space is too small for an image. Devices are checked later, when they are
// opened.
func (s *Storage) CheckSpace(e *datadir.Entry) error {
	path := e.Path(s.host.DataDir)
	if disks.IsDevice(path) || slices.Contains(e.Witnesses, s.host.ID) {
		return nil
	}
	need, err := s.needsSpace(e, path)
	if err != nil {
		return err
	}
	if s.host.NeedsDisk(path) || s.host.Disks.Linked(path) {
		return s.checkDiskSpace(e, need)
	}
	if err := s.checkNotScarce(e, s.host.Stores.Data); err != nil {
		return err
	}
	var reserved int64
	if filepath.Dir(path) == s.host.ImageDir() {
		reserved = s.host.Reservations.Forecast(e.UUID).Coming(disks.Data)
	}
	if s.host.LVM.Manages(path) && !s.host.Pool.IsZero() {
		return s.checkPoolSpace(e, need, reserved)
	}
	if err := image.CheckFileSize(path, e.Size); err != nil {
		return lifecycle.Errorf("server %s: %w", s.host.ID, err)
	}
	free, err := s.host.Files.Free(filepath.Dir(path))
	if err != nil {
		free = 0 // assume that nothing is free
	}
	return s.checkFits(e, "the file system of image "+path, min(need, image.SpaceNeedOf(path, e.Size).Left), free-reserved)
}

// checkDiskSpace chooses one of the server's disks for a new image, and returns an error if none can take it or the
// chosen disk lacks the needed bytes.
func (s *Storage) checkDiskSpace(e *datadir.Entry, need int64) error {
	d, err := s.host.Reservations.Forecast(e.UUID).Take(s.host.SpaceRequestOf(e.UUID, e.Size, e.Placement.Tags, e.Template.Source))
	if err != nil {
		return lifecycle.Errorf("server %s: %w", s.host.ID, err)
	}
	now, _ := s.host.Disks.Get(d.Name)
	if err := s.checkFits(e, "disk "+d.Name, need, now.FreeBytes-d.ComingBytes); err != nil || need == 0 {
		return err
	}
	return s.checkNotScarce(e, s.host.Stores.Serving(d.Name))
}

// checkNotScarce refuses a new volume in a store whose disk is nearly full, so that the volumes there can write for
// longer. A prefilled volume has taken its space already. st may be nil.
func (s *Storage) checkNotScarce(e *datadir.Entry, st *stores.Store) error {
	if st == nil || wire.Prefilled(e.UUID) {
		return nil
	}
	d := st.Reclaim.Disk()
	return s.checkFits(e, snapshotDiskOf(st)+", which is nearly full,", d.Scarce(), d.Free)
}

// checkPoolSpace returns an error if the thin pool for new images lacks the needed bytes beside those that are
// reserved.
func (s *Storage) checkPoolSpace(e *datadir.Entry, need, reserved int64) error {
	if err := s.host.LVM.Activate(); err != nil {
		return lifecycle.Errorf("server %s: %w", s.host.ID, err)
	}
	free, _, err := s.host.LVM.Space(s.host.Pool)
	if err != nil {
		return err
	}
	return s.checkFits(e, "thin pool "+s.host.Pool.String(), need, free-reserved)
}

// checkFits returns an error if a disk, pool or file system has fewer bytes free than needed. free may be negative,
// because reservations are subtracted.
func (s *Storage) checkFits(e *datadir.Entry, place string, need, free int64) error {
	missing := need - max(0, free)
	if missing <= 0 {
		return nil
	}
	what := "to take all of it"
	if e.Template.DataBytes > 0 {
		what = "for the volume's data"
	}
	err := fault.Because(client.CauseNoSpace, lifecycle.Errorf("server %s: %s lacks %d MiB %s", s.host.ID, place, missing>>20+1, what))
	if e.Template.Settings.Get(roster.KeyStandby) != "" { // a standby is not created by a command, so there is no flag to add
		return finding.Errorf("%w; see what takes the space: %v", err, finding.Run("disk list"))
	}
	return fault.WithFlagAdvice(err, "add --ignore-space if the disk will have space")
}

// isBlankFile reports whether a file has a size but no data. A [[volume]] section that is deleted before its volume is
// created leaves such a file.
func (s *Storage) isBlankFile(path string) bool {
	img, _, err := s.host.OpenImage(image.Options{Path: path})
	if err != nil {
		return false
	}
	defer img.Close() // the error does not matter, because nothing was written
	return img.Blank()
}

// trialImage is the name of the image that TryImage creates and removes. No volume can have it.
const trialImage = "~trial.img"

var errNoImageYet = errors.New("the image does not exist yet")

// TryImage tests that a witness could hold a copy: it opens the witness's image, or creates a trial image beside that
// path if there is none. It leaves nothing behind, so the witness need not become a copy afterwards. A master asks for
// this first, because a copy without an image does not vote, which may cost the volume its majority.
func (s *Storage) TryImage(e *datadir.Entry, overwrite bool) error {
	v := s.host.ByID(e.UUID)
	if v == nil && !overwrite {
		return s.checkUnused(e)
	}
	if v == nil {
		return nil
	}
	if !v.State().Witness { // a witness that was a copy still has its image open, unless that has failed
		return v.ImageFailure()
	}
	s.vetHeadStart(e, true)
	path := v.Path()
	for _, other := range s.host.All() {
		if other.Path() == path && !other.State().Witness {
			return fmt.Errorf("image %s belongs to volume %s", path, other.Name())
		}
	}
	if !s.Lifecycle.IsThere(path) {
		if err := image.MayCreate(path); err != nil {
			return err
		}
	}
	if s.Lifecycle.IsThere(path) {
		img, _, err := s.host.OpenImage(image.Options{Path: path, Size: e.Size, Create: true, OnCreate: func(bool) error { return errNoImageYet }})
		switch {
		case errors.Is(err, errNoImageYet):
		case err != nil:
			return err
		case !overwrite:
			return errors.Join(s.checkNoContent(img, v.Name()), img.Close())
		default:
			return img.Close()
		}
	} else if _, err := os.Readlink(path); err == nil {
		return fmt.Errorf("image %s is a link to a missing file", path)
	}
	return s.tryNewImage(filepath.Join(filepath.Dir(path), trialImage), e)
}

// checkUnused returns an error if the path that the operator has named for a volume's images holds data on this server,
// other than its former copy of that volume.
func (s *Storage) checkUnused(e *datadir.Entry) error {
	if own, known := s.Lifecycle.Entry(e.UUID); known && own.IsFormerCopy() || !filepath.IsAbs(e.Image) {
		return nil
	}
	img, _, err := s.host.OpenImage(image.Options{Path: e.Image, Size: e.Size, Create: true, OnCreate: func(bool) error { return errNoImageYet }})
	if errors.Is(err, errNoImageYet) || errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return errors.Join(s.checkNoContent(img, e.Name), img.Close())
}

// checkNoContent returns an error unless img is blank, or a new or wiped device.
func (s *Storage) checkNoContent(img *image.Image, name string) error {
	if img.Blank() || img.Device() && apply.IsWiped(img) {
		return nil
	}
	return finding.Errorf("image %s has content; move it away, or overwrite it: %v", img.Path(), finding.Run("volume member add", name, s.host.ID.String(), "--accept-loss"))
}

func (s *Storage) tryNewImage(path string, e *datadir.Entry) error {
	if err := s.Lifecycle.RemoveImage(path); err != nil { // a crash may have left an earlier trial image
		return err
	}
	img, _, err := s.host.PlaceAndOpen(image.Options{Path: path, Size: e.Size, Create: true}, s.host.SpaceRequestOf(e.UUID, e.Size, e.Placement.Tags, record.VolumeID{}))
	if err == nil {
		err = img.Close()
	}
	return errors.Join(err, s.Lifecycle.RemoveImage(path))
}
