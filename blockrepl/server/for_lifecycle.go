package server

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package lifecycle, which creates, renames and removes volumes. Does: adds a volume to the
// running server or removes it. Goes to: the server's volume set and its open
// links.

// Lifecycle returns the manager that creates, renames and removes volumes.
func (s *Server) Lifecycle() *lifecycle.Volumes { return s.lifecycle }

// lifecycleServer adapts a Server to package lifecycle.
type lifecycleServer struct{ s *Server }

func (h lifecycleServer) DropRecords(id record.VolumeID) error { return h.s.host.DropRecords(id) }

func (h lifecycleServer) Volume(name string) lifecycle.Volume {
	if v := h.s.Volume(name); v != nil {
		return v
	}
	return nil
}

func (h lifecycleServer) ByID(id record.VolumeID) lifecycle.Volume {
	if v := h.s.host.ByID(id); v != nil {
		return v
	}
	return nil
}

func (h lifecycleServer) MayAdd(e *datadir.Entry, again bool) error {
	s := h.s
	s.givingWay <- struct{}{} // or the new volume could open an image that is about to be deleted
	<-s.givingWay
	if s.opt.Door {
		return lifecycle.Errorf("%w: server %s is a door, and holds no volumes: choose another, or remove `door = true` from its configuration", replica.ErrRefused, s.opt.ID)
	}
	for _, t := range s.tables.Load().unlisted {
		of := s.lifecycle.TableOf(t.Name)
		if e.Table && t.Name == e.Name && t.Image != datadir.ImageFile(s.opt.DataDir, t.Name) && (of == nil || of.UUID == e.UUID) {
			e.Image = t.Image
		}
	}
	o, err := s.host.OptionsOf(e)
	if err == nil {
		known := s.host.Known()
		for _, o := range s.directory.Table().Servers() { // a roster may still name a retired server
			known[o.ID] = true
		}
		err = o.Check(known)
	}
	if err != nil {
		return fmt.Errorf("%w: volume %q: %w", ErrBadRequest, e.Name, err)
	}
	if !slices.Contains(o.All(), s.opt.ID) {
		return lifecycle.Errorf("volume %q: server %s is not one of its servers", o.Name, s.opt.ID)
	}
	if err := s.hasPlace(&o); err != nil {
		return err
	}
	if err := s.storage.CheckDisk(e, o.Image); err != nil {
		return err
	}
	for _, u := range s.untabled() {
		if u.Name == e.Name && u.State.UUID != e.UUID {
			return s.lifecycle.ErrUntabled(e.Name)
		}
	}
	if again || filepath.IsAbs(e.Image) || !s.lifecycle.IsThere(o.Image) || h.Had(e.UUID) {
		return nil
	}
	if !s.storage.HoldsNothing(o.Image) {
		return fmt.Errorf("the image of %s cannot be made, since there is a file %s; move it away, or name another place with --image", o.Name, o.Image)
	}
	e.Image = filepath.Base(e.Aside(o.Image))
	return nil
}

func (h lifecycleServer) Start(e *datadir.Entry) error {
	o, err := h.s.host.OptionsOf(e)
	if err != nil {
		return err
	}
	notTaken := h.s.storage.TakeDraft(&o) // the volume then starts without it, so that it can be undone
	v, err := h.s.host.Add(o)
	if v == nil {
		return err
	}
	return cmp.Or(notTaken, err)
}

// GiveWay stops a volume that has not been created yet, and so has only a name.
func (h lifecycleServer) GiveWay(name string) {
	h.s.givingWay <- struct{}{}
	defer func() { <-h.s.givingWay }()
	v := h.s.Volume(name)
	if v == nil || !v.ID().IsZero() {
		return
	}
	h.s.host.End(func() *volume.Volume { return v }, func(life volume.Life) {
		if e := v.Entry(); life.Blank && e.OwnImage {
			_ = h.s.lifecycle.RemoveImage(v.Path()) // on failure an empty image is left behind
		}
	})
}

func (h lifecycleServer) End(id record.VolumeID, then func(volume.Life)) bool {
	return h.s.host.End(func() *volume.Volume { return h.s.host.ByID(id) }, then)
}

// rejoin adds a volume that a peer has announced. One without commits needs further proof, since its creation may
// be being undone, unless a table defines it: such a greeting comes from a witness.
func (s *Server) rejoin(tag uint64, g *wire.Greeting) (comes bool, why string) {
	if g.UUID.IsZero() {
		return false, ""
	}
	self, _ := g.State.Member(s.opt.ID)
	m := lifecycle.Membership{Name: g.State.Name, ID: g.UUID, Members: g.State.MemberIDs(), Role: self.Role, Roster: g.State.Roster, Table: wire.Tag(g.Name) == tag, Joined: true}
	if was := s.host.LastRoster(g.UUID); was != nil {
		_, member := was.Member(s.opt.ID)
		older := was.Compare(&g.State.Roster) < 0
		m.Joined, m.Missed = older && !member, older && member
	} else if !m.Table {
		m.Newcomer = self.Incarnation == s.host.Data.Identity.Incarnation || self.Incarnation.IsZero() && !self.Votes
	}
	m.Unproven = g.Committed == 0 && !m.Table
	return s.lifecycle.Rejoin(m)
}

func (h lifecycleServer) Incarnation(id record.ServerID) record.Incarnation {
	if id == h.s.opt.ID {
		return h.s.host.Data.Identity.Incarnation
	}
	known, _ := h.s.directory.Table().Server(id)
	return cmp.Or(h.s.host.Links.Incarnation(id), known.Incarnation)
}

func (h lifecycleServer) Call(e *datadir.Entry)                     { h.s.host.Call(e) }
func (h lifecycleServer) Had(id record.VolumeID) bool               { return h.s.host.Had(id) }
func (h lifecycleServer) ImageOf(path string) string                { return h.s.host.ImageOf(path) }
func (h lifecycleServer) FreeSpace(e *datadir.Entry) (int64, error) { return h.s.storage.FreeSpace(e) }

func (h lifecycleServer) TryImage(e *datadir.Entry, overwrite bool) error {
	return h.s.storage.TryImage(e, overwrite)
}
