package server

import (
	"context"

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
	h := s.host
	return heal.New(heal.Options{
		ID: h.ID, Door: h.Door, Host: healHost{s}, Storage: s.storage, Lifecycle: s.lifecycle,
		Jobs: h.Jobs, Relay: h.Relay, Book: h.Book, Pacer: h.Pacer,
		Data: h.DataDir, Disks: []string{h.JournalHome(), h.ImageDir()}, Files: h.Files,
		PeerTimeout: h.PeerTimeout, Clock: h.Monotonic, Rand: h.Rand, Logger: h.Logger,
	}, s.opt.Fleet)
}

// healHost implements heal.Host.
type healHost struct{ s *Server }

func (h healHost) Event(e client.StateChange) { h.s.host.Events.Add(e) }
func (h healHost) Unserved() []string         { return h.s.storage.UnservedNames() }
func (h healHost) View() directory.View       { return h.s.directory.View() }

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

func (h healHost) Profile(id record.ServerID) heal.Profile {
	return heal.ProfileOf(h.s.membership.Entry(id), h.s.Wall())
}

func (h healHost) ProfileChanged() { h.s.membership.Reconsider() }

func (h healHost) Remembered(id record.ServerID, p heal.Profile) {
	h.s.membership.Remembered(id, p.Announcement())
}
