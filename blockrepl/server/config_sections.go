package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the configuration's [[volume]] sections, at startup and at a reload. Does: starts the volumes that the
// sections have yet to create, and finds those that they have created. Goes to: the server's volume set; a volume is
// created once all its servers have started it.
//
// Once the volume exists, its section only says where this server's image is. Log messages call a section a table.

// joinSections sets s.opt.Volumes to the volumes to open: those of the catalog (living), those that the journal has by
// name, and those that [[volume]] sections may create. lost means that a catalog entry is damaged. A section without a
// volume then creates nothing, because it might refer to that entry.
func (s *Server) joinSections(list []datadir.Entry, living []volume.Options, lost bool) error {
	made := s.madeBySections()
	var all, fresh []volume.Options
	for _, t := range s.opt.Volumes {
		i := slices.IndexFunc(living, func(o volume.Options) bool { return o.Name == t.Name })
		_, exists := made[t.Name]
		delete(made, t.Name)
		other := usesImage(living, t.Image)
		switch spent := s.lifecycle.CheckSection(t.Name); {
		case i >= 0:
			if exists {
				s.opt.Logger.Error("a [[volume]] table made another volume of this name, which is not served: rename the volume with this uuid, and restart the server", "volume", t.Name, "uuid", living[i].UUID.String())
			} else if err := s.useSection(list, &living[i], &t); err != nil {
				return err
			}
			all = append(all, living[i])
		case exists:
			all = append(all, t)
		case spent != nil:
			s.opt.Logger.Warn("a [[volume]] table creates nothing", "table", t.Name, "reason", spent)
		case lost:
			s.opt.Logger.Error("a [[volume]] table creates nothing: its volume may be the one whose file is damaged", "table", t.Name)
		case other != nil:
			s.opt.Logger.Error("a [[volume]] table creates nothing: it names the image of another volume", "table", t.Name, "image", t.Image, "volume", other.Name)
		default:
			all, fresh = append(all, t), append(fresh, t)
		}
	}
	for _, o := range slices.Concat(living, s.withoutSections(made)) {
		if !slices.ContainsFunc(all, func(other volume.Options) bool { return other.Name == o.Name }) {
			all = append(all, o)
		}
	}
	s.opt.Volumes = s.withinLimit(all, fresh)
	return nil
}

// withinLimit returns all, cut down to the server's limit of volumes. It leaves out the last ones of fresh, which are
// the volumes that [[volume]] sections have yet to create. It never leaves out a volume that exists.
func (s *Server) withinLimit(all, fresh []volume.Options) []volume.Options {
	excess := min(len(fresh), max(0, len(all)-datadir.VolumesMax))
	for _, t := range fresh[len(fresh)-excess:] {
		s.opt.Logger.Error("a [[volume]] table creates nothing: the server can have no more volumes", "table", t.Name, "limit", datadir.VolumesMax)
		all = slices.DeleteFunc(all, func(o volume.Options) bool { return o.Name == t.Name })
	}
	return all
}

// madeBySections returns the saved states of the volumes that are in the journal but not in the catalog, by name.
// [[volume]] sections have created these volumes. The state of a damaged volume is nil.
func (s *Server) madeBySections() map[string]*wire.State {
	logs, _ := datadir.NamedLogs(s.host.Journal) // the error is ignored here, because FindLogs reports it
	logs = slices.DeleteFunc(logs, func(n datadir.NamedLog) bool { return s.lifecycle.Has(n.Log.Volume()) })
	made := map[string]*wire.State{}
	for _, n := range logs {
		made[n.Name] = SavedState(logs, n.Name)
	}
	return made
}

// withoutSections returns the options of the volumes in made of which this server is a member, although no [[volume]]
// section lists it as one. They are opened anyway, because an outdated configuration file must not take a copy out of
// service.
func (s *Server) withoutSections(made map[string]*wire.State) (list []volume.Options) {
	for _, name := range slices.Sorted(maps.Keys(made)) {
		st := made[name]
		if st == nil || !slices.Contains(st.MemberIDs(), s.opt.ID) {
			continue
		}
		o := volume.Options{Name: name, Size: st.Size, OnDegraded: st.OnDegraded, Keep: st.Keep, Shared: st.Shared, Image: s.imageInSection(name)}
		o.TakeMembers(&st.Roster)
		list = append(list, o.WithDefaults(s.opt.DataDir))
	}
	return list
}

// imageInSection returns the image path that a [[volume]] section with one of these names sets, or "" if none sets a
// path other than the default.
func (s *Server) imageInSection(names ...string) string {
	for _, t := range s.sections.Load().all() {
		if slices.Contains(names, t.Name) && t.Image != datadir.ImageFile(s.opt.DataDir, t.Name) {
			return t.Image
		}
	}
	return ""
}

// useSection applies a [[volume]] section to o, the catalog's volume of the same name. It does nothing if the section
// may be meant for an earlier volume that had this name.
func (s *Server) useSection(list []datadir.Entry, o, section *volume.Options) error {
	if _, earlier := s.directory.Metadata().Former(o.Name); earlier && !o.FromSection {
		return nil
	}
	if o.FromSection {
		o.History = section.History // The server's first run may have ended before the volume's history began.
	}
	return s.placeImage(list, o, section.Image)
}

