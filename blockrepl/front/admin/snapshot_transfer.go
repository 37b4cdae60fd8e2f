package admin

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/transfer"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the status, and member remove. Does: asks package transfer about the snapshots.
// Goes to: their answers.

// snapshots adds to the status the named snapshots that this server lacks. It adds nothing unless the volume is healthy
// or degraded. During a resync, for example, the snapshots are still being copied, like the image.
func (t *diagnosis) snapshots(found []transfer.Finding) {
	if t.State != client.StateHealthy && t.State != client.StateDegraded {
		return
	}
	for _, f := range found {
		next := ""
		if f.Next != "" {
			t.State, next = client.StateDegraded, t.say.Text(f.NextAt+"%s", f.Next)
		}
		t.add(finding.MissingSnapshot, t.say.Text(f.WhyAt+"%s", f.Why), finding.Quote(next))
	}
}

// checkSnapshots refuses to remove the last copy that has a snapshot's content. With accept, or if that copy does not
// answer, it returns a warning instead. accept does not cover a held snapshot, because only a command that names a held
// snapshot may remove it. Role 0 removes the server.
func checkSnapshots(ctx context.Context, v *volume.Volume, id record.ServerID, role roster.Role, accept bool) (warning string, err error) {
	status, err := v.StatusSoon(ctx)
	m, member := status.Config.Member(id)
	if err != nil || !status.Serving || !member || id == status.Self || m.Role == roster.Witness || role != 0 && role != roster.Witness {
		return "", err
	}
	switch lost, held, sure := v.SnapshotTransfer().LostWithout(ctx, id); {
	case lost == "":
		return "", nil
	case !sure:
		return fmt.Sprintf("%s may be the last server with the content of %s", id, lost), nil
	case held != "":
		return "", fmt.Errorf("%w: only %s has the content of the held %s; wait until `blockrepl snapshot list %s` shows another server, or give it up first: blockrepl snapshot remove %[4]s@NAME",
			replica.ErrRefused, id, held, v.Name())
	case accept:
		return fmt.Sprintf("this loses %s, whose content no other copy has", lost), nil
	default:
		return "", fmt.Errorf("%w: only %s has the content of %s; wait until `blockrepl snapshot list %s` shows another server, or add --yes to accept the loss",
			replica.ErrRefused, id, lost, v.Name())
	}
}
