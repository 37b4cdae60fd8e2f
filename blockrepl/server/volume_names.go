package server

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: volume rename, through package lifecycle. Does: renames a running volume. Goes to: connecting
// clients, the status, the metrics and the log.
//
// The state machine, the journal and peer messages keep using the original name.

// RenameVolume renames a volume. Attached clients are not interrupted, and can use the old name until they
// detach. old lists the names that still work.
func (s *Server) RenameVolume(ctx context.Context, name, to string) (old []string, err error) {
	return s.Rename(ctx, name, record.VolumeID{}, client.RenameRequest{To: to})
}

// Rename is like RenameVolume. Unless id is zero, it goes by that.
func (s *Server) Rename(ctx context.Context, name string, id record.VolumeID, q client.RenameRequest) (old []string, err error) {
	switch {
	case !client.ValidName(q.To):
		err = fmt.Errorf("%w: name %q: %w", ErrBadRequest, q.To, volume.ErrName)
	case q.DryRun:
		return nil, s.lifecycle.PlanRename(ctx, name, id, q.To, q.Force)
	case id.IsZero():
		err = s.lifecycle.Rename(ctx, name, q.To, q.Force)
	default:
		err = s.lifecycle.RenameByID(ctx, id, q.To, q.Force)
	}
	if v := s.Volume(q.To); v != nil && err == nil {
		old = v.Options().Also
	}
	return old, err
}
