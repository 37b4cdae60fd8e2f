package volumeops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/front/group"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the table of routes. Does: takes, removes and lists snapshots. Goes to:
// the command's report.

// snapshotTries bounds how often a snapshot command is tried while the master keeps changing.
const snapshotTries = 3

// snapshot takes, removes, holds or releases a snapshot. It starts over if the master changes between the checks and
// the commit, because masters move automatically, and no operator would repeat a scheduled snapshot.
func (s *service) snapshot(ctx context.Context, v *volume.Volume, q client.SnapshotRequest) (out client.SnapshotReport, err error) {
	if err := checkSnapshot(q); err != nil {
		return out, err
	}
	for try := 1; ; try++ {
		precondition, err := v.Confirm(ctx)
		if err != nil {
			return client.SnapshotReport{}, err
		}
		out, err = s.snapshotOn(ctx, v, q, precondition)
		if err == nil && q.Hold && !q.DryRun && pointintime.HoldsAsAdmin(ctx) {
			return out, s.host.Server.Lifecycle().ConfirmHold(ctx, v.UUID())
		}
		unchanged := errors.Is(err, replica.ErrRefused) && client.IsRefusal(err)
		if !unchanged || v.State().Epoch == precondition.Epoch || try == snapshotTries {
			return out, err
		}
	}
}

