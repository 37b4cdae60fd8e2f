package blockrepl

import (
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: tables of the configuration whose servers lack this one. Does: takes in the volumes of which
// it is a member all the same, by what the journal keeps. `member add` changes a volume's servers, and a
// file that nobody has corrected since must not take a copy out of service.
// Goes to: the start, check.

// joinUnlisted adds such volumes to those of this server.
func (s *Server) joinUnlisted() {
	if len(s.opt.Unlisted) == 0 {
		return
	}
	logs, err := datadir.NamedLogs(s.journal)
	if err != nil && !errors.Is(err, journal.ErrIncomplete) {
		return // FindLogs fails for it
	}
	logs = slices.DeleteFunc(logs, func(n datadir.NamedLog) bool { return s.lives.Has(n.Log.Volume()) })
	for _, v := range s.opt.Unlisted {
		if state := SavedState(logs, v.Name); state != nil {
			if _, ok := state.Member(s.opt.ID); ok {
				s.opt.Volumes = append(s.opt.Volumes, v)
			}
		}
	}
}

// outside are the servers of the cluster that a volume's table does not name.
func (s *Server) outside(o *VolumeOptions) (ids []record.ServerID) {
	for _, a := range s.opt.Servers {
		ids = append(ids, a.ID)
	}
	if s.links != nil { // some may have joined since the start
		ids = s.links.Others()
	}
	slices.SortFunc(ids, record.ServerID.Compare)
	return slices.DeleteFunc(slices.Compact(ids), func(id record.ServerID) bool { return id == s.opt.ID || slices.Contains(o.all(), id) })
}

// SavedState is a volume's state as the journal keeps it, nil where it does not know the volume.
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
