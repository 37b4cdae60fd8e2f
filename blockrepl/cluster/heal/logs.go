package heal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/relocate"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: `disk upgrade`, and an image that has moved to another disk. Does: lists the copies whose logs have to follow
// their images. Goes to: package relocate, and the operator.

// CauseUpgrade is the cause of a move that takes a copy's log from the data directory to the disk of its image.
const CauseUpgrade = "upgrade"

// Log says where a copy has its log, snapshots, checksums and record of changes.
type Log struct {
	Image
	On string // the disk whose store has them
	To string // the disk to which they have to move, or ""
}

// logs returns nil until the server is upgraded, because no log may move before that.
func (h *Healer) logs() []Log {
	if h.Storage.HeldBack() {
		return nil
	}
	return h.Storage.Logs()
}

// logCopies describes the logs that have to move, for package relocate.
func (h *Healer) logCopies(logs []Log) (list []relocate.Copy) {
	for _, l := range logs {
		if l.To == "" {
			continue
		}
		c := relocate.Copy{ID: l.ID, Name: l.Name, Disk: l.On, LogTo: l.To, DataBytes: h.Storage.LogBytes(l)}
		if l.Kept != nil {
			c.Name = l.Kept.Name
		}
		if l.Failed {
			c.Unreadable = "the copy has failed"
		}
		list = append(list, c)
	}
	return list
}

// logsLeftOn returns the moves of the logs that are on a disk while their images are not. The data directory keeps the logs
// that have no other place.
func (h *Healer) logsLeftOn(disk string) []relocate.Copy {
	logs := slices.DeleteFunc(h.logs(), func(l Log) bool { return l.On != disk || l.Disk == disk })
	for i := 0; i < len(logs) && disk != placement.DefaultDisk; i++ {
		logs[i].To = cmp.Or(logs[i].To, placement.DefaultDisk)
	}
	return h.logCopies(logs)
}

// logMoves lists the moves of the given logs, whether or not the mover has planned them yet.
func (h *Healer) logMoves(logs []Log) (list []client.CopyMove) {
	copies := h.logCopies(logs)
	if len(copies) == 0 {
		return nil
	}
	for _, st := range relocate.Plan(h.Reservations.Forecast(record.VolumeID{}), copies, h.mover.Moves()) {
		m := localMove(h.ID, st)
		switch {
		case st.From == placement.DefaultDisk:
			m.Cause = CauseUpgrade
		case !slices.Contains(h.Storage.Draining(), st.From):
			m.Cause = roster.Balance.String()
		}
		list = append(list, m)
	}
	return list
}

// serveUpgrade lists the logs that have to leave the data directory. With q.On it lets them move.
func (h *Healer) serveUpgrade(_ context.Context, q DiskRequest) (r DiskReport, err error) {
	r.Upgrades = h.logMoves(slices.DeleteFunc(h.Storage.Logs(), func(l Log) bool { return l.On != placement.DefaultDisk }))
	if q.On && h.Storage.HeldBack() {
		defer h.diskJob.Wake()
		err = h.Storage.Upgrade()
	}
	return r, err
}

// UpgradeDisks tells one server, or all, to move the logs of their copies to the disks of the images. It serves
// client.Client.UpgradeDisks.
func (h *Healer) UpgradeDisks(ctx context.Context, q client.DiskUpgradeRequest) (out client.MoveReport, err error) {
	out.Moves = []client.CopyMove{}
	request := DiskRequest{On: !q.DryRun}
	if q.Server != "" {
		_, r, err := h.askDisk(ctx, q.Server, upgradeRoute, request)
		if err != nil {
			return out, err
		}
		out.Moves = append(out.Moves, r.Upgrades...)
	} else if err := h.upgradeAll(ctx, request, &out); err != nil {
		return out, err
	}
	for i := range out.Moves {
		if m := &out.Moves[i]; q.DryRun && m.State == client.MoveWaiting {
			m.State = client.MovePlanned
		}
	}
	slices.SortFunc(out.Moves, func(a, b client.CopyMove) int {
		return cmp.Or(cmp.Compare(a.Volume, b.Volume), cmp.Compare(a.From, b.From))
	})
	return out, nil
}

// upgradeAll refuses unless all servers are known to run this release, because the operator may still want to go back. It
// names the servers that fail afterwards as silent.
func (h *Healer) upgradeAll(ctx context.Context, q DiskRequest, out *client.MoveReport) error {
	var servers []record.ServerID
	for _, s := range h.Servers.View() {
		if !s.Door {
			servers = append(servers, s.ID)
		}
	}
	replies := askAll(ctx, h, upgradeRoute, servers, DiskRequest{})
	for _, r := range replies {
		if _, old := errors.AsType[*relay.UnsupportedError](r.Err); old {
			return fault.Because(client.CauseState, fmt.Errorf("server %s runs an older release: upgrade it first, or name another server", r.From))
		}
		if r.Err != nil {
			return fault.Because(client.CauseUnavailable, fmt.Errorf("server %s does not answer: start it first, or name another server", r.From))
		}
	}
	if q.On {
		replies = askAll(ctx, h, upgradeRoute, servers, q)
	}
	for _, r := range replies.Answers() {
		out.Moves = append(out.Moves, r.Upgrades...)
	}
	out.Silent = replies.Failed()
	return nil
}
