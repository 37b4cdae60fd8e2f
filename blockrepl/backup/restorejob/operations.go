package restorejob

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: every step of a restore. Does: calls the step's operation. Goes to: package operation.

// Operations are the steps of a restore. A *client.Client has them too, so that a test can script the answers.
type Operations interface {
	ClusterStatus(ctx context.Context, detail string) (client.ClusterStatus, error)
	StatusOf(ctx context.Context, q client.StatusQuery) (client.ClusterStatus, error)
	Restored(ctx context.Context, volume string) (client.Restored, error)
	Create(ctx context.Context, volume string, q client.CreateRequest) (client.CreateReport, error)
	Set(ctx context.Context, volume string, q client.SetRequest) (client.SetReport, error)
	Rename(ctx context.Context, volume string, q client.RenameRequest) (client.RenameReport, error)
	Remove(ctx context.Context, volume string, q client.RemoveRequest) (client.RemoveReport, error)
	PlanRestore(ctx context.Context, volume string, q client.FromArchiveRequest) (client.FromArchiveReport, error)
	FromArchive(ctx context.Context, volume string, q client.FromArchiveRequest) (client.FromArchiveReport, error)
}

// Reach returns the operations that run on one server, and address only the volume with that uuid. Either may be "".
// An operation is forwarded to the volume's master only if server is "".
type Reach func(server, uuid string) Operations

// OnHost returns the Reach that calls the operations of h with the identity in each call's context.
func OnHost(h *operation.Host) Reach {
	return func(server, uuid string) Operations {
		at := operation.At{ID: directory.ParseUUID(uuid), Step: true}
		at.Server, _ = record.ParseServerID(server) // like uuid, it is "" or comes from a server's report
		return caller{operation.Volumes{Host: h, At: at}}
	}
}

// The operations that this package calls.
var (
	restoredOp = operation.RefTo[operation.None, client.Restored]("GET /v1/volumes/{name}/restored")
	planOp     = operation.RefTo[client.FromArchiveRequest, client.FromArchiveReport]("POST /v1/volumes/{name}/plan-restore")
	restoreOp  = operation.RefTo[client.FromArchiveRequest, client.FromArchiveReport]("backup restore")
)

// caller implements Operations with Go calls.
type caller struct{ operation.Volumes }

func (c caller) on(volume string) operation.At {
	c.At.Volume = volume
	return c.At
}

func (c caller) ClusterStatus(ctx context.Context, detail string) (client.ClusterStatus, error) {
	return c.StatusOf(ctx, client.StatusQuery{Detail: detail})
}

func (c caller) StatusOf(ctx context.Context, q client.StatusQuery) (client.ClusterStatus, error) {
	status := c.Host.VisibleStatus(ctx, q)
	return status, ctx.Err() // an interrupted poll shows running servers as lost
}

func (c caller) Restored(ctx context.Context, volume string) (client.Restored, error) {
	return operation.Call(ctx, c.Host, restoredOp, c.on(volume), operation.None{})
}

func (c caller) PlanRestore(ctx context.Context, volume string, q client.FromArchiveRequest) (client.FromArchiveReport, error) {
	return operation.Call(ctx, c.Host, planOp, c.on(volume), q)
}

func (c caller) FromArchive(ctx context.Context, volume string, q client.FromArchiveRequest) (client.FromArchiveReport, error) {
	return operation.Call(ctx, c.Host, restoreOp, c.on(volume), q)
}
