package operation

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// ServeCommand serves a command that a peer sends on its own initiative, and logs the command's failure.
func ServeCommand[Request, Report any](h *Host, rt relay.Route[Request, Report], what string, do func(context.Context, Target, Request) (Report, error)) {
	rt.Serve(h.Server.Relay, func(ctx context.Context, q Request) (Report, error) {
		about := relay.CallOf(ctx).Volume
		report, err := do(ctx, Target{Name: about.Name, ID: about.ID}, q)
		if err != nil {
			h.Log.Warn(FailureMessage(err), "command", what, "volume", about.Name, "err", err)
		}
		return report, err
	})
}

// OnLocal adapts a command that needs the *volume.Volume on this server. The adapted command fails if this server lacks
// the volume.
func OnLocal[Request, Report any](h *Host, do func(context.Context, *volume.Volume, Request) (Report, error)) func(context.Context, Target, Request) (Report, error) {
	return func(ctx context.Context, t Target, q Request) (none Report, err error) {
		v, err := h.MustBeLocal(t)
		if err != nil {
			return none, err
		}
		return do(ctx, v, q)
	}
}

// ParseServer parses the id of a server in a request.
func ParseServer(name string) (record.ServerID, error) {
	id, err := record.ParseServerID(name)
	if err != nil {
		return id, fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	return id, nil
}
