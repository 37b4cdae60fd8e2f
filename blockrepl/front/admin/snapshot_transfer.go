package admin

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/transfer"
)

// Comes from: package transfer. Does: reports the snapshots that this server lacks. Goes to: the status.

// snapshots adds to the status the named snapshots that this server lacks. It adds nothing unless the volume is healthy
// or degraded. During a resync, for example, the snapshots are still being copied, like the image.
func (t *diagnosis) snapshots(found []transfer.Finding) {
	if t.State != client.StateHealthy && t.State != client.StateDegraded {
		return
	}
	for _, f := range found {
		next := f.Next
		if f.Next.Text != "" {
			t.State = client.StateDegraded
			next.Text = t.say.Text(f.NextAt+"%s", next.Text)
		}
		t.add(finding.MissingSnapshot, t.say.Text(f.WhyAt+"%s", f.Why), next)
	}
}
