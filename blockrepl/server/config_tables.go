package server

import (
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the configuration's [[volume]] tables and the catalog's live volumes. Does: decides which
// tables define a volume of their own, and where each image is. Goes to: Server.Start.

// joinTables merges the catalog's live volumes with those defined only by a table, in table order. A table
// that refers to a catalog volume creates nothing. If lost is set, a catalog entry is damaged, and any table
// without a volume might refer to it.
func (s *Server) joinTables(list []datadir.Entry, living []VolumeOptions, lost bool) error {
	made := s.madeByTables()
	all, joined := make([]VolumeOptions, 0, len(s.opt.Volumes)+len(living)), map[record.VolumeID]bool{}
	for _, t := range s.opt.Volumes {
		i := slices.IndexFunc(living, func(o VolumeOptions) bool { return o.Name == t.Name })
		e := datadir.TableOf(list, t.Name)
		other := usesImage(living, t.Image)
		switch {
		case i >= 0:
			o := living[i]
			if made[t.Name] {
				s.opt.Logger.Error("another volume of this name takes no part, which the [[volume]] table made: rename this one, and restart the server", "volume", o.Name, "uuid", o.UUID.String())
			} else if e.UUID == o.UUID {
				if err := s.placeImage(list, &o, t.Image); err != nil {
					return err
				}
			}
			all, joined[o.UUID] = append(all, o), true
		case made[t.Name]:
			all = append(all, t)
			continue
		case e != nil:
		case lost:
			s.opt.Logger.Error("a [[volume]] table makes none: its volume may be the one whose file is damaged", "table", t.Name)
		case other != nil:
			s.opt.Logger.Error("a [[volume]] table makes none: it names the image of another volume", "table", t.Name, "image", t.Image, "volume", other.Name)
		default:
			all = append(all, t)
		}
		s.outdated(e, t.Name)
	}
	for _, o := range living {
		if !joined[o.UUID] {
			all = append(all, o)
		}
	}
	s.opt.Volumes = all
	s.opt.Unlisted = slices.DeleteFunc(slices.Clone(s.opt.Unlisted), func(t VolumeOptions) bool {
		e := datadir.TableOf(list, t.Name)
		s.outdated(e, t.Name)
		return e != nil && !made[t.Name]
	})
	return nil
}

// madeByTables returns the names of the volumes that are in the journal but not in the catalog.
func (s *Server) madeByTables() map[string]bool {
	made := map[string]bool{}
	logs, _ := datadir.NamedLogs(s.journal) // FindLogs reports the error
	for _, n := range logs {
		made[n.Name] = made[n.Name] || !s.lifecycle.Has(n.Log.Volume())
	}
	return made
}

// placeImage adopts the image path of a table if the image was moved there or the old one is gone. The
// configuration's reader checks the table's other fields.
func (s *Server) placeImage(list []datadir.Entry, o *VolumeOptions, path string) error {
	i := slices.IndexFunc(list, func(e datadir.Entry) bool { return e.UUID == o.UUID })
	usual := path == datadir.ImageFile(s.opt.DataDir, o.Name) // the table names no image
	gone := !s.lifecycle.IsThere(o.Image) && !s.lifecycle.IsThere(list[i].Aside(o.Image))
	switch {
	case path == o.Image || usual && !gone:
		return nil
	case !s.hasImage(list, o.UUID, path) && (gone && !usual || s.lifecycle.IsThere(path) && s.isIn(o, path)):
		o.Image, list[i].Image = path, path
		return s.lifecycle.Keep(list[i])
	case !usual:
		s.opt.Logger.Warn("the volume keeps its image: it is not in that of its [[volume]] table, which has to be corrected", "volume", o.Name, "image", o.Image, "table", path)
	}
	return nil
}

// isIn reports whether the image at path matches the volume's last checkpoint.
func (s *Server) isIn(o *VolumeOptions, path string) bool {
	log, err := s.journal.Log(o.UUID)
	if err != nil {
		return false
	}
	start, expect, err := datadir.LoadSaved(log)
	if err != nil || len(expect.Samples) == 0 {
		return false
	}
	img, _, err := s.openImage(image.Options{Path: path, Size: expect.Size})
	if err != nil {
		return false
	}
	defer img.Close() // nothing was written
	return apply.NewSampler(img, s.opt.Logger).Unlike(expect.Samples, start.Hard.Checkpoint) == ""
}

func usesImage(volumes []VolumeOptions, path string) *VolumeOptions {
	for i := range volumes {
		if volumes[i].Image == path {
			return &volumes[i]
		}
	}
	return nil
}

// hasImage reports whether path belongs to a volume other than id. Removed volumes count, because a device
// keeps their data.
func (s *Server) hasImage(list []datadir.Entry, id record.VolumeID, path string) bool {
	return slices.ContainsFunc(list, func(e datadir.Entry) bool {
		return e.UUID != id && e.State != datadir.EntryGone && e.Path(s.opt.DataDir) == path
	})
}

// outdated warns about a table whose volume was removed or renamed by command.
func (s *Server) outdated(e *datadir.Entry, table string) {
	switch {
	case e == nil:
	case e.IsRemoved():
		s.opt.Logger.Warn("the volume was removed by command, so its table in the configuration makes none: take the table out", "volume", table, "uuid", e.UUID.String())
	case e.Name != table:
		s.opt.Logger.Warn("the volume was renamed by command, and its [[volume]] table still has the old name: change it there", "volume", e.Name, "table", table)
	}
}

func without(list []VolumeOptions, name string) []VolumeOptions {
	return slices.DeleteFunc(slices.Clone(list), func(v VolumeOptions) bool { return v.Name == name })
}

// joinUnlisted adds the volumes whose tables do not list this server, if the journal shows that it is a member.
// `member add` does not edit the configuration, and an outdated file must not take a copy out of service.
func (s *Server) joinUnlisted() {
	if len(s.opt.Unlisted) == 0 {
		return
	}
	logs, err := datadir.NamedLogs(s.journal)
	if err != nil && !errors.Is(err, journal.ErrIncomplete) {
		return // FindLogs reports the error
	}
	logs = slices.DeleteFunc(logs, func(n datadir.NamedLog) bool { return s.lifecycle.Has(n.Log.Volume()) })
	for _, v := range s.opt.Unlisted {
		if state := SavedState(logs, v.Name); state != nil {
			if _, ok := state.Member(s.opt.ID); ok {
				s.opt.Volumes = append(s.opt.Volumes, v)
			}
		}
	}
}

// outside returns the cluster's servers that the volume's table does not list.
func (s *Server) outside(o *VolumeOptions) (ids []record.ServerID) {
	for _, a := range s.membership.Addresses() {
		ids = append(ids, a.ID)
	}
	slices.SortFunc(ids, record.ServerID.Compare)
	return slices.DeleteFunc(slices.Compact(ids), func(id record.ServerID) bool { return id == s.opt.ID || slices.Contains(o.all(), id) })
}

// SavedState returns a volume's state from the journal, or nil if there is none.
func SavedState(logs []datadir.NamedLog, name string) *wire.State {
	for _, n := range logs {
		if n.Name != name {
			continue
		}
		if hard, ok, err := datadir.LoadHard(n.Log); ok && err == nil && !hard.State.Epoch.IsZero() {
			return &hard.State
		}
	}
	return nil
}
