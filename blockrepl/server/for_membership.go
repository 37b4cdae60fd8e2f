package server

import (
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/storage"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The healer reads the servers' profiles from the directory.

func (h healHost) Profile(id record.ServerID) heal.Profile {
	return heal.ProfileOf(h.s.membership.Entry(id), h.s.Wall())
}

func (h healHost) ProfileChanged() { h.s.membership.Reconsider() }

func (h healHost) Remembered(id record.ServerID, p heal.Profile) {
	h.s.membership.Remembered(id, p.Announcement())
}

// Unserved returns the volumes on this server's disks that it does not serve.
func (s *Server) Unserved() []storage.Unserved { return s.storage.Unserved() }

func (s *Server) untabled() (list []storage.Unserved) {
	for _, e := range s.storage.Untabled() {
		list = append(list, storage.Unserved{Name: e.Name})
	}
	return list
}
