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

// rowOf converts a server's entry to its row in release 0.2.0's file DATA/servers. The row is zero if that file would
// have none.
func rowOf(e directory.Server) datadir.Joined {
	if e.Term == 0 {
		return datadir.Joined{}
	}
	return datadir.Joined{ID: e.ID, Addr: e.Addr, Change: e.Term, Left: e.State == directory.Retired}
}

// withRow applies a row of release 0.2.0's file DATA/servers to the entry e. It also reports whether the row supersedes
// e by the rules of that release.
func withRow(e directory.Server, j datadir.Joined) (directory.Server, bool) {
	own := rowOf(e)
	if j.Change < own.Change || j.Change == own.Change && (own.Left && !j.Left || own.Left == j.Left && j.Addr <= own.Addr) {
		return e, false
	}
	if j.Left != own.Left {
		e.Change++
		e.State = directory.Active
		if j.Left {
			e.State = directory.Retired
		}
	}
	if j.Change == e.Term {
		e.Version++
	}
	e.ID = j.ID
	e.Term = j.Change
	e.Addr = j.Addr
	return e, true
}

// inheritList merges release 0.2.0's list of servers, DATA/servers, into the directory. It does not change the file.
func (s *Servers) inheritList() {
	list, err := datadir.LoadJoined(s.opt.DataDir, s.opt.Files)
	if err != nil && !s.opt.Directory.Merged() {
		s.opt.Logger.Error("the list of servers that joined by command cannot be read; waiting for a peer to send it", "err", err)
	}
	for _, j := range list {
		e, newer := withRow(s.Entry(j.ID), j)
		if newer && client.Addr(j.Addr).Check() == nil {
			s.put(e)
		}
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

// MayHideVolumes reports whether a server may have volumes that the directory does not list, because it may still run
// release 0.2.0, which has no directory.
func (s *Servers) MayHideVolumes(id record.ServerID) bool {
	e := s.Entry(id)
	return !e.Door && !e.Awaited() && (e.Older || e.Version == 0)
}
