package server

import (
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: openCatalog, with a catalog that releases up to 0.2.0 may have written. Does: removes the conflicts that
// they allowed. Goes to: the catalog, before any volume is opened.

// renameDuplicates renames live volumes with duplicate names, which versions before 0.2.0 could create.
func (s *Server) renameDuplicates(list []datadir.Entry) error {
	taken := map[string]bool{}
	for i := range list {
		e := &list[i]
		if e.IsRemoved() {
			continue
		}
		if name := e.Name; taken[name] {
			e.Rename(e.Aside(name))
			s.opt.Logger.Warn("two volumes have one name, so one of them was renamed: see what it holds, then rename or remove it", "volume", e.Name, "name", name)
			if err := s.lifecycle.Keep(*e); err != nil {
				return err
			}
		}
		taken[e.Name] = true
	}
	return nil
}

// separateWitnesses gives a new image path to each volume of which this server is a witness, if another volume uses the
// same path in the data directory. Release 0.2.0 allowed that after a rename. Otherwise a resync of the witness would
// overwrite the other volume's image, and its removal would move that image away.
func (s *Server) separateWitnesses(list []datadir.Entry) error {
	users := map[string]int{}
	for i := range s.opt.Volumes {
		users[s.opt.Volumes[i].Image]++
	}
	for i := range s.opt.Volumes {
		o := &s.opt.Volumes[i]
		if users[o.Image] < 2 || filepath.Dir(o.Image) != s.host.ImageDir() {
			continue
		}
		at := slices.IndexFunc(list, func(e datadir.Entry) bool { return e.UUID == o.UUID })
		if at < 0 || !s.isBareWitness(o) {
			continue
		}
		e := &list[at]
		users[o.Image]--
		e.Image = filepath.Base(e.Aside(o.Image))
		e.OwnImage = true
		o.Image = e.Path(s.opt.DataDir)
		if err := s.lifecycle.Keep(*e); err != nil {
			return err
		}
	}
	return nil
}

// isBareWitness reports whether the journal shows this server as a witness that has never held the volume's data.
func (s *Server) isBareWitness(o *volume.Options) bool {
	log, err := s.host.Journal.Log(o.UUID)
	if err != nil {
		return false // the volume reports the error when it is opened
	}
	start, _, err := datadir.LoadSaved(log)
	self, _ := start.Hard.State.Member(s.opt.ID)
	home, _, _ := datadir.LoadHome(log)
	return err == nil && start.Last.Seq == 0 && home.Last.Seq == 0 && self.Role == roster.Witness
}
