package server

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package heal. Does: shows it the links and the volumes.

// Healer returns the server's part in healing. The server must have been started.
func (s *Server) Healer() *heal.Healer { return s.healer }

func (s *Server) newHealer() *heal.Healer {
	o := &s.opt
	return heal.New(heal.Options{
		Jobs: s.host.Jobs,
		ID:   o.ID, Door: o.Door, Host: healHost{s}, Relay: s.Relay, Storage: s.storage, Lifecycle: s.lifecycle, Book: s.host.Book, Pacer: s.host.Pacer, Data: o.DataDir, Files: o.Files, PeerTimeout: o.PeerTimeout, Rand: o.Rand, Logger: o.Logger,
		Disks: []string{s.host.JournalHome(), s.host.ImageDir()},
		Clock: func() time.Duration { return time.Duration(o.Clock()) },
	}, o.Fleet)
}

// healHost implements heal.Host.
type healHost struct{ s *Server }

func (h healHost) Event(e client.StateChange) { h.s.host.Events.Add(e) }

func (h healHost) Unserved() (names []string) {
	for _, u := range append(h.s.Unserved(), h.s.untabled()...) {
		names = append(names, u.Name)
	}
	return names
}

func (h healHost) View() directory.View { return h.s.directory.View() }

func (h healHost) Promote(ctx context.Context, to record.ServerID, name string, id record.VolumeID) (client.PromoteReport, error) {
	return PromoteRoute.On(name, id).Command(ctx, h.s.Relay, to, client.PromoteRequest{})
}

func (h healHost) Volumes() (list []heal.Volume) {
	for _, v := range h.s.host.All() {
		list = append(list, v)
	}
	return list
}

func (h healHost) Load(id record.VolumeID) (placement.Load, string) { return h.s.storage.Load(id) }
