package uploader

import (
	"context"

	"github.com/blockrepl/blockrepl/journal/record"
)

// HearOldProgress drops LocksShared from the other servers' answers, as if they ran release 0.5.0. It must precede Use.
func (s *Service) HearOldProgress() {
	ask := s.cluster.AskProgress
	s.cluster.AskProgress = func(ctx context.Context, server record.ServerID, id record.VolumeID) (Progress, error) {
		p, err := ask(ctx, server, id)
		p.LocksShared = false
		return p, err
	}
}

// Incarnation returns the identity under which the server stores its heartbeats.
func (s *Service) Incarnation() record.Incarnation { return s.cluster.Incarnation }
