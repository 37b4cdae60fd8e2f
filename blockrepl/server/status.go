package server

import (
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package admin. Does: reports on the server as a whole.

// ErrBadRequest marks an invalid request; a retry cannot succeed.
var ErrBadRequest = lifecycle.ErrBadRequest

// ErrNotFound means that a volume, record or quarantine does not exist.
var ErrNotFound = lifecycle.ErrNotFound

// ErrExists means that the volume name is in use.
var ErrExists = lifecycle.ErrExists

// Others returns the ids of all peers, unordered.
func (s *Server) Others() []record.ServerID { return s.host.Links.Others() }

// Links returns the link status of each peer, sorted by id.
func (s *Server) Links() []client.LinkStatus {
	list := []client.LinkStatus{}
	for _, id := range s.host.Links.Others() {
		l := client.LinkStatus{Server: id.String()}
		if next := s.host.Links.Advice(id); next.Text != "" {
			l.Next = next.Text
			l.Advice = next
		}
		l.Reason, _ = s.host.Links.Status(id)
		if up := s.host.Links.To(id); up != nil {
			l.Up = true
			l.UpSeconds = int64(s.opt.Clock().Sub(up.Since()).Seconds())
		}
		list = append(list, l)
	}
	slices.SortFunc(list, func(a, b client.LinkStatus) int { return strings.Compare(a.Server, b.Server) })
	return list
}

// Usage is the resource usage of all volumes of a server.
type Usage struct {
	Up        time.Duration              // since the server's start
	DataFree  int64                      // free bytes in the data directory's file system; 0 if unknown
	RingBytes int64                      // memory for recent records
	LinkFlaps map[record.ServerID]uint64 // counts the links that broke soon after they came up, by peer
}

// Usage returns the current usage. The server must have been started.
func (s *Server) Usage() Usage {
	u := Usage{Up: s.opt.Clock().Sub(s.host.Began), RingBytes: s.host.Ring.Used(), LinkFlaps: map[record.ServerID]uint64{}}
	u.DataFree, _ = s.opt.Files.Free(s.opt.DataDir)
	for _, id := range s.host.Links.Others() {
		_, u.LinkFlaps[id] = s.host.Links.Status(id)
	}
	return u
}
