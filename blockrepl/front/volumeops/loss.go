package volumeops

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: volume remove, on a server that has the volume. Does: finds what else the removal would delete. Goes to:
// the refusal, unless the sender accepts that loss.

// lossNamesMax bounds the snapshots that a refusal names.
const lossNamesMax = 5

// warnOfFullDisks returns a warning if a server will delete its copy of the removed volume early, or "".
func (s *service) warnOfFullDisks(ctx context.Context, t operation.Target, q *client.RemoveRequest) string {
	v := s.host.Local(t)
	if v == nil || q.Copy {
		return ""
	}
	full := pointintime.FullServers(v.PointInTime().AllSnapshots(ctx))
	if len(full) == 0 {
		return ""
	}
	return fmt.Sprintf("an undelete may fail: the volume's disk is nearly full on %s, and such a server deletes its copy within seconds", strings.Join(full, ", "))
}

// checkRemoval refuses a removal that loses more than q accepts. Package lifecycle guards copies.
func (s *service) checkRemoval(ctx context.Context, t operation.Target, q *client.RemoveRequest) error {
	if q.AcceptLoss || q.Copy {
		return nil
	}
	if e, ok := s.host.Server.Lifecycle().Kept(t.Name); ok && t.ID.IsZero() && strings.Contains(t.Name, "~") {
		if e.IsFormerCopy() {
			return nil
		}
		return fault.Loss(e.Aside(e.Name) + " for good, with any snapshots and history")
	}
	v := s.host.Local(t)
	if v == nil || v.ID().IsZero() {
		return nil
	}
	list := v.PointInTime().AllSnapshots(ctx)
	if err := checkNoHold(ctx, v, list, q); err != nil {
		return err
	}
	allFull := len(list.RoomBytes) > 0 && len(pointintime.FullServers(list)) == len(list.RoomBytes)
	byPerson := slices.ContainsFunc(list.Snapshots, func(b client.Snapshot) bool { return !b.Automatic && !snapshot.AlwaysHeld(b.Name) })
	if allFull && (!q.AsPlatform || byPerson) && !strings.HasSuffix(v.Name(), client.PartialSuffix) { // a partial volume holds only a copy
		return fault.Loss(v.Name() + " for good, with any snapshots and history, because the disks of all its copies are nearly full")
	}
	return s.checkLeaving(ctx, v)
}

// checkNoHold refuses the removal of a volume that has, or may have, a held snapshot. A sender who gives up the absent
// servers also gives up the holds that only they know.
func checkNoHold(ctx context.Context, v *volume.Volume, list client.VolumeSnapshots, q *client.RemoveRequest) error {
	var held []string
	for _, b := range pointintime.WithMissing(list).Snapshots {
		if b.Held && (!q.AsPlatform || b.AdminHeld || !snapshot.AlwaysHeld(b.Name)) {
			held = append(held, b.Name)
		}
	}
	if len(held) > 0 {
		what := fmt.Sprintf("the held %s of %s", snapshotsCalled(held), v.Name())
		err := fmt.Errorf("%w: this would delete %s; release what nobody needs", replica.ErrRefused, what)
		return fault.Kind{Cause: client.CauseHeld, Loss: what}.Wrap(fault.WithFlagAdvice(err, "or add --accept-loss"))
	}
	if !q.NoMajority && v.PointInTime().IsStale(ctx, &list) {
		err := fmt.Errorf("%w: no master can confirm that volume %s has no held snapshot; start its servers", replica.ErrRefused, v.Name())
		return fault.Because(client.CauseUnavailable, fault.WithFlagAdvice(err, "or, if they are gone for good, add --no-majority"))
	}
	return nil
}

func snapshotsCalled(names []string) string {
	if len(names) == 1 {
		return "snapshot " + names[0]
	}
	return "snapshots " + units.Some(names, lossNamesMax)
}
