package standby

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/overcommit"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/storage"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the creation of a standby, and its session. Does: makes sure that the source's data fits, whatever the
// volume's size. Goes to: the servers' reservation ledgers.
//
// A standby that lacks space stops before it writes. It thus keeps a state that can be activated, and leaves the disk's
// reserve to the other volumes.

const (
	// uncheckedMax is how many bytes of records a standby writes between two checks of the free space.
	uncheckedMax = 4 << 20
	// journalShare is how many bytes of new data a space check counts twice at most, because the journal also holds
	// them until a checkpoint.
	journalShare = 64 << 20
)

// dataBytesOf returns the bytes of data in the source's newest base (full backup), and at least 1. It returns 1 after
// an error, because the space is checked again before the standby copies anything.
func (s *Service) dataBytesOf(ctx context.Context, policy *backupmeta.Follow, from source) int64 {
	p, err := s.open(policy)
	if err != nil {
		return 1
	}
	plan, err := restore.PlanNewest(ctx, p.of(from.Volume))
	if err != nil {
		return 1
	}
	bytes, err := plan.BaseBytes(ctx)
	if err != nil {
		return 1
	}
	return max(1, bytes)
}

// checkRoom reserves the space for the standby's copies to grow by so many bytes, until the next call or the session's
// end.
func (x *session) checkRoom(ctx context.Context, bytes int64) error {
	if bytes <= 0 {
		return nil
	}
	if x.space == nil {
		x.space = x.server.Storage().NewFill(x.v.UUID(), storage.CopiesInSync(x.v), overcommit.NeedHalf)
	}
	return x.space.Reserve(ctx, x.v.DataBytes()+bytes+min(bytes, journalShare)+uncheckedMax)
}

// checkRoomForBase returns an error if the standby has no space for the plan's base (full backup). It assumes that the
// base replaces the standby's current data.
func (x *session) checkRoomForBase(ctx context.Context, plan *restore.Plan) error {
	bytes, err := plan.BaseBytes(ctx)
	if err != nil {
		return err
	}
	return x.checkRoom(ctx, min(bytes, plan.Base.Size)-x.v.DataBytes())
}

// checkRoomForRecords checks the space for the blocks that the records write and that hold no data yet.
func (x *session) checkRoomForRecords(ctx context.Context, recs []*record.Record) error {
	var writes []record.Extent
	size := x.v.State().Size
	for _, r := range recs {
		switch r.Kind {
		case record.KindWrite:
			writes = append(writes, r.Extent())
			x.f.unchecked += max(r.Length, repair.Block)
		case record.KindResize:
			size = max(size, r.Length)
		}
	}
	if x.f.unchecked < uncheckedMax {
		return nil
	}
	written := repair.Set(nil).With(writes...)
	fresh := written.Bytes()
	for _, within := range written.Within(record.Extent{Hi: x.v.Image.Size()}) {
		for data, err := range x.v.Image.Data(within, 0) {
			if err != nil {
				return err
			}
			fresh -= data.Len()
		}
	}
	// The volume's size caps the growth, because a block device has all its blocks already.
	if err := x.checkRoom(ctx, min(fresh, size-x.v.DataBytes())); err != nil {
		x.f.unchecked = uncheckedMax
		return err
	}
	x.f.unchecked = 0
	return nil
}

// lacksRoom reports whether err comes from a failed check for free space.
func lacksRoom(err error) bool { return fault.Is[*overcommit.Error](err) }

// lacksQuota reports whether err comes from a project's quota that has no room for the source's new size.
func lacksQuota(err error) bool { return fault.Is[*directory.QuotaError](err) }
