package server

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a master that is about to make this witness a copy, and Server.Start. Does: makes sure that a witness
// can have an image of its own. A copy without one does not vote, which may cost the volume its majority. Goes to:
// volume_reopen.go, once the roster has changed.

// trialImage is the name of the image that TryImage creates and removes. No volume can have it.
const trialImage = "~trial.img"

var errNoImageYet = errors.New("the image does not exist yet")

// TryImage opens a witness's image, or creates one beside it if there is none. It leaves nothing behind, so the
// change of roles need not follow.
func (h lifecycleServer) TryImage(e *datadir.Entry, overwrite bool) error {
	s, v := h.s, h.s.byID(e.UUID)
	if v == nil || !v.witness { // a former copy has its image open
		return nil
	}
	path := v.opt.Image
	for _, other := range s.all() {
		if other.opt.Image == path && !other.witness {
			return fmt.Errorf("image %s belongs to volume %s", path, other.Name())
		}
	}
	if !s.lifecycle.IsThere(path) {
		if err := image.MayCreate(path); err != nil {
			return err
		}
	}
	if s.lifecycle.IsThere(path) {
		img, _, err := s.openImage(image.Options{Path: path, Size: e.Size, Create: true, OnCreate: func(bool) error { return errNoImageYet }})
		switch {
		case errors.Is(err, errNoImageYet):
		case err != nil:
			return err
		case !overwrite && !img.Blank():
			return errors.Join(fmt.Errorf("image %s has content; move it away, or overwrite it: blockrepl member add %s %s", path, v.Name(), s.opt.ID), img.Close())
		default:
			return img.Close()
		}
	} else if _, err := os.Readlink(path); err == nil {
		return fmt.Errorf("image %s is a link to a missing file", path)
	}
	return s.tryNewImage(filepath.Join(filepath.Dir(path), trialImage), e.Size, e.Placement.Tags)
}

func (s *Server) tryNewImage(path string, size int64, tags string) error {
	if err := s.lifecycle.RemoveImage(path); err != nil { // a crash may have left it
		return err
	}
	img, _, err := s.placeAndOpen(image.Options{Path: path, Size: size, Create: true}, s.needOf(size, tags, record.VolumeID{}))
	if err == nil {
		err = img.Close()
	}
	return errors.Join(err, s.lifecycle.RemoveImage(path))
}

// separateWitnesses gives a witness another image path if it shares one in the data directory, which older
// versions allowed after a rename. Its resync would overwrite the other volume's copy, and its removal move that away.
func (s *Server) separateWitnesses(list []datadir.Entry) error {
	users := map[string]int{}
	for i := range s.opt.Volumes {
		users[s.opt.Volumes[i].Image]++
	}
	for i := range s.opt.Volumes {
		o := &s.opt.Volumes[i]
		if users[o.Image] < 2 || filepath.Dir(o.Image) != s.opt.imageDir() {
			continue
		}
		at := slices.IndexFunc(list, func(e datadir.Entry) bool { return e.UUID == o.UUID })
		if at < 0 || !s.isBareWitness(o) {
			continue
		}
		e := &list[at]
		users[o.Image]--
		e.Image, e.OwnImage = filepath.Base(e.Aside(o.Image)), true
		o.Image = e.Path(s.opt.DataDir)
		if err := s.lifecycle.Keep(*e); err != nil {
			return err
		}
	}
	return nil
}

// isBareWitness reports whether the journal shows this server as a witness that has never held the volume's data.
func (s *Server) isBareWitness(o *VolumeOptions) bool {
	log, err := s.journal.Log(o.UUID)
	if err != nil {
		return false // the volume reports it when it opens
	}
	start, _, err := datadir.LoadSaved(log)
	self, _ := start.Hard.State.Member(s.opt.ID)
	return err == nil && start.Last.Seq == 0 && self.Role == roster.Witness
}
