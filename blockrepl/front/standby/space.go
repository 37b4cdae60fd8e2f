package standby

import (
	"context"
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/overcommit"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the creation of a standby, and its session. Does: makes sure that the source's data fits, whatever the
// volume's size. Goes to: the servers' books of space.
//
// A standby that lacks space stops before it writes. It thus keeps a state that can be activated, and leaves the disk's
// reserve to the other volumes.

const (
	// uncheckedMax is how many bytes of records a standby writes between two checks.
	uncheckedMax = 4 << 20
	// journalShare is the most of the new data that a check counts twice, in bytes, because the journal holds it too
	// until a checkpoint.
	journalShare = 64 << 20
)

// dataBytesOf returns the data in the newest base of a source, and at least 1. The session checks what is unknown now.
func (s *Service) dataBytesOf(ctx context.Context, policy *directory.Follow, from source) int64 {
	p, err := s.open(policy)
	if err != nil {
		return 1
	}
	plan, err := p.of(from.Volume).PlanNewest(ctx)
	if err != nil {
		return 1
	}
	bytes, err := plan.BaseBytes(ctx)
	if err != nil {
		return 1
	}
	return max(1, bytes)
}

// checkRoom returns an error if the standby's copies cannot grow by so many bytes. A disk counts as full
// already at replica.SpaceReserve above the reserve that its book leaves out.
func (x *session) checkRoom(ctx context.Context, bytes int64) error {
	if bytes <= 0 {
		return nil
	}
	return x.server.Storage().CheckRoom(ctx, x.v, bytes+min(bytes, journalShare)+uncheckedMax+replica.SpaceReserve)
}

// checkRoomForBase assumes that a base replaces the data that the standby has.
func (x *session) checkRoomForBase(ctx context.Context, plan *archive.Plan) error {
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
	if err := x.checkRoom(ctx, min(fresh, size-x.v.DataBytes())); err != nil { // a device has all its blocks
		x.f.unchecked = uncheckedMax
		return err
	}
	x.f.unchecked = 0
	return nil
}

// lacksRoom reports whether a round has failed one of these checks.
func lacksRoom(err error) bool {
	_, refused := errors.AsType[*overcommit.Error](err)
	return refused
}