// snapshotOn checks q against the volume's state, and commits the snapshot's record on the condition that precondition
// still holds.
func (s *service) snapshotOn(ctx context.Context, v *volume.Volume, q client.SnapshotRequest, precondition writers.Precondition) (out client.SnapshotReport, err error) {
	if err := v.CheckNoRollback(); err != nil {
		return out, err // during a rollback the content is inconsistent, and any snapshot may be needed to recover
	}
	if err := v.CheckConsistent(); err != nil && !q.Remove && !q.Existing {
		return out, err
	}
	list := v.PointInTime().AllSnapshots(ctx)
	list = pointintime.WithMissing(list)
	there := slices.IndexFunc(list.Snapshots, func(b client.Snapshot) bool { return b.Name == q.Name })
	mirrored := slices.ContainsFunc(v.PointInTime().Snapshots(), func(b snapshot.Snapshot) bool { return b.Name == q.Name && v.Standby().Copied(b.Seq, b.Source) })
	if there >= 0 {
		if err := list.Snapshots[there].CheckShown(q.Name, q.Seq); err != nil {
			return out, err
		}
	}
	if there >= 0 && (q.Remove || q.Existing && !q.Hold) {
		if err := s.checkReleasable(ctx, v, list.Snapshots[there]); err != nil {
			return out, err
		}
	}
	switch {
	case (q.Remove || q.Existing) && there < 0:
		return out, fmt.Errorf("%w: volume %s has no snapshot %q", server.ErrNotFound, v.Name(), q.Name)
	case (q.Remove || q.Existing) && mirrored:
		return out, fmt.Errorf("%w: volume %s is a standby, and snapshot %s follows its source's snapshot; change the snapshot at the source, or clone the snapshot to keep it", replica.ErrRefused, v.Name(), q.Name)
	case q.Remove && v.Standby().Needs(q.Name):
		return out, fmt.Errorf("%w: volume %s is a standby, and needs snapshot %s until it has caught up", replica.ErrRefused, v.Name(), q.Name)
	case q.Existing:
		return changeHold(ctx, v, q, list, list.Snapshots[there], precondition)
	case q.Remove && group.Protects(&list.Snapshots[there], q.AsPlatform):
		return out, heldError(v, &list.Snapshots[there])
	// Do not advise removing the existing snapshot, because its removal would be refused.
	case !q.Remove && there >= 0 && (mirrored || list.Snapshots[there].Held):
		return out, fault.Because(client.CauseExists, fmt.Errorf("%w: there is a snapshot %q of %s; take another name", replica.ErrRefused, q.Name, client.FormatTime(list.Snapshots[there].Time)))
	case !q.Remove && there >= 0:
		return out, fault.Because(client.CauseExists, finding.Errorf("%w: there is a snapshot %q of %s; take another name; or, if nobody needs that snapshot, remove it first: %v",
			replica.ErrRefused, q.Name, client.FormatTime(list.Snapshots[there].Time), finding.Run("snapshot remove", v.Name()+"@"+q.Name)))
	}
	if err := cmp.Or(v.CheckNoSplit(), pointintime.CheckRoom(list), v.PointInTime().CheckNew(list)); err != nil && !q.Remove {
		return out, fmt.Errorf("%w: %w", replica.ErrRefused, err)
	}
	change := volume.QuotaChange{RemovesSnapshot: q.Remove, DryRun: q.DryRun}
	if !q.Remove {
		change.Snapshot = q.Name
	}
	grant, err := s.host.Server.Host().Quotas.Grant(ctx, v, change)
	if err != nil {
		return out, err
	}
	defer grant.End(ctx)
	if q.DryRun {
		status, err := s.host.Server.ServingStatus(ctx, v)
		b := client.Snapshot{Name: q.Name, Seq: uint64(v.State().Committed), Time: s.host.Server.Wall().UTC(), SizeBytes: status.Size, LeftSeconds: q.KeepSeconds, Held: q.Hold}
		b.AdminHeld = q.Hold && pointintime.HoldsAsAdmin(ctx)
		b.Servers = roster.Strings(roster.IDs(status.Config.InSync))
		if q.Remove {
			b = list.Snapshots[there]
		}
		return client.SnapshotReport{Volume: v.Name(), Snapshot: b}, err
	}
	unlessHeld := q.Remove && !list.Snapshots[there].Held
	order := writers.Snapshot{Name: q.Name, Keep: time.Duration(q.KeepSeconds) * time.Second, Remove: q.Remove, UnlessHeld: unlessHeld, Hold: q.Hold,
		AdminHold: pointintime.HoldsAsAdmin(ctx)}.Mark()
	err = v.CommitChecked(ctx, order, precondition.For(q.Name))
	if q.Remove {
		b := &list.Snapshots[there]
		v.PointInTime().FreeOnFullCopies(ctx, list, pointintime.Freeing{Name: b.Name, Seq: record.Seq(b.Seq), Time: b.Time, AsOf: precondition.AsOf, Remove: true, UnlessHeld: unlessHeld}, err)
	}
	if err != nil {
		return out, err
	}
	out.Volume = v.Name()
	if q.Remove {
		out.Snapshot = list.Snapshots[there]
		if unlessHeld && isHeld(ctx, v, out.Snapshot) { // Someone put a hold on the snapshot after the check above, so it was not removed.
			return out, heldError(v, &out.Snapshot)
		}
		return out, nil
	}
	list = v.PointInTime().AllSnapshots(ctx)
	for _, b := range list.Snapshots {
		if b.Name == q.Name {
			out.Snapshot = b
			return out, nil
		}
	}
	if len(list.Silent) > 0 {
		return out, finding.Errorf("%w: no server that answers could keep snapshot %q, but another may have it; to find out, once all answer: %v", replica.ErrUnknown, q.Name, finding.Run("snapshot list", v.Name()))
	}
	if err := v.PointInTime().CommitSnapshot(ctx, writers.Snapshot{Name: q.Name, Remove: true}); err != nil {
		return out, fmt.Errorf("%w: no server could keep snapshot %q, and it may be listed as lost: %w", replica.ErrIncomplete, q.Name, err)
	}
	return out, finding.Errorf("%w: no server could keep snapshot %q: see `%v`", replica.ErrRefused, q.Name, finding.Run("events", v.Name()))
}

// checkReleasable returns an error if the sender may neither release nor remove the snapshot b.
func (s *service) checkReleasable(ctx context.Context, v *volume.Volume, b client.Snapshot) error {
	if s.host.Server.Directory().Metadata().IsPublished(directory.Scope{}, v.UUID(), b.Seq) {
		return fault.Because(client.CauseHeld, finding.Errorf("%w: snapshot %s of %s is published as a template; an admin must first type: %v",
			replica.ErrRefused, b.Name, v.Name(), finding.Run("snapshot unpublish", v.Name()+"@"+b.Name)))
	}
	return pointintime.CheckAdminHolds(ctx, v.Name(), b)
}

