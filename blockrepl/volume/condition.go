package volume

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a server that is about to delete an image, rebuild a copy or hand a volume over. Does: reports the facts
// about this server's copy (its condition) that such a decision needs. The facts are separate from the operator's
// status, whose wording may change.

var conditionRoute = relay.Route[StatusQuery, client.VolumeStatus]{Path: "/peer/condition"}

// RoleNames has the names of the members' roles in a status.
var RoleNames = map[roster.Role]string{roster.Copy: client.RoleCopy, roster.Witness: client.RoleWitness, roster.Async: client.RoleAsync}

// Members returns a volume's members and their roles.
func Members(r *roster.Roster) []client.MemberStatus {
	list := []client.MemberStatus{}
	for _, m := range r.Members {
		list = append(list, client.MemberStatus{Server: m.ID.String(), Role: RoleNames[m.Role], Votes: m.Votes, InSync: r.HasInSync(m.ID)})
	}
	return list
}

// Conditions asks servers for the health of their copies of a volume. A server that lacks the volume answers with the
// zero status.
func (h *Host) Conditions(ctx context.Context, servers []record.ServerID, q StatusQuery, wait time.Duration) relay.Replies[client.VolumeStatus] {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	return conditionRoute.All(ctx, h.Relay, servers, q)
}

func (h *Host) serveCondition(ctx context.Context, q StatusQuery) (c client.VolumeStatus, _ error) {
	v := h.ByName(q.Volume)
	if v == nil {
		return c, nil
	}
	status, err := v.StatusSoon(ctx)
	if err != nil {
		// Report the scrub's findings even while the loop hangs, because a finding must stop a move.
		return client.VolumeStatus{State: client.StateFailed, Verify: v.Scrubber.Finding(), Scrub: v.Scrubber.Status()}, nil
	}
	here := v.Local()
	r := &status.Config.Roster
	c = client.VolumeStatus{UUID: status.Config.UUID.String(), State: here.adjustState(client.VolumeState(status.State), status.Role == wire.RoleMaster), SizeBytes: status.Size,
		Roster: Members(r), Verify: here.Verify, Scrub: here.Scrub, Snapshots: here.Snapshots, Resync: v.Resyncing(),
		Placement: &client.Placement{Tags: parse.List(r.Tags), HealAfterSeconds: int64(r.HealAfter.Seconds())}}
	if c.Snapshots == nil && (v.snapshotTransfers.ListUnknown() || v.SnapshotStore != nil && v.SnapshotStore.SyncWithin(ctx) != nil) {
		c.Snapshots = &client.SnapshotStatus{Missing: 1} // so that nobody discards snapshots on this copy's word
	}
	if v.SnapshotStore == nil && v.fault.onlyImage() { // a condition names only a disk that the server waits for
		if at := h.Disks.Locate(v.opt.Image); !at.Lost {
			c.Disk = &client.CopyDisk{Server: h.ID.String(), Disk: at.Disk}
		}
	}
	for _, m := range c.Roster {
		c.Members = append(c.Members, m.Server)
	}
	c.InSync = roster.Strings(roster.IDs(r.InSync))
	if status.Role == wire.RoleMaster {
		c.Role = "master"
	}
	if r.Move.Cause != 0 {
		c.Move = &client.CopyMove{From: r.Move.From.String(), To: r.Move.To.String()}
	}
	if bool(q.Space) && c.State != client.StateFailed { // the disk of a failed copy may hang
		c.Space = v.Space()
	}
	return c, nil
}

// adjustState adjusts the state machine's healthy or degraded state for local troubles. A full or hung disk, or a stalled
// rollback on the master, makes the state suspended. Missing files make it degraded.
func (l *Local) adjustState(state client.VolumeState, leads bool) client.VolumeState {
	switch {
	case state != client.StateHealthy && state != client.StateDegraded:
		return state
	case l.JournalFull || l.ImageFull || l.Hangs > 0 || leads && l.GoesBack && l.RollbackStall != nil:
		return client.StateSuspended
	case len(l.Missing) > 0:
		return client.StateDegraded
	}
	return state
}
