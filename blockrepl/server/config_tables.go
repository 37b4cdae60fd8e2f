package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the configuration's [[volume]] tables, at startup and at a reload, and the catalog's live volumes.
// Does: decides which tables define a volume of their own, and where each image is. Goes to: the server's volume
// set; a volume is created once all its servers have it.

// joinTables merges the catalog's live volumes with those defined only by a table, in table order. A table
// that refers to a catalog volume creates nothing. If lost is set, a catalog entry is damaged, and any table
// without a volume might refer to it.
func (s *Server) joinTables(list []datadir.Entry, living []volume.Options, lost bool) error {
	made := s.madeByTables()
	all, joined := make([]volume.Options, 0, len(s.opt.Volumes)+len(living)), map[record.VolumeID]bool{}
	for _, t := range s.opt.Volumes {
		i := slices.IndexFunc(living, func(o volume.Options) bool { return o.Name == t.Name })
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
	s.opt.Unlisted = slices.DeleteFunc(slices.Clone(s.opt.Unlisted), func(t volume.Options) bool {
		e := datadir.TableOf(list, t.Name)
		s.outdated(e, t.Name)
		return e != nil && !made[t.Name]
	})
	return nil
}

// madeByTables returns the names of the volumes that are in the journal but not in the catalog.
func (s *Server) madeByTables() map[string]bool {
	made := map[string]bool{}
	logs, _ := datadir.NamedLogs(s.host.Journal) // FindLogs reports the error
	for _, n := range logs {
		made[n.Name] = made[n.Name] || !s.lifecycle.Has(n.Log.Volume())
	}
	return made
}

// placeImage adopts the image path of a table if the image was moved there or the old one is gone. The
// configuration's reader checks the table's other fields.
func (s *Server) placeImage(list []datadir.Entry, o *volume.Options, path string) error {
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
func (s *Server) isIn(o *volume.Options, path string) bool {
	log, err := s.host.Journal.Log(o.UUID)
	if err != nil {
		return false
	}
	start, expect, err := datadir.LoadSaved(log)
	if err != nil || len(expect.Samples) == 0 {
		return false
	}
	img, _, err := s.host.OpenImage(image.Options{Path: path, Size: expect.Size})
	if err != nil {
		return false
	}
	defer img.Close() // nothing was written
	return apply.NewSampler(img, s.opt.Logger).Unlike(expect.Samples, start.Hard.Checkpoint) == ""
}

func usesImage(volumes []volume.Options, path string) *volume.Options {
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

func without(list []volume.Options, name string) []volume.Options {
	return slices.DeleteFunc(slices.Clone(list), func(v volume.Options) bool { return v.Name == name })
}

// joinUnlisted adds the volumes whose tables do not list this server, if the journal shows that it is a member.
// `member add` does not edit the configuration, and an outdated file must not take a copy out of service.
func (s *Server) joinUnlisted() {
	if len(s.opt.Unlisted) == 0 {
		return
	}
	logs, err := datadir.NamedLogs(s.host.Journal)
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
func (s *Server) outside(o *volume.Options) (ids []record.ServerID) {
	for _, a := range s.membership.Addresses() {
		ids = append(ids, a.ID)
	}
	slices.SortFunc(ids, record.ServerID.Compare)
	return slices.DeleteFunc(slices.Compact(ids), func(id record.ServerID) bool { return id == s.opt.ID || slices.Contains(o.All(), id) })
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

// tables holds the [[volume]] tables of the current configuration.
type tables struct {
	named    []datadir.Volume
	unlisted []volume.Options // tables that do not list this server
}

func (t *tables) set(volumes, unlisted []volume.Options) *tables {
	for i := range volumes {
		t.named = append(t.named, volumes[i].Named())
	}
	t.unlisted = unlisted
	return t
}

// UseTables applies the [[volume]] tables of a reloaded configuration; unlisted are those that do not list
// this server. It returns the names of the volumes it added, and an error for each that it could not add.
func (s *Server) UseTables(ctx context.Context, volumes, unlisted []volume.Options) (added []string, problems []error) {
	volumes, unlisted = s.opt.withDefaults(volumes), s.opt.withDefaults(unlisted)
	s.tables.Store(new(tables).set(volumes, unlisted))
	var names []string
	for _, o := range slices.Concat(volumes, unlisted) {
		names = append(names, o.Name)
	}
	if err := s.lifecycle.ListOnly(ctx, names); err != nil {
		problems = append(problems, err)
	}
	s.createPlaced()
	for _, o := range volumes {
		if v := s.Volume(o.Name); v != nil && v.Name() == o.Name {
			continue
		}
		if err := s.lifecycle.AddTable(ctx, o.Name, func() error { return s.addTable(o) }); err != nil {
			problems = append(problems, fmt.Errorf("volume %q: %w", o.Name, err))
			continue
		}
		added = append(added, o.Name)
	}
	return added, problems
}

// createPlaced creates the volumes of the tables that name no servers, in the background. It retries until that
// succeeds or the configuration is reloaded.
func (s *Server) createPlaced() {
	current := s.tables.Load()
	for _, o := range current.unlisted {
		if len(o.Servers) > 0 {
			continue
		}
		var job *jobs.Job
		retry := backoff.Between(s.opt.PeerTimeout/4, 16*s.opt.PeerTimeout)
		job = s.host.Jobs.Add(jobs.Kind{Name: "create"}, func(ctx context.Context) (err error) {
			if s.tables.Load() == current {
				err = s.CreateOnce(ctx, o)
			}
			if err == nil {
				job.End()
				return nil
			}
			failures := job.State().Failures + 1
			job.Pause(retry.After(failures) + time.Duration(s.opt.Rand()%uint64(retry.Min))) // servers that try together refuse each other
			if failures == 3 {
				s.opt.Logger.Warn("a volume of the configuration cannot be created yet; retrying", "volume", o.Name, "err", err)
			}
			return err
		})
		job.About(o.Name, "")
		job.Wake()
	}
}

func (s *Server) addTable(o volume.Options) error {
	if err := o.Check(s.host.Known()); err != nil {
		return err
	}
	if err := s.storage.HasPlace(&o); err != nil {
		return err
	}
	if other := s.host.ByTag(o.Tag()); other != nil {
		return fmt.Errorf("its name clashes with that of volume %s in messages between servers: choose another name", other.Name())
	}
	logs, err := s.host.FindLogs(slog.New(slog.DiscardHandler)) // already logged at startup
	if err != nil {
		return err
	}
	if log, _ := logs.Of(o.Name); log == nil && len(s.lifecycle.Lost()) > 0 {
		return errors.New("it may be the volume whose file is damaged; the log of the start names the file")
	}
	s.host.Logs.Store(logs)
	v, err := s.host.Add(o)
	if v == nil {
		return err
	}
	s.membership.Reconsider() // the directory may have changed since the volume was made
	s.host.Retry(v)
	return err
}
