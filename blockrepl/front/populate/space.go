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

// reserveData reserves the space for dataBytes of a volume's data on the servers, until release is called.
func (s *Service) reserveData(ctx context.Context, volume record.VolumeID, servers []record.ServerID, dataBytes int64, ignoreSpace bool) (release func(), err error) {
	space := s.server.Storage().NewFill(volume, servers, needOf(ignoreSpace))
	err = space.Reserve(ctx, dataBytes)
	if _, lacks := errors.AsType[*overcommit.Error](err); lacks {
		err = fmt.Errorf("%w: %w", replica.ErrNeedsFlag, overcommit.WithAdvice(err))
	}
	return func() { space.Release(ctx) }, err
}

func needOf(ignoreSpace bool) overcommit.Need {
	if ignoreSpace {
		return overcommit.NeedNone
	}
	return overcommit.NeedAll
}

// dataBytes estimates the data that the restore writes. If the operator has overridden the estimate, only the base
// counts, because the records after it may overwrite each other.
func (r *restore) dataBytes(ctx context.Context) int64 {
	estimate := r.plan.DataBytes
	if r.ignoreSpace {
		estimate = r.plan.BaseBytes
	}
	bytes, err := estimate(ctx)
	if err != nil {
		bytes = r.plan.Base.Bytes() // the replay waits for the store, or reports its error
	}
	return min(bytes, r.report.VolumeBytes, max(r.plan.size, r.plan.Base.Size))
}

// dataBytes estimates the data that the clone copies. Without a copy of the source, this server assumes the full size.
func (c *clone) dataBytes() int64 {
	if v := c.s.server.VolumeByID(c.sourceID); v != nil && v.Image != nil && v.State().Consistent {
		return min(v.DataBytes(), c.Bookmark.SizeBytes)
	}
	return c.Bookmark.SizeBytes
}
