package web

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// This file has the planners of the commands for a server or a disk.

// forCluster wraps a command that takes no volume, so that it has the signature that dryRun expects.
func forCluster[Request, Report any](send func(context.Context, Request) (Report, error)) func(context.Context, string, Request) (Report, error) {
	return func(ctx context.Context, _ string, q Request) (Report, error) { return send(ctx, q) }
}

// planDrain returns the planner for the verb drain or undrain, of a server or of one of its disks.
func planDrain(verb string) planner {
	return func(ctx context.Context, in *input, p *plan) (err error) {
		server := in.text("server")
		undo := verb == "undrain"
		if !undo {
			in.flags = append(in.flags, "--no-wait")
		}
		if in.Action.Subjects[0] == "disk" {
			q := client.DiskDrainRequest{Server: server, Disk: in.text("disk"), Undo: undo}
			p.Command = in.command("disk "+verb, server+"/"+q.Disk)
			_, err = dryRun(ctx, in, p, forCluster(in.api.at("").DrainDisk), "", &q, &q.DryRun)
			return err
		}
		q := client.DrainRequest{Server: server, Undo: undo}
		p.Command = in.command("server "+verb, server)
		_, err = dryRun(ctx, in, p, forCluster(in.api.at("").Drain), "", &q, &q.DryRun)
		return err
	}
}

// planCordon returns the planner for the verb cordon or uncordon.
func planCordon(verb string) planner {
	return func(ctx context.Context, in *input, p *plan) error {
		q := client.CordonRequest{Servers: []string{in.text("server")}, Undo: verb == "uncordon"}
		q.Undrain = q.Undo
		if !q.Undo {
			q.MaintenanceSeconds = in.seconds(maintenanceField)
		}
		p.Command = in.command("server "+verb, q.Servers...)
		_, err := dryRun(ctx, in, p, forCluster(in.api.at("").Cordon), "", &q, &q.DryRun)
		return err
	}
}

// BlockedMoves returns the moves that the dry run of a drain has found to be impossible.
func (p *plan) BlockedMoves() []client.CopyMove {
	r, _ := p.Report.(client.MoveReport)
	return slices.DeleteFunc(slices.Clone(r.Moves), func(m client.CopyMove) bool { return m.State != client.MoveBlocked })
}
