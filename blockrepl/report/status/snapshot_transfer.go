package status

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/transfer"
)

// Comes from: package transfer. Does: reports the snapshots that this server lacks. Goes to: the status.

// snapshots adds to the status the named snapshots that a copy lacks, which make the volume degraded. It adds nothing in a
// worse state. During a resync, for example, the snapshots are still being copied, like the image.
func (t *diagnosis) snapshots(found []transfer.Finding) {
	if t.State != client.StateHealthy && t.State != client.StateDegraded {
		return
	}
	for _, f := range found {
		t.State = client.StateDegraded
		next := f.Next
		if next.Text != "" {
			next.Text = t.say.Text(f.NextAt+"%s", next.Text)
		}
		t.add(finding.MissingSnapshot, t.say.Text(f.WhyAt+"%s", f.Why), next)
		t.list[len(t.list)-1].OnlyOn = roster.Strings(f.OnlyOn)
	}
}
