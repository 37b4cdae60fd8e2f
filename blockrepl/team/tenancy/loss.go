package tenancy

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/team/retained"
)

// checkLowerBound refuses a change that lowers a project's bound below what it retains, unless q accepts the loss. The
// default bound follows the quota.
func (s *Service) checkLowerBound(ctx context.Context, name string, q *client.ProjectRequest) error {
	if q.AcceptLoss || q.RetainedBytes == nil && q.SizeBytes == nil {
		return nil
	}
	if err := s.dir.CatchUp(ctx, q.NoMajority); err != nil {
		return err
	}
	t := s.dir.Metadata()
	p, found := t.Project(name)
	if !found {
		return nil
	}
	before := t.BoundOf(p.ID).For(p).BoundBytes
	bound, _ := nextBound(t, p.ID, q, false, s.host.Wall())
	p.Quota = q.AppliedTo(p.Quota)
	after := client.Project{ID: p.ID, Retained: bound.For(p)}
	if lowered := after.Retained.BoundBytes > 0 && (before == 0 || after.Retained.BoundBytes < before); !lowered {
		return nil
	}
	retained.Describe(&after, s.Retained.AskAll(ctx)...)
	kept := after.Retained
	if excess := min(kept.Bytes()-kept.BoundBytes, kept.HistoryBytes+kept.RemovedBytes); excess > 0 {
		return fault.Loss(fmt.Sprintf("%s of the history and the removed volumes of project %s once a disk gets short, because it retains %s on server %s, and its bound becomes %s",
			units.Bytes(excess), name, units.Bytes(kept.Bytes()), kept.Server, units.Bytes(kept.BoundBytes)))
	}
	return nil
}
