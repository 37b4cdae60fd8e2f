package provision

import (
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: events.go, on the master of a volume that another cluster has taken over. Does: makes the volume's share
// dormant. The gateway has withdrawn it by rule G18, which needs no majority of the cluster. Goes to: the directory.

var errNotSuperseded = errors.New("another command has just removed the share, or activated its volume")

// superseded returns the volumes that this server leads, and whose shares must become dormant.
func (s *Service) superseded() (list []*volume.Volume) {
	for _, e := range sharemeta.Entries(s.dir.Metadata()) {
		if v := s.host.ByID(e.Volume); v != nil && v.State().Serving && e.IsSuperseded(v.Standby()) {
			list = append(list, v)
		}
	}
	return list
}

// retireSuperseded is the job that makes those shares dormant.
func (s *Service) retireSuperseded(ctx context.Context) (failures error) {
	for _, v := range s.superseded() {
		if err := s.makeDormant(ctx, v); err != nil && !errors.Is(err, errNotSuperseded) {
			failures = errors.Join(failures, fmt.Errorf("make share %s dormant: %w", v.Name(), err))
		}
	}
	return failures
}

func (s *Service) makeDormant(ctx context.Context, v *volume.Volume) error {
	id := v.UUID()
	defer s.lockShare(ctx, id)()
	if err := s.dir.CatchUp(ctx, false); err != nil {
		return err
	}
	status, _ := s.status(ctx, id)
	_, err := s.register(false).Change(ctx, func(t *directory.Metadata) (sharemeta.Share, error) {
		was := sharemeta.EntryIn(t, id)
		if !was.IsSuperseded(v.Standby()) {
			return was, errNotSuperseded
		}
		listed, _ := t.Volume(id)
		return sharemeta.Share{Volume: id, Dormant: sharemeta.DormantShare{Version: was.Dormant.Version + 1, Share: sharespec.Sealed(new(was.Definition.Of(&listed)))}}, nil
	})
	if err == nil {
		s.emit(client.EventShareRemoved, status.Share, "the share is dormant, because another cluster has taken over its volume")
	}
	return err
}
