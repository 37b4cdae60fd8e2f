package server

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/team/quota"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the data directory's catalog and the journal. Does: merges volumes created or removed by command
// with the configured ones. Goes to: Server.Start.

// openCatalog loads the catalog, which lists this server's volumes, and merges it with the configuration's [[volume]]
// sections. Damaged entries are logged and left untouched.
func (s *Server) openCatalog() error {
	list, damaged, err := s.host.Data.Catalog.Load()
	if err != nil {
		return err
	}
	s.lifecycle = lifecycle.New(lifecycle.Options{
		ID: s.opt.ID, Server: lifecycleServer{s.host, s.storage}, Relay: s.Relay, Jobs: s.host.Jobs, Data: s.opt.DataDir, Catalog: s.host.Data.Catalog, Files: s.opt.Files, Images: s.host.Disks, PeerTimeout: s.opt.PeerTimeout,
		Wall: s.opt.Wall, Logger: s.opt.Logger, Emit: s.host.Emit, Directory: s.directory,
		Admission:   quota.Ledger{Directory: s.directory, Now: s.opt.Wall},
		CheckTeam:   s.projects.CheckTeam,
		CheckHolds:  s.host.CheckAdminHolds,
		LockLeaving: s.shares.LockLeaving,
		HasShare:    func(id record.VolumeID) bool { return sharemeta.EntryIn(s.directory.Metadata(), id).Definition != nil },
	}, list)
	s.host.Catalog = s.lifecycle
	s.storage.Lifecycle = s.lifecycle
	if err := s.renameDuplicates(list); err != nil {
		return err
	}
	s.findHungImages(list)
	var living []volume.Options
	for i := range list {
		if e := &list[i]; !e.IsRemoved() {
			o, err := s.host.OptionsOf(e)
			if err != nil {
				damaged[e.UUID] = err
				continue
			}
			o.MarksLost = s.host.Data.HighWater.IsNew()
			living = append(living, o)
		}
	}
	for id, why := range damaged {
		s.markDamaged(id, why, living)
	}
	if err := s.joinSections(list, living, len(damaged) > 0); err != nil {
		return err
	}
	if err := s.separateWitnesses(list); err != nil {
		return err
	}
	for i := range list {
		if err := s.finishInterrupted(&list[i]); err != nil {
			return fmt.Errorf("volume %s: %w", list[i].Name, err)
		}
	}
	return nil
}

// findHungImages asks the file systems of all images that the operator has named at the same time, so that the start
// waits only once for those that hang. The host remembers which ones have not answered.
func (s *Server) findHungImages(list []datadir.Entry) {
	var paths []string
	for i := range list {
		if list[i].State != datadir.EntryGone {
			paths = append(paths, list[i].Path(s.opt.DataDir))
		}
	}
	for _, section := range s.sections.Load().all() {
		paths = append(paths, section.Image)
	}
	slices.Sort(paths)
	var asking sync.WaitGroup
	for _, path := range slices.Compact(paths) {
		if path != "" && filepath.Dir(path) != s.host.ImageDir() {
			asking.Go(func() {
				if err := s.host.CheckAnswers(path); err != nil {
					s.opt.Logger.Warn("the server starts without an image, because its file system hangs", "err", err)
				}
			})
		}
	}
	asking.Wait()
}

// answers reports whether the start may look at the image at path, because its file system does not hang.
func (s *Server) answers(path string) bool { return s.host.CheckAnswers(path) == nil }

// finishInterrupted finishes the removal of volume e, or the undoing of its removal, if a crash interrupted that. It
// runs once the live volumes are known, so that it never moves one of their images aside. Like an image on an
// unmounted disk, an image on a hung file system is left to the next start.
func (s *Server) finishInterrupted(e *datadir.Entry) error {
	path := e.Path(s.opt.DataDir)
	aside := e.Aside(path)
	if !e.IsRemoved() {
		if s.answers(path) && s.lifecycle.IsThere(aside) && !s.lifecycle.IsThere(path) {
			return s.lifecycle.MoveImage(aside, path)
		}
		return nil
	}
	if e.State == datadir.EntryGone && !e.Shadows && len(e.Unacked) == 0 {
		return s.lifecycle.Bury(e)
	}
	if e.State == datadir.EntryRemoved && !lifecycle.KeepsNothing(e) && usesImage(s.opt.Volumes, path) == nil && s.answers(path) && !s.lifecycle.IsThere(aside) {
		return s.lifecycle.MoveImage(path, aside)
	}
	return nil
}

// markDamaged notes that the catalog entry of volume id is damaged, and keeps the volume from being opened. It reserves
// the volume's name if the name is known and no other volume uses it.
func (s *Server) markDamaged(id record.VolumeID, why error, living []volume.Options) {
	listed, _ := s.directory.Metadata().Volume(id)
	// Prefer the directory's name, because the journal has only the name with which the volume was created.
	name := cmp.Or(listed.Name, s.host.SavedState(id).Name)
	taken := slices.ContainsFunc(living, func(o volume.Options) bool { return o.Name == name })
	for _, other := range s.lifecycle.Lost() {
		taken = taken || other.Name == name
	}
	if name == "" || taken {
		name = id.String()
	}
	s.lifecycle.Lose(id, name, why)
	s.opt.Volumes = slices.DeleteFunc(slices.Clone(s.opt.Volumes), func(o volume.Options) bool { return o.Name == name })
	s.opt.Logger.Error("a volume takes no part: copy its file from another of its servers, and restart this one", "volume", name, "err", why)
}
