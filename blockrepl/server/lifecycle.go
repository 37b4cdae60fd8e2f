package server

import (
	"cmp"
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/storage"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package lifecycle, which creates, renames and removes volumes. Does: gives that package access to the
// running volumes. Goes to: volume.Host, and package storage for their images.

// Lifecycle returns the manager that creates, renames and removes volumes.
func (s *Server) Lifecycle() *lifecycle.Volumes { return s.lifecycle }

// RenameVolume renames a volume, and returns the old names that still work.
func (s *Server) RenameVolume(ctx context.Context, name, to string) (old []string, err error) {
	return s.lifecycle.Rename(ctx, name, record.VolumeID{}, client.RenameRequest{To: to})
}

// onUnknownVolume handles a peer's status message about a volume that this server does not run, and lets package
// lifecycle decide whether to join that volume. It implements peer.Config.Unknown.
func (s *Server) onUnknownVolume(tag uint64, g *wire.StatusMessage) (comes bool, why string) {
	if g.UUID.IsZero() {
		return false, ""
	}
	return s.lifecycle.Rejoin(lifecycle.MembershipOf(s.host, tag, g))
}

// lifecycleServer gives package lifecycle, which creates, renames and removes volumes, access to this server's volumes
// and disks. It implements lifecycle.Server.
type lifecycleServer struct {
	*volume.Host
	*storage.Storage
}

func (h lifecycleServer) End(id record.VolumeID, then func(volume.Life)) bool {
	return h.Host.End(func() *volume.Volume { return h.Host.ByID(id) }, then)
}

func (h lifecycleServer) Volume(name string) lifecycle.Volume      { return orNil(h.ByName(name)) }
func (h lifecycleServer) ByID(id record.VolumeID) lifecycle.Volume { return orNil(h.Host.ByID(id)) }

// orNil keeps a nil pointer from becoming an interface that is not nil.
func orNil(v *volume.Volume) lifecycle.Volume {
	if v == nil {
		return nil
	}
	return v
}

func (h lifecycleServer) Volumes() (list []lifecycle.Volume) {
	for _, v := range h.All() {
		list = append(list, v)
	}
	return list
}

func (h lifecycleServer) Incarnation(id record.ServerID) record.Incarnation {
	if id == h.ID {
		return h.Data.Identity.Incarnation
	}
	known, _ := h.Directory.Metadata().Server(id)
	return cmp.Or(h.Links.Incarnation(id), known.Incarnation)
}
