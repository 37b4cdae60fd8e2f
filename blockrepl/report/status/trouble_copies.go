package status

import (
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: the scrubs and the moves of a volume's copies. Does: turns them into findings. Goes to: the status.

// scrubbed adds the results of scrubs and repairs to the status.
func (t *diagnosis) scrubbed(here *volume.Local) {
	t.Verify = here.Verify
	t.Scrub = here.Scrub
	if t.State != client.StateHealthy && t.State != client.StateDegraded {
		return
	}
	degraded := func(why string, next client.Advice) {
		t.State = client.StateDegraded
		t.add(finding.Damage, t.say.Text("{at}%s", why), next)
	}
	if s := t.Scrub; s != nil && s.LostBytes > 0 {
		degraded(fmt.Sprintf("reads of %s fail, because no copy in sync has them intact", explain.Ranges(s.Lost, s.LostBytes)), explain.LostAdvice(t.VolumeStatus, t.say.Self.String()))
	}
	if x := t.Verify; x != nil {
		degraded(explain.Difference(x)+": "+explain.Verdict(x), explain.Remedy(t.VolumeStatus, t.say.Self, x))
	}
	if s := t.Scrub; s != nil && s.Rotting {
		degraded(fmt.Sprintf("the disk keeps damaging blocks; %d were repaired", s.RepairedBlocks), finding.Advise("replace the disk: %v", finding.Run("server drain", t.say.Self.String())))
	}
}

// move adds to the volume's status that a member is being replaced, or will be. The text omits exact times, so that the
// status command can group the volumes that have the same problem.
func (t *diagnosis) move(m *client.CopyMove) {
	if m == nil {
		return
	}
	next := finding.None
	text := m.From + " is queued for replacement"
	switch {
	case m.State == client.MoveBlocked:
		text = m.From + " is not being replaced: " + m.Reason
		if m.Next != "" {
			t.list = t.list.WithoutAdvice()
			next = m.Advice
		}
	case m.State == client.MoveRunning:
		text = m.To + " is replacing " + m.From
		if t.State == client.StateDegraded && m.Reason == "" {
			t.list = t.list.WithoutAdvice()
		}
		if m.Reason != "" {
			text += ", but " + m.Reason
		}
	case m.LeftSeconds > 0:
		text = fmt.Sprintf("%s will be replaced within %d min", m.From, (m.LeftSeconds+59)/60)
	}
	t.list = append(t.list, finding.New(finding.Replacement, text, next))
}
