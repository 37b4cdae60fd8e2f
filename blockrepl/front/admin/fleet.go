package admin

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the commands that drain, heal and level, and the placement options of other commands.
// Does: decodes and validates. Goes to: package heal.

func (d *API) level(h *heal.Healer, ctx context.Context, q client.LevelRequest) (client.MoveReport, error) {
	attached := map[[2]string]bool{}
	for _, v := range d.PollStatus(ctx, "").ClusterVolumes {
		for _, s := range v.Served {
			attached[[2]string{v.Name, s.Server}] = s.Clients > 0
		}
	}
	return h.Level(ctx, q, func(volume, server string) bool { return attached[[2]string{volume, server}] })
}

// fleetCommand returns the Handler of a command that the server's healer runs.
func fleetCommand[Body, Report any](d *API, what string, do func(*heal.Healer, context.Context, Body) (Report, error)) operation.Handler {
	return operation.Here(what, func(ctx context.Context, q Body) (Report, error) {
		report, err := do(d.server.Healer(), ctx, q)
		if err == nil {
			d.opt.Logger.Info("command done", "command", what, "request", fmt.Sprintf("%+v", q))
		}
		return report, err
	})
}

// checkNewMember refuses to add server id to the volume if that server is being drained. It accepts a server that is
// already a member.
func (d *API) checkNewMember(ctx context.Context, v *volume.Volume, id record.ServerID) error {
	status, err := v.StatusSoon(ctx)
	if _, member := status.Config.Member(id); member || err != nil {
		return err
	}
	return d.checkNotDraining(id)
}

func (d *API) checkNotDraining(ids ...record.ServerID) error {
	for _, id := range ids {
		if d.server.Healer().Profile(id).Draining {
			return fmt.Errorf("%w: server %s is being drained; first type `blockrepl server undrain %[2]s`", replica.ErrRefused, id)
		}
	}
	return nil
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
			next = finding.Quote(m.Next)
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
