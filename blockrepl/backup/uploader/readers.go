package uploader

import (
	"context"
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// Comes from: this server's restores, open backups, checks and standbys. Does: names them in their pins, and has another
// server store a pin if this server's keys may only read. Goes to: package archive.

// PinRequest asks a server to change a pin in its archive.
type PinRequest struct {
	Archive string            `json:"archive"` // the archive's address, without secrets
	Change  archive.PinChange `json:"change"`
}

// Pinner returns the identity under which a reader on this server pins backups. name is as in archive.Reader.
func (s *Service) Pinner(kind archive.ReaderKind, name string) archive.Pinner {
	return archive.Pinner{
		Reader: archive.Reader{Kind: kind, Name: name, Server: s.cluster.Self.String(), Cluster: s.cluster.Name},
		Deputy: func(ctx context.Context, store objstore.Store, c archive.PinChange) error {
			return s.cluster.AskToPin(ctx, PinRequest{store.String(), c})
		},
	}
}

// ServePin changes a pin with this server's keys. Other servers call it through Cluster.AskToPin.
func (s *Service) ServePin(ctx context.Context, q PinRequest) error {
	o := s.Options()
	if o == nil || o.Store.String() != q.Archive {
		return errors.New("this server does not use that archive")
	}
	return q.Change.Apply(ctx, o.Store, o.Key)
}