// isHeld reports whether any server lists the snapshot b as held, that is, protected from deletion.
func isHeld(ctx context.Context, v *volume.Volume, b client.Snapshot) bool {
	list := v.PointInTime().AllSnapshots(ctx)
	return slices.ContainsFunc(pointintime.WithMissing(list).Snapshots, func(o client.Snapshot) bool { return o.Seq == b.Seq && o.Held })
}

func heldError(v *volume.Volume, b *client.Snapshot) error {
	if snapshot.AlwaysHeld(b.Name) && !b.AdminHeld {
		return fault.Because(client.CauseHeld, fmt.Errorf("%w: snapshot %s belongs to Kubernetes or Proxmox, and is always held; delete it there", replica.ErrRefused, b.Name))
	}
	return fault.Because(client.CauseHeld, finding.Errorf("%w: snapshot %s of %s is held; if nobody needs it, release it first: %v",
		replica.ErrRefused, b.Name, v.Name(), finding.Run("snapshot release", v.Name()+"@"+b.Name)))
}

// changeHold puts a hold on the snapshot b if q.Hold is set, and releases the hold otherwise.
func changeHold(ctx context.Context, v *volume.Volume, q client.SnapshotRequest, list client.VolumeSnapshots, b client.Snapshot, precondition writers.Precondition) (out client.SnapshotReport, err error) {
	if !q.Hold && snapshot.AlwaysHeld(b.Name) && !b.AdminHeld {
		return out, heldError(v, &b)
	}
	b.AdminHeld = q.Hold && (b.AdminHeld || pointintime.HoldsAsAdmin(ctx)) // an operator's hold does not replace an admin's
	if !q.DryRun {
		err = v.CommitChecked(ctx, writers.ChangeHold(b.Name, q.Hold, b.AdminHeld), precondition.For(b.Name))
	}
	if !q.DryRun && !q.Hold {
		v.PointInTime().FreeOnFullCopies(ctx, list, pointintime.Freeing{Name: b.Name, Seq: record.Seq(b.Seq), Time: b.Time, AsOf: precondition.AsOf}, err)
	}
	if err == nil && q.Hold && !q.DryRun && !isHeld(ctx, v, b) {
		return out, fmt.Errorf("%w: snapshot %s of %s was removed before it could be held", server.ErrNotFound, b.Name, v.Name())
	}
	b.Held = q.Hold || snapshot.AlwaysHeld(b.Name)
	return client.SnapshotReport{Volume: v.Name(), Snapshot: b}, err
}

// checkSnapshot validates a snapshot's name and retention.
func checkSnapshot(q client.SnapshotRequest) error {
	if !client.ValidSnapshot(q.Name) {
		return fmt.Errorf("%w: snapshot %q: a name begins with a letter and has at most 64 letters, digits, dots, dashes and underscores", server.ErrBadRequest, q.Name)
	}
	if snapshot.IsAutomaticName(q.Name) && !q.Remove {
		return fmt.Errorf("%w: snapshot %q: such names are for automatic snapshots", server.ErrBadRequest, q.Name)
	}
	if err := q.Check(); err != nil {
		return err
	}
	if q.KeepSeconds < 0 || q.KeepSeconds > int64(keepMax.Seconds()) {
		return fmt.Errorf("%w: a snapshot can be kept for up to 100 years, or until it is removed", server.ErrBadRequest)
	}
	return nil
}

// keepMax bounds the time that a snapshot is kept.
const keepMax = 100 * 365 * 24 * time.Hour

func listSnapshots(ctx context.Context, v *volume.Volume, query url.Values) (client.VolumeSnapshots, error) {
	at, err := v.PointInTime().ParseMoment(query.Get("at"))
	if err != nil {
		return client.VolumeSnapshots{}, err
	}
	return v.PointInTime().ListAt(ctx, at), nil
}
