package volumeops

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: the table of routes. Does: takes, removes and lists snapshots. Goes to:
// the command's report.

// snapshotTries bounds how often a snapshot command is tried while the master keeps changing.
const snapshotTries = 3

// snapshot takes, removes, holds or releases a snapshot. It starts over if the master changes between the checks and
// the commit, because masters move automatically, and no operator would repeat a scheduled snapshot.
func (s *service) snapshot(ctx context.Context, v *volume.Volume, q client.BookmarkRequest) (out client.BookmarkReport, err error) {
	if err := checkSnapshot(q); err != nil {
		return out, err
	}
	for try := 1; ; try++ {
		precondition, err := v.Confirm(ctx)
		if err != nil {
			return client.BookmarkReport{}, err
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
func (s *service) snapshotOn(ctx context.Context, v *volume.Volume, q client.BookmarkRequest, precondition writers.Precondition) (out client.BookmarkReport, err error) {
	if err := v.CheckNoRollback(); err != nil {
		return out, err // during a rollback the content is inconsistent, and any snapshot may be needed to recover
	}
	if err := v.CheckConsistent(); err != nil && !q.Remove && !q.Existing {
		return out, err
	}
	list := v.PointInTime().AllSnapshots(ctx)
	list = pointintime.WithMissing(list)
	there := slices.IndexFunc(list.Bookmarks, func(b client.Bookmark) bool { return b.Name == q.Name })
	mirrored := slices.ContainsFunc(v.PointInTime().Snapshots(), func(b snapshot.Snapshot) bool { return b.Name == q.Name && v.Standby().Copied(b.Seq, b.Source) })
	if there >= 0 && (q.Remove || q.Existing && !q.Hold) {
		if err := s.checkReleasable(ctx, v, list.Bookmarks[there]); err != nil {
			return out, err
		}
	}
	switch {
	case (q.Remove || q.Existing) && there < 0:
		return out, fmt.Errorf("%w: volume %s has no snapshot %q", server.ErrNotFound, v.Name(), q.Name)
	case (q.Remove || q.Existing) && mirrored:
		return out, fmt.Errorf("%w: volume %s is a standby, and snapshot %s follows its source's snapshot; change the snapshot at the source, or clone the snapshot to keep it", replica.ErrRefused, v.Name(), q.Name)
	case q.Existing:
		return changeHold(ctx, v, q, list.Bookmarks[there], precondition)
	case q.UnlessHeld && list.Bookmarks[there].Held:
		return out, heldError(v, q.Name)
	// Do not advise removing the existing snapshot, because its removal would be refused.
	case !q.Remove && there >= 0 && (mirrored || list.Bookmarks[there].Held):
		return out, fault.Because(client.CauseExists, fmt.Errorf("%w: there is a snapshot %q of %s; take another name", replica.ErrRefused, q.Name, client.FormatTime(list.Bookmarks[there].Time)))
	case !q.Remove && there >= 0:
		return out, fault.Because(client.CauseExists, fmt.Errorf("%w: there is a snapshot %q of %s; take another name; or, if nobody needs that snapshot, remove it first: blockrepl snapshot remove %s@%s",
			replica.ErrRefused, q.Name, client.FormatTime(list.Bookmarks[there].Time), v.Name(), q.Name))
	}
	if err := pointintime.CheckRoom(list); err != nil && !q.Remove {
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
		b := client.Bookmark{Name: q.Name, Seq: uint64(v.State().Committed), Time: s.host.Server.Wall().UTC(), SizeBytes: status.Size, LeftSeconds: q.KeepSeconds, Held: q.Hold}
		b.AdminHeld = q.Hold && pointintime.HoldsAsAdmin(ctx)
		b.Servers = roster.Strings(roster.IDs(status.Config.InSync))
		if q.Remove {
			b = list.Bookmarks[there]
		}
		return client.BookmarkReport{Volume: v.Name(), Bookmark: b}, err
	}
	order := writers.Snapshot{Name: q.Name, Keep: time.Duration(q.KeepSeconds) * time.Second, Remove: q.Remove, UnlessHeld: q.UnlessHeld, Hold: q.Hold,
		AdminHold: pointintime.HoldsAsAdmin(ctx)}.Mark()
	if err := v.CommitChecked(ctx, order, precondition.For(q.Name)); err != nil {
		return out, err
	}
	out.Volume = v.Name()
	if q.Remove {
		out.Bookmark = list.Bookmarks[there]
		if q.UnlessHeld && isHeld(ctx, v, out.Bookmark) { // Someone put a hold on the snapshot after the check above, so it was not removed.
			return out, heldError(v, q.Name)
		}
		return out, nil
	}
	list = v.PointInTime().AllSnapshots(ctx)
	for _, b := range list.Bookmarks {
		if b.Name == q.Name {
			out.Bookmark = b
			return out, nil
		}
	}
	if len(list.Silent) > 0 {
		return out, fmt.Errorf("%w: no server that answers could keep snapshot %q, but another may have it; to find out, once all answer: blockrepl snapshot list %s", replica.ErrUnknown, q.Name, v.Name())
	}
	if err := v.PointInTime().CommitSnapshot(ctx, writers.Snapshot{Name: q.Name, Remove: true}); err != nil {
		return out, fmt.Errorf("%w: no server could keep snapshot %q, and it may be listed as lost: %w", replica.ErrIncomplete, q.Name, err)
	}
	return out, fmt.Errorf("%w: no server could keep snapshot %q: see `blockrepl events %s`", replica.ErrRefused, q.Name, v.Name())
}

// checkReleasable returns an error if the sender may neither release nor remove the snapshot b.
func (s *service) checkReleasable(ctx context.Context, v *volume.Volume, b client.Bookmark) error {
	if s.host.Server.Directory().Metadata().IsPublished(directory.Scope{}, v.UUID(), b.Seq) {
		return fault.Because(client.CauseHeld, fmt.Errorf("%w: snapshot %s of %s is published as a template; an admin must first type: blockrepl snapshot unpublish %[3]s@%[2]s", replica.ErrRefused, b.Name, v.Name()))
	}
	return pointintime.CheckAdminHolds(ctx, v.Name(), b)
}

// isHeld reports whether any server lists the snapshot b as held, that is, protected from deletion.
func isHeld(ctx context.Context, v *volume.Volume, b client.Bookmark) bool {
	list := v.PointInTime().AllSnapshots(ctx)
	return slices.ContainsFunc(pointintime.WithMissing(list).Bookmarks, func(o client.Bookmark) bool { return o.Seq == b.Seq && o.Held })
}

func heldError(v *volume.Volume, name string) error {
	if snapshot.AlwaysHeld(name) {
		return fault.Because(client.CauseHeld, fmt.Errorf("%w: snapshot %s belongs to Kubernetes or Proxmox, and is always held; delete it there", replica.ErrRefused, name))
	}
	return fault.Because(client.CauseHeld, fmt.Errorf("%w: snapshot %s of %s is held; if nobody needs it, release it first: blockrepl snapshot release %[3]s@%[2]s", replica.ErrRefused, name, v.Name()))
}

// changeHold puts a hold on the snapshot b if q.Hold is set, and releases the hold otherwise.
func changeHold(ctx context.Context, v *volume.Volume, q client.BookmarkRequest, b client.Bookmark, precondition writers.Precondition) (out client.BookmarkReport, err error) {
	if !q.Hold && snapshot.AlwaysHeld(b.Name) && !b.AdminHeld {
		return out, heldError(v, b.Name)
	}
	b.AdminHeld = q.Hold && (b.AdminHeld || pointintime.HoldsAsAdmin(ctx)) // an operator's hold does not replace an admin's
	if !q.DryRun {
		err = v.CommitChecked(ctx, writers.ChangeHold(b.Name, q.Hold, b.AdminHeld), precondition.For(b.Name))
	}
	if err == nil && q.Hold && !q.DryRun && !isHeld(ctx, v, b) {
		return out, fmt.Errorf("%w: snapshot %s of %s was removed before it could be held", server.ErrNotFound, b.Name, v.Name())
	}
	b.Held = q.Hold || snapshot.AlwaysHeld(b.Name)
	return client.BookmarkReport{Volume: v.Name(), Bookmark: b}, err
}

// checkSnapshot validates a snapshot's name and retention.
func checkSnapshot(q client.BookmarkRequest) error {
	if !client.ValidBookmark(q.Name) {
		return fmt.Errorf("%w: snapshot %q: a name begins with a letter and has at most 64 letters, digits, dots, dashes and underscores", server.ErrBadRequest, q.Name)
	}
	if snapshot.IsAutomaticName(q.Name) && !q.Remove {
		return fmt.Errorf("%w: snapshot %q: such names are for automatic snapshots", server.ErrBadRequest, q.Name)
	}
	if q.Remove && (q.Hold || q.Existing) || q.Existing && q.KeepSeconds != 0 || q.UnlessHeld && !q.Remove {
		return fmt.Errorf("%w: a request takes a snapshot, removes it or changes its hold, but only one of these", server.ErrBadRequest)
	}
	if q.KeepSeconds < 0 || q.KeepSeconds > int64(keepMax.Seconds()) {
		return fmt.Errorf("%w: a snapshot cannot be kept for %d seconds", server.ErrBadRequest, q.KeepSeconds)
	}
	return nil
}

// keepMax bounds the time that a snapshot is kept.
const keepMax = 100 * 365 * 24 * time.Hour

func listSnapshots(ctx context.Context, v *volume.Volume, query url.Values) (client.BookmarkList, error) {
	at, err := v.PointInTime().ParseMoment(query.Get("at"))
	if err != nil {
		return client.BookmarkList{}, err
	}
	list := v.PointInTime().SnapshotsAt(ctx, at)
	list.Stale = v.PointInTime().IsStale(ctx, &list)
	return pointintime.WithMissing(list), nil
}
