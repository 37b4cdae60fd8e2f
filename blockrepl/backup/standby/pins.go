package standby

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
)

// Comes from: a session that copies a base (full backup), or replays a backlog. Does: pins what the session reads. Goes
// to: the archive, where every pruning finds the pin.
//
// A standby that keeps up stores no pins, because it reads only records that are far from expiring. A standby whose keys
// may only read goes on without a pin, and catches up from a newer base if its objects are deleted.

func (x *session) pinner() archive.Pinner {
	return x.server.Uploader().Pinner(archive.Following, x.v.Name())
}

// pinPlan pins the base of a plan and the records after it, until the session pins something else or ends.
func (x *session) pinPlan(ctx context.Context, plan *restore.Plan) error {
	pin, err := plan.Pin(ctx, x.pinner())
	if err == nil {
		x.pin.Release()
		x.pin = pin
	}
	return err
}

// pinBacklog pins the records after the standby's position, unless the pin of a base covers them.
func (x *session) pinBacklog(ctx context.Context) {
	if x.pin == nil {
		x.pin = x.a.Pin(ctx, dirtyIntervalOf(x.state).Upto.Seq, x.pinner())
	}
}
