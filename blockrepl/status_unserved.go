package blockrepl

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/roster"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the journal, and the catalog's damaged files. Does: names the volumes that this server has on its disks
// and that take no part here. Goes to: status, and the commands that remove a volume.

// Unserved is a volume on this server's disks that it does not serve.
type Unserved struct {
	Name  string
	State wire.State // as the journal keeps it; zero where that is damaged, too
	Why   error      // the damage of its file; nil: no table names it any more
}

// Unserved gives them, by name. What no table names is told while this server serves nothing else: it may have been
// retired by that.
func (s *Server) Unserved() (list []Unserved) {
	for id, why := range s.lives.Lost() {
		u := Unserved{Name: why.Name, Why: why.Err}
		if log, err := s.journal.Log(id); err == nil {
			if hard, ok, err := datadir.LoadHard(log); ok && err == nil {
				u.State = hard.State
			}
		}
		list = append(list, u)
	}
	if len(s.all()) == 0 {
		list = append(list, s.untabled()...)
	}
	slices.SortFunc(list, func(a, b Unserved) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

// untabled are the volumes that a table made, and that none names any more. One from which this server was taken out
// is none of them.
func (s *Server) untabled() (list []Unserved) {
	logs := s.logs.Load()
	if logs == nil {
		return nil
	}
	for name, log := range logs.Whole {
		if s.byID(log.Volume()) != nil || s.lives.Has(log.Volume()) {
			continue
		}
		hard, ok, err := datadir.LoadHard(log)
		if _, member := hard.State.Member(s.opt.ID); ok && err == nil && member {
			list = append(list, Unserved{Name: name, State: hard.State})
		}
	}
	return list
}

// Untabled is for package lifecycle: what its catalog is to have of such a volume.
func (h home) Untabled() (list []datadir.Entry) {
	for _, u := range h.s.untabled() {
		st := &u.State
		o := VolumeOptions{Name: u.Name, UUID: st.UUID, Size: st.Size, OnDegraded: st.OnDegraded, Keep: st.Keep, Shared: st.Shared,
			Image: datadir.ImageFile(h.s.opt.DataDir, u.Name), table: true}
		for _, m := range st.Members {
			to := map[roster.Role]*[]record.ServerID{roster.Copy: &o.Servers, roster.Witness: &o.Witnesses, roster.Async: &o.Async}[m.Role]
			*to = append(*to, m.ID)
		}
		list = append(list, h.s.entryOf(&o))
	}
	return list
}
