package populate

import (
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/overcommit"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a restore or a clone whose data reaches a server in another way than by a staging image, which reserves
// its own space. Does: reserves the space for that data. Goes to: package overcommit.

// ReserveData reserves the space for dataBytes of a volume's data on the servers, until release is called.
func (s *Service) ReserveData(ctx context.Context, volume record.VolumeID, servers []record.ServerID, dataBytes int64, ignoreSpace bool) (release func(), err error) {
	space := s.server.Storage().NewFill(volume, servers, NeedOf(ignoreSpace))
	return func() { space.Release(ctx) }, ExplainLack(space.Reserve(ctx, dataBytes))
}

// ExplainLack turns a lack of space into a refusal that names the flag which overrides it.
func ExplainLack(err error) error {
	if _, lacks := errors.AsType[*overcommit.Error](err); lacks {
		return fmt.Errorf("%w: %w", replica.ErrNeedsFlag, overcommit.WithAdvice(err))
	}
	return err
}

// NeedOf returns how much of its space a fill must get.
func NeedOf(ignoreSpace bool) overcommit.Need {
	if ignoreSpace {
		return overcommit.NeedNone
	}
	return overcommit.NeedAll
}

// dataBytes estimates the data that the clone copies. Without a copy of the source, this server assumes the full size.
func (c *clone) dataBytes() int64 {
	if v := c.s.server.VolumeByID(c.sourceID); v != nil && v.Image != nil && v.State().Consistent {
		return min(v.DataBytes(), c.Snapshot.SizeBytes)
	}
	return c.Snapshot.SizeBytes
}
