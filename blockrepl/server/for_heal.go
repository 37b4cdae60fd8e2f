package server

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package heal. Does: shows it the links and the volumes.

// Healer returns the server's part in healing. The server must have been started.
func (s *Server) Healer() *heal.Healer { return s.healer }

func (s *Server) newHealer() *heal.Healer {
	o := &s.opt
	return heal.New(heal.Options{
		ID: o.ID, Door: o.Door, Host: healHost{s}, Storage: s.storage, Lifecycle: s.lifecycle, Book: s.host.Book, Data: o.DataDir, Files: o.Files, PeerTimeout: o.PeerTimeout, Rand: o.Rand, Logger: o.Logger,
		Redundant: s.lifecycle.Redundant,
		Disks:     []string{s.host.JournalHome(), s.host.ImageDir()},
		Clock:     func() time.Duration { return time.Duration(o.Clock()) },
	}, o.Fleet)
}

// healHost implements heal.Host.
type healHost struct{ s *Server }

func (h healHost) Event(e client.StateChange)                     { h.s.host.Events.Add(e) }
func (h healHost) Entry(id record.VolumeID) (datadir.Entry, bool) { return h.s.lifecycle.Entry(id) }

func (h healHost) Unserved() (names []string) {
	for _, u := range append(h.s.Unserved(), h.s.untabled()...) {
		names = append(names, u.Name)
	}
	return names
}

func (h healHost) Links() map[record.ServerID]heal.LinkState {
	others := h.s.host.Links.Others()
	links := make(map[record.ServerID]heal.LinkState, len(others))
	for _, id := range others {
		switch l := h.s.host.Links.To(id); {
		case l == nil:
			links[id] = heal.LinkState{}
		case l.Version() < wire.HealingSince:
			links[id] = heal.LinkState{Session: l.Session(), Mute: heal.MuteOld}
		case !l.Private():
			links[id] = heal.LinkState{Session: l.Session(), Mute: heal.MutePlain}
		default:
			links[id] = heal.LinkState{Session: l.Session()}
		}
	}
	return links
}

func (h healHost) Ask(ctx context.Context, to record.ServerID, q heal.Request) (heal.Reply, error) {
	return relay.Post[heal.Reply](ctx, h.s.Relay, to, heal.Path, q)
}

func (h healHost) Promote(ctx context.Context, to record.ServerID, name string, id record.VolumeID) (client.PromoteReport, error) {
	q := client.PromoteRequest{Automatic: true}
	return relay.Post[client.PromoteReport](ctx, h.s.Relay, to, relay.VolumePath(name, id, q.Route()), q)
}

func (h healHost) Volumes() (list []heal.Volume) {
	for _, v := range h.s.host.All() {
		list = append(list, v)
	}
	return list
}

func (h healHost) Go(f func(context.Context)) { h.s.Go(f) }

func (h healHost) Load(id record.VolumeID) (placement.Load, string) { return h.s.storage.Load(id) }

func (h healHost) Evict(ctx context.Context, v heal.Volume) error {
	if err := v.MayLeave(ctx); err != nil {
		return err
	}
	return h.s.lifecycle.Evict(ctx, v)
}
