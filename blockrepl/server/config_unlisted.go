package server

import (
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: [[volume]] tables that do not list this server. Does: opens those volumes anyway if the journal
// shows that it is a member. `member add` does not edit the configuration, and an outdated file must not take
// a copy out of service. Goes to: Server.Start and the check command.

// joinUnlisted adds such volumes to those of this server.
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
	for _, a := range s.opt.Servers {
		ids = append(ids, a.ID)
	}
	if s.links != nil { // some may have joined since the start
		ids = s.links.Others()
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
