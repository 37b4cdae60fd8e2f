package heal

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/relocate"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: `disk drain`, at any server. Does: passes the command to the disk's server, and merges that server's
// report with those of the masters. Goes to: the operator.

// askDisk sends a request about a disk to its server.
func (h *Healer) askDisk(ctx context.Context, server string, rt relay.Route[DiskRequest, DiskReport], q DiskRequest) (id record.ServerID, r DiskReport, err error) {
	id, link, err := h.server(server)
	switch {
	case err != nil:
		return id, r, err
	case link.Door:
		return id, r, fmt.Errorf("%w: server %s is only a door (proxy), and has no disks", lifecycle.ErrNotFound, id)
	case !link.Linked():
		return id, r, fault.Because(client.CauseUnavailable, finding.Errorf("server %s is away: start it first; if it is gone for good, type `%v`", id, finding.Run("server heal", id.String(), "--all-volumes")))
	}
	r, err = ask(ctx, h, rt, id, q)
	return id, r, err
}

// DrainDisk tells a server to move all copies off one of its disks, or to stop doing so. A dry run only returns the
// planned moves. It serves client.Client.DrainDisk.
func (h *Healer) DrainDisk(ctx context.Context, q client.DiskDrainRequest) (out client.MoveReport, err error) {
	out.Moves = []client.CopyMove{}
	if !q.DryRun {
		_, _, err = h.askDisk(ctx, q.Server, drainDiskRoute, DiskRequest{Name: q.Disk, On: !q.Undo})
		return out, err
	}
	id, disk, err := h.askDisk(ctx, q.Server, diskRoute, DiskRequest{Name: q.Disk})
	if err != nil || q.Undo {
		return out, err
	}
	var all Report
	var plan []client.CopyMove
	if disk.leaves() {
		all, _, out.Silent = h.collect(ctx, Query{Member: id, Plan: true})
		plan = h.planLeaving(ctx, q.Server, roster.Drain, all.Led, func(v Led) bool {
			return slices.ContainsFunc(disk.Copies, func(c relocate.Status) bool { return c.ID == v.ID && c.Obstacle != "" })
		})
	}
	out.Moves = disk.moves(id, &all, plan)
	out.Removed = disk.Kept
	for i := range out.Moves {
		if m := &out.Moves[i]; m.State != client.MoveBlocked {
			m.State = client.MovePlanned
		}
	}
	return out, nil
}

// diskMoves lists the moves of the copies that are still on one disk of a server. A server that is away is reported as
// silent, not as an error, because the drain continues after its restart.
func (h *Healer) diskMoves(ctx context.Context, server, name string) (out client.MoveReport, err error) {
	if _, link, err := h.server(server); err == nil && !link.Linked() {
		return client.MoveReport{Moves: []client.CopyMove{}, Silent: []string{server}}, nil
	}
	id, disk, err := h.askDisk(ctx, server, diskRoute, DiskRequest{Name: name})
	if err != nil {
		return out, err
	}
	var all Report
	if disk.leaves() {
		all, _, out.Silent = h.collect(ctx, Query{Member: id})
	}
	out.Moves = disk.moves(id, &all, all.ledMoves(id, true))
	out.Removed = disk.Kept
	for i := 0; i < len(out.Moves) && !disk.Draining; i++ {
		m := &out.Moves[i]
		m.State = client.MoveBlocked
		m.Reason = "the disk is not being drained"
		m.Next = finding.Run("disk drain", server+"/"+name).Text
	}
	return out, nil
}

// leaves reports whether any copy on the disk must move to another server, because no other disk of its server can take
// it.
func (r *DiskReport) leaves() bool {
	return slices.ContainsFunc(r.Copies, func(c relocate.Status) bool { return c.Obstacle != "" })
}

// moves returns an entry for each copy on the disk. elsewhere has the moves to other servers.
func (r *DiskReport) moves(server record.ServerID, all *Report, elsewhere []client.CopyMove) []client.CopyMove {
	list := []client.CopyMove{}
	elsewhere = append(elsewhere, all.unled(server.String())...)
	for _, c := range r.Copies {
		m := localMove(server, c)
		switch i := slices.IndexFunc(elsewhere, func(o client.CopyMove) bool { return o.Volume == c.Volume }); {
		case c.Obstacle == "":
		case i < 0 && all.Volumes != nil:
			m.Reason = "it is a former copy; " + m.Reason
			m.Next = finding.Run("volume remove", c.Volume, "--copy", server.String()).Text
		case i >= 0:
			m = elsewhere[i]
			if m.From == server.String() {
				m.FromDisk = c.From
			}
			if m.State == client.MoveBlocked {
				m.Reason = c.Obstacle + "; " + m.Reason
			}
		}
		list = append(list, m)
	}
	for _, name := range r.Strays {
		m := localMove(server, relocate.Status{Volume: name, From: r.Name, Obstacle: "no running volume uses this image"})
		m.Next = "wait if a clone is being made; otherwise see: " + finding.Run("status").Text
		list = append(list, m)
	}
	slices.SortFunc(list, func(a, b client.CopyMove) int { return cmp.Compare(a.Volume, b.Volume) })
	return list
}

// localMove describes a move between two disks of a server.
func localMove(server record.ServerID, st relocate.Status) client.CopyMove {
	m := copyMove(st.Volume, roster.Move{From: server, To: server, Cause: roster.Drain}, client.MoveWaiting)
	m.FromDisk = st.From
	m.ToDisk = st.To
	m.DataBytes = st.DataBytes
	m.LeftSeconds = st.LeftSeconds
	if st.Requested {
		m.Cause = roster.Balance.String()
	}
	if st.Obstacle != "" {
		m.State = client.MoveBlocked
		m.Reason = st.Obstacle
		m.To = ""
		m.ToDisk = ""
	} else if st.Running {
		m.State = client.MoveRunning
	}
	return *m
}
