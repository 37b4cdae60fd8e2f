package clusterops

import (
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the commands that drain, heal and level. Does: validates and logs them. Goes to: package heal.

func (s *service) level(h *heal.Healer, ctx context.Context, q client.LevelRequest) (client.MoveReport, error) {
	attached := map[[2]string]bool{}
	for _, v := range s.host.PollStatus(ctx, "").ClusterVolumes {
		for _, served := range v.Served {
			attached[[2]string{v.Name, served.Server}] = served.Clients > 0
		}
	}
	return h.Level(ctx, q, func(volume, server string) bool { return attached[[2]string{volume, server}] })
}

// drain adds to the plan of a drain the removed volumes that would stay on the server.
func (s *service) drain(h *heal.Healer, ctx context.Context, q client.DrainRequest) (client.MoveReport, error) {
	r, err := h.Drain(ctx, q)
	if err != nil || !q.DryRun || q.Undo {
		return r, err
	}
	id, _ := record.ParseServerID(q.Server) // Drain has checked it
	r.Removed, err = s.host.KeptBy(ctx, id)
	if err != nil && !slices.Contains(r.Silent, q.Server) {
		r.Silent = append(r.Silent, q.Server)
	}
	return r, nil
}

// fleetCommand returns the Handler of a command that the server's healer runs.
func fleetCommand[Body, Report any](s *service, what string, do func(*heal.Healer, context.Context, Body) (Report, error)) operation.Handler {
	return operation.Here(what, func(ctx context.Context, q Body) (Report, error) {
		report, err := do(s.host.Server.Healer(), ctx, q)
		if err == nil {
			s.host.Log.Info("command done", "command", what, "request", fmt.Sprintf("%+v", q))
		}
		return report, err
	})
}
