package storage

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the status, a drain, and the commands that remove a volume. Does: finds the volumes that are on this
// server's disks but do not run.

// Unserved is a volume on this server's disks that it does not serve.
type Unserved struct {
	Name  string
	State wire.State // from the journal; zero if that is damaged too
	Why   error      // the catalog file's error; nil if the volume's table was removed
}

// Unserved returns these volumes, sorted by name. One whose table was removed may have been retired on
// purpose, so it is listed only if the server has no other volume.
func (s *Storage) Unserved() (list []Unserved) {
	for id, why := range s.Lifecycle.Lost() {
		u := Unserved{Name: why.Name, Why: why.Err}
		if log, err := s.host.Journal.Log(id); err == nil {
			if hard, ok, err := datadir.LoadHard(log); ok && err == nil {
				u.State = hard.State
			}
		}
		list = append(list, u)
	}
	if len(s.host.All()) == 0 {
		list = append(list, s.untabled()...)
	}
	slices.SortFunc(list, func(a, b Unserved) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

// untabled returns the volumes whose [[volume]] table was removed while this server was still a member.
func (s *Storage) untabled() (list []Unserved) {
	logs := s.host.Logs.Load()
	if logs == nil {
		return nil
	}
	for name, log := range logs.Whole {
		if s.host.ByID(log.Volume()) != nil || s.Lifecycle.Has(log.Volume()) {
			continue
		}
		hard, ok, err := datadir.LoadHard(log)
		if _, member := hard.State.Member(s.host.ID); ok && err == nil && member {
			list = append(list, Unserved{Name: name, State: hard.State})
		}
	}
	return list
}

// Untabled returns catalog entries for those volumes.
func (s *Storage) Untabled() (list []datadir.Entry) {
	for _, u := range s.untabled() {
		st := &u.State
		o := volume.Options{Name: u.Name, UUID: st.UUID, Size: st.Size, OnDegraded: st.OnDegraded, Keep: st.Keep, Shared: st.Shared,
			Image: datadir.ImageFile(s.host.DataDir, u.Name), Table: true}
		for _, m := range st.Members {
			to := map[roster.Role]*[]record.ServerID{roster.Copy: &o.Servers, roster.Witness: &o.Witnesses, roster.Async: &o.Async}[m.Role]
			*to = append(*to, m.ID)
		}
		list = append(list, s.host.EntryOf(&o))
	}
	return list
}

// UnservedNames is like Unserved, but always includes the volumes whose table was removed.
func (s *Storage) UnservedNames() (names []string) {
	for _, u := range append(s.Unserved(), s.untabled()...) {
		names = append(names, u.Name)
	}
	return names
}
