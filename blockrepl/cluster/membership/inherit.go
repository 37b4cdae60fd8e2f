package membership

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the files of release 0.2.0, which had no directory. It kept the joins, moves and retirements in
// DATA/servers, where a row's Change is an entry's Term, and its peers' profiles in DATA/fleet. Does: converts them.
// Goes to: the servers' entries.

// inheritList merges release 0.2.0's list of servers, DATA/servers, into the directory. It does not change the file.
func (s *Servers) inheritList() {
	list, err := datadir.LoadJoined(s.opt.DataDir, s.opt.Files)
	if err != nil && !s.opt.Directory.Merged() {
		s.opt.Logger.Error("the list of servers that joined by command cannot be read; waiting for a peer to send it", "err", err)
	}
	for _, j := range list {
		e := s.Entry(j.ID)
		if j.Change <= e.Term || client.Addr(j.Addr).Check() != nil {
			continue
		}
		if j.Left && e.State != directory.Retired {
			e.Change++
			e.State = directory.Retired
		}
		e.ID, e.Term, e.Addr = j.ID, j.Change, j.Addr
		s.put(e)
	}
}

// Remembered enters in the directory a peer's profile that release 0.2.0 stored in DATA/fleet, unless the peer has
// announced its own.
func (s *Servers) Remembered(id record.ServerID, p directory.Profile) {
	if e := s.Entry(id); !e.ID.IsZero() && e.Version == 0 {
		p.Term = e.Term
		p.Addr = e.Addr
		s.put(directory.Server{ID: id, Profile: p})
	}
}

// MayHideVolumes reports whether a server may have volumes that the directory does not list, because it has never
// announced itself, or was last seen with release 0.2.0, which had no directory.
func (s *Servers) MayHideVolumes(id record.ServerID) bool {
	e := s.Entry(id)
	return !e.Door && !e.Awaited() && (e.Older || e.Version == 0)
}
