package populate

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the rollback command. Does: commits a snapshot of the current state, for undoing the rollback. That
// snapshot's record names the target state, and from then on all servers keep clients out. Goes to: rollback_run.go,
// which writes the old content.

// rollbackPoll is the interval at which the command checks for completion.
const rollbackPoll = 100 * time.Millisecond

// RollBack reverts v to a snapshot or moment, or reports the effect of doing so in a dry run. It supersedes a
// rollback in progress.
func (s *Service) RollBack(ctx context.Context, v *volume.Volume, q client.RollbackRequest) (r client.RollbackReport, err error) {
	status, err := v.StatusSoon(ctx)
	if err != nil {
		return r, err
	}
	refuse := func(cause client.Cause, text string, args ...any) (client.RollbackReport, error) {
		return r, fault.Because(cause, fmt.Errorf("%w: "+text, append([]any{replica.ErrRefused}, args...)...))
	}
	if m := status.Config.Master(); m != s.server.ID() && !m.IsZero() {
		return r, &replica.ElsewhereError{Server: m}
	}
	if _, err := v.ImageSize(); err != nil || !status.Serving {
		return refuse(client.CauseUnavailable, "volume %s has no master that serves it", v.Name())
	}
	precondition, err := v.Confirm(ctx)
	if err != nil {
		return r, err
	}
	if m := precondition.Epoch.Server; m != s.server.ID() {
		return r, &replica.ElsewhereError{Server: m}
	}
	r.Volume, r.UUID = v.Name(), v.UUID().String()
	if m, err := client.ParseMoment(q.To, s.server.Wall()); err == nil && m.Seq > uint64(v.State().Committed) {
		return r, fmt.Errorf("%w: volume %s has no record number %d yet; its last one is %d", server.ErrBadRequest, v.Name(), m.Seq, uint64(v.State().Committed))
	}
	earlier := v.PendingRollback()
	// A forced rollback to "now" ends the pending one; it is the way out if neither state is readable.
	if earlier != nil && (q.AcceptLoss) && q.To != "" && isNow(q.To, s.server.Wall()) {
		r.Done = !q.DryRun
		if r.Done {
			err = v.CommitChecked(ctx, earlier.End(), &precondition)
		}
		r.To = client.Snapshot{Name: strconv.FormatUint(uint64(v.State().Committed), 10), Seq: uint64(v.State().Committed), Time: s.server.Wall().UTC(), SizeBytes: v.State().Size, Servers: []string{}}
		return r, err
	}
	back, err := v.PointInTime().LookBack(ctx, q.To)
	if err != nil {
		return r, fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	defer back.Close()
	r.To, r.Records = back.Snapshot, uint64(v.State().Committed)-back.Seq
	if err := r.To.CheckShown(q.To, q.ToSeq); err != nil {
		return r, err
	}
	// The same rollback is already pending: a retry, perhaps after a lost reply.
	if earlier != nil && uint64(earlier.To) == r.To.Seq && (earlier.AcceptLoss || !q.AcceptLoss) {
		r.Undo = earlier.Undo()
		if !q.DryRun {
			err = awaitRollback(ctx, v, earlier.Name, &r)
		}
		return r, err
	}
	for x, err := range back.Changed(ctx) {
		if err != nil {
			return r, err
		}
		r.Extents++
		r.Bytes += x.Len()
	}
	all := v.PointInTime().AllSnapshots(ctx)
	if err := checkReadable(ctx, v, back, &q, &r, slices.Sorted(maps.Keys(all.Silent))); err != nil {
		return r, err
	}
	if err := pointintime.CheckRoom(all); err != nil && earlier == nil { // not while a rollback runs, because no snapshot can be removed then
		return r, fmt.Errorf("%w: the rollback needs a snapshot to undo it, but %w", replica.ErrRefused, err)
	}
	keptBytes := r.Bytes // by the snapshot that undoes the rollback
	if added := v.State().Size - r.To.SizeBytes; added > 0 {
		r.Extents++
		r.Bytes += added
		keptBytes += min(added, v.DataBytes())
	}
	undo := undoName(s.server.Wall(), &all)
	if earlier == nil {
		grant, err := s.server.Host().Quotas.Grant(ctx, v, volume.QuotaChange{Snapshot: undo, DryRun: q.DryRun})
		if err != nil {
			return r, fmt.Errorf("%w: the rollback needs a snapshot to undo it, but %w", replica.ErrRefused, err)
		}
		defer grant.End(ctx)
	}
	r.Short = shortOf(all.RoomBytes, status.Config.InSync, keptBytes)
	disconnect := q.Disconnect
	users, err := v.AwaitUsers(ctx, disconnect)
	if err != nil {
		return r, err
	}
	r.Attached = users.Names()
	if why := users.Refusal(); why != "" && !disconnect {
		return refuse(client.CauseInUse, "%s", why)
	}
	if id, n := least(r.Short); id != "" && !q.IgnoreSpace {
		return refuse(client.CauseNoSpace, "server %s has space for %d MiB of what %s holds now, and up to %d MiB would be kept, to undo the rollback; free some space on the disk of its journal; or, if clients may have to wait until there is space, add --ignore-space",
			id, n>>20, v.Name(), keptBytes>>20)
	}
	if q.DryRun {
		return r, nil
	}
	order := writers.Rollback{Name: undo, To: record.Seq(r.To.Seq), AcceptLoss: q.AcceptLoss}.Begin()
	if disconnect {
		order.Bars = users.Bars()
		err = v.CommitChecked(ctx, order, precondition.For(r.To.Name))
	} else {
		err = v.CommitUnused(ctx, order, precondition.For(r.To.Name), &users)
	}
	if err != nil {
		return r, err
	}
	r.Undo = order.Name
	if earlier != nil {
		r.Undo = earlier.Undo()
		if r.Undo == r.To.Name {
			r.Undo = ""
		}
		// End the earlier rollback explicitly, which also removes its snapshot if that is inconsistent.
		if err := v.CommitChecked(ctx, earlier.End(), nil); err != nil {
			// Only a warning, because the new rollback has begun.
			v.Warn("an earlier rollback, which a new rollback has replaced, could not be marked as ended", "snapshot", earlier.Name, "err", err)
		}
	}
	return r, awaitRollback(ctx, v, order.Name, &r)
}

// checkReadable refuses a rollback that would stall at damaged old content, and so keep all clients out. It reads
// everything that the rollback will write. A dry run must be quick, and reads only if there is a sign of damage.
func checkReadable(ctx context.Context, v *volume.Volume, back *pointintime.Reader, q *client.RollbackRequest, r *client.RollbackReport, silent []string) error {
	if q.DryRun && !q.AcceptLoss && !slices.ContainsFunc(v.PointInTime().Snapshots(), func(b snapshot.Snapshot) bool { return b.Damaged }) {
		return nil
	}
	lost, err := findLost(ctx, v, back, r.Bytes)
	if err != nil {
		return fmt.Errorf("%w: nothing was changed, because %s of %s cannot be read: %v", replica.ErrRefused, back.Name, v.Name(), err)
	}
	r.LostBytes = lost.bytes
	for _, x := range lost.list {
		r.Lost = append(r.Lost, client.DifferentExtent{Offset: x.Lo, Length: x.Len()})
	}
	if lost.bytes == 0 || q.AcceptLoss {
		return nil
	}
	next := "choose another from `" + finding.Run("snapshot list", v.Name()).Text + "`; or, to go back with zeroes in their place, add --accept-loss"
	if len(silent) > 0 {
		next = "start " + strings.Join(silent, " and ") + ", which may have them; or " + next
	}
	return fmt.Errorf("%w: nothing was changed, because %s of %s is damaged: %v; %s", replica.ErrRefused, back.Name, v.Name(), &lost, next)
}

// isNow reports whether at means the present.
func isNow(at string, now time.Time) bool {
	m, err := client.ParseMoment(at, now)
	return err == nil && m.Seq == 0 && !m.Time.Before(now)
}

// awaitRollback waits until the rollback with that undo snapshot completes or stalls.
func awaitRollback(ctx context.Context, v *volume.Volume, name string, r *client.RollbackReport) error {
	for !r.Done && clock.Sleep(ctx, rollbackPoll) {
		b := v.PendingRollback()
		if b != nil && b.Name != name {
			return finding.Errorf("%w: the rollback began, but another command now takes %s back to record number %d; see `%v`", replica.ErrIncomplete, v.Name(), b.To, finding.Run("status", v.Name()))
		}
		r.Done = b == nil
		if stall := v.Local().RollbackStall; !r.Done && stall != nil && stall.Name == name && stall.Repeated {
			break // stop waiting; the volume's status shows why the rollback stalls
		}
	}
	return nil
}

// undoName returns an unused name for the undo snapshot.
func undoName(now time.Time, all *client.VolumeSnapshots) string {
	name := "before-rollback-" + now.UTC().Format("20060102-150405")
	for i, try := 2, name; ; i++ {
		if !slices.ContainsFunc(all.Snapshots, func(b client.Snapshot) bool { return b.Name == try }) {
			return try
		}
		try = fmt.Sprintf("%s-%d", name, i)
	}
}

// shortOf returns the in-sync servers that have space for fewer than bytes, with their space. Servers that did
// not report are assumed to have enough.
func shortOf(free map[string]int64, inSync []roster.Server, bytes int64) map[string]int64 {
	short := map[string]int64{}
	for _, s := range inSync {
		if n, reported := free[s.ID.String()]; reported && n < bytes {
			short[s.ID.String()] = n
		}
	}
	return short
}

// least returns the server with the least space, or "".
func least(short map[string]int64) (id string, free int64) {
	for s, n := range short {
		if id == "" || n < free || n == free && s < id {
			id = s
			free = n
		}
	}
	return id, free
}