// placeImage makes volume o use path, the image that its [[volume]] section names, if the image was moved there or the
// old image is gone. A volume that only its section has described so far accepts any path, for example one on a new
// disk.
func (s *Server) placeImage(list []datadir.Entry, o *volume.Options, path string) error {
	i := slices.IndexFunc(list, func(e datadir.Entry) bool { return e.UUID == o.UUID })
	usual := path == datadir.ImageFile(s.opt.DataDir, o.Name) // path is the default, so the section names no image
	gone := s.answers(o.Image) && !s.lifecycle.IsThere(o.Image) && !s.lifecycle.IsThere(list[i].Aside(o.Image))
	switch {
	case path == o.Image || usual && !gone:
		return nil
	case !s.hasImage(list, o.UUID, path) && (!usual && (gone || o.FromSection && list[i].Change == 0) || s.answers(path) && s.lifecycle.IsThere(path) && s.imageMatches(o, path)):
		o.Image = path
		list[i].Image = path
		return s.lifecycle.Keep(list[i])
	case !usual:
		s.opt.Logger.Warn("the volume keeps its image, although its [[volume]] table names another path; correct the table", "volume", o.Name, "image", o.Image, "table", path)
	}
	return nil
}

// imageMatches reports whether the image at path holds the volume o. It compares the image with the samples that were saved at
// the volume's last checkpoint.
func (s *Server) imageMatches(o *volume.Options, path string) bool {
	st, err := s.host.Stores.Of(o.UUID)
	if err != nil {
		return false
	}
	log, err := st.Journal.Log(o.UUID)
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
	defer img.Close() // the image was only read, so an error does not matter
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

// hasImage reports whether path is the image of a volume other than id. Removed volumes count too, because a device
// still holds their data.
func (s *Server) hasImage(list []datadir.Entry, id record.VolumeID, path string) bool {
	return slices.ContainsFunc(list, func(e datadir.Entry) bool {
		return e.UUID != id && e.State != datadir.EntryGone && e.Path(s.opt.DataDir) == path
	})
}

// outside returns the cluster's other servers that the volume's [[volume]] section does not list.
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

// sections holds the [[volume]] sections of the current configuration.
type sections struct {
	own      []volume.Options
	unlisted []volume.Options // the sections that do not list this server
}

func (t *sections) all() []volume.Options { return slices.Concat(t.own, t.unlisted) }

// UseSections applies the [[volume]] sections of a reloaded configuration; unlisted are the sections that do not list
// this server. It returns the names of the volumes it added, and an error for each that it could not add.
func (s *Server) UseSections(ctx context.Context, volumes, unlisted []volume.Options) (added []string, problems []error) {
	volumes = s.opt.withDefaults(volumes)
	unlisted = s.opt.withDefaults(unlisted)
	now := &sections{volumes, unlisted}
	for _, was := range s.sections.Swap(now).own {
		if slices.ContainsFunc(now.all(), func(o volume.Options) bool { return o.Name == was.Name }) {
			continue
		}
		err := s.lifecycle.Locked(ctx, was.Name, func() error {
			s.storage.GiveWay(was.Name) // The section is gone, so stop its volume, but only if that has not been created yet.
			return nil
		})
		if err != nil {
			problems = append(problems, err)
		}
	}
	s.createPlaced()
	for _, o := range volumes {
		if v := s.Volume(o.Name); v != nil && v.Name() == o.Name {
			continue
		}
		if err := s.lifecycle.AddSection(ctx, o.Name, func() error { return s.addSection(o) }); err != nil {
			problems = append(problems, fmt.Errorf("volume %q: %w", o.Name, err))
			continue
		}
		added = append(added, o.Name)
	}
	return added, problems
}

// createPlaced starts a job for each [[volume]] section that names no servers. The job creates the volume on servers
// that the cluster chooses, and retries until it succeeds or the configuration is reloaded.
func (s *Server) createPlaced() {
	current := s.sections.Load()
	for _, o := range current.unlisted {
		if len(o.Servers) > 0 {
			continue
		}
		var job *jobs.Job
		retry := backoff.Between(s.opt.PeerTimeout/4, 16*s.opt.PeerTimeout)
		job = s.host.Jobs.Add(jobs.Kind{Name: "create"}, func(ctx context.Context) (err error) {
			if s.sections.Load() == current {
				err = s.CreateOnce(ctx, o)
			}
			if err == nil {
				job.End()
				return nil
			}
			failures := job.State().Failures + 1
			// The pause is partly random, because servers that try to create the volume at the same time refuse each
			// other.
			job.Pause(retry.After(failures) + time.Duration(s.opt.Rand()%uint64(retry.Min)))
			if failures == 3 {
				s.opt.Logger.Warn("a volume of the configuration cannot be created yet; retrying", "volume", o.Name, "err", err)
			}
			return err
		})
		job.About(o.Name, "")
		job.Wake()
	}
}

func (s *Server) addSection(o volume.Options) error {
	if err := o.CheckNew(s.host.Known()); err != nil {
		return err
	}
	if err := s.storage.HasPlace(&o); err != nil {
		return err
	}
	if other := s.host.ByTag(o.Tag()); other != nil {
		return fmt.Errorf("the volume's name clashes with that of volume %s in messages between servers: choose another name", other.Name())
	}
	logs, err := s.host.FindLogs(slog.New(slog.DiscardHandler)) // discard the warnings, which were logged at startup
	if err != nil {
		return err
	}
	if log, _ := logs.Of(o.Name); log == nil && len(s.lifecycle.Lost()) > 0 {
		return errors.New("this volume may be the volume whose file is damaged; the log of the start names the file")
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
