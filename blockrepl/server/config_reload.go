package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

// Comes from: a configuration reload. Does: opens the volumes of new [[volume]] tables, as at startup. Goes
// to: the server's volume set; a volume is created once all its servers have it.

// tables holds the [[volume]] tables of the current configuration.
type tables struct {
	named    []datadir.Volume
	unlisted []VolumeOptions // tables that do not list this server
}

func (t *tables) set(volumes, unlisted []VolumeOptions) *tables {
	for i := range volumes {
		t.named = append(t.named, volumes[i].named())
	}
	t.unlisted = unlisted
	return t
}

// UseTables applies the [[volume]] tables of a reloaded configuration; unlisted are those that do not list
// this server. It returns the names of the volumes it added, and an error for each that it could not add.
func (s *Server) UseTables(ctx context.Context, volumes, unlisted []VolumeOptions) (added []string, problems []error) {
	volumes, unlisted = s.opt.withDefaults(volumes), s.opt.withDefaults(unlisted)
	s.tables.Store(new(tables).set(volumes, unlisted))
	var names []string
	for _, o := range slices.Concat(volumes, unlisted) {
		names = append(names, o.Name)
	}
	if err := s.lifecycle.ListOnly(ctx, names); err != nil {
		problems = append(problems, err)
	}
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

func (s *Server) addTable(o VolumeOptions) error {
	if err := o.check(s.known()); err != nil {
		return err
	}
	if err := s.hasPlace(&o); err != nil {
		return err
	}
	if other := s.volumesNow().byTag[o.tag()]; other != nil {
		return fmt.Errorf("its name clashes with that of volume %s in messages between servers: choose another name", other.Name())
	}
	logs, err := s.findLogs(slog.New(slog.DiscardHandler)) // already logged at startup
	if err != nil {
		return err
	}
	if log, _ := logs.Of(o.Name); log == nil && len(s.lifecycle.Lost()) > 0 {
		return errors.New("it may be the volume whose file is damaged; the log of the start names the file")
	}
	s.logs.Store(logs)
	v, err := newVolume(s, o)
	if !s.insert(v) {
		v.stop(false)
		return ErrStopped
	}
	s.membership.Reconsider() // the directory may have changed since the volume was made
	if v.fault.retrying() {
		s.background.Go(func() { s.retryOpen(s.running, v, false) })
	}
	return err
}

// hasPlace rejects a volume that exceeds the server's limit or uses another volume's image.
func (s *Server) hasPlace(o *VolumeOptions) error {
	if n := len(s.all()); n >= datadir.VolumesMax {
		return lifecycle.Errorf("server %s has %d volumes, and can have no more", s.opt.ID, n)
	}
	if other := (lifecycleServer{s}).ImageOf(o.Image); other != "" {
		return fmt.Errorf("image %s belongs to volume %s", o.Image, other)
	}
	return nil
}
