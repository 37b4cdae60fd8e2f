package restorejob

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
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
	return func(server, uuid string) Operations { return caller{host: h, server: server, uuid: uuid} }
}

// The operations that this package calls.
var (
	restoredOp = operation.RefTo[operation.None, client.Restored]("GET /v1/volumes/{name}/restored")
	planOp     = operation.RefTo[client.FromArchiveRequest, client.FromArchiveReport]("POST /v1/volumes/{name}/plan-restore")
	restoreOp  = operation.RefTo[client.FromArchiveRequest, client.FromArchiveReport]("backup restore")
)

// caller implements Operations with Go calls.
type caller struct {
	host         *operation.Host
	server, uuid string
}

// volumes returns the calls of c, whose At suits any operation.
func (c caller) volumes() (v operation.Volumes, err error) {
	v = operation.Volumes{Host: c.host, At: operation.At{Step: true}}
	if c.server != "" {
		v.At.Server, err = record.ParseServerID(c.server)
	}
	if c.uuid != "" && err == nil {
		err = v.At.ID.UnmarshalText([]byte(c.uuid))
	}
	if err != nil {
		return v, operation.FailureOf(fmt.Errorf("%w: %w", server.ErrBadRequest, err))
	}
	return v, nil
}

func call[Report, Request any](ctx context.Context, c caller, op operation.Ref[Request, Report], volume string, q Request) (none Report, err error) {
	return change(ctx, c, func(v operation.Volumes, ctx context.Context, volume string, q Request) (Report, error) {
		v.At.Volume = volume
		return operation.Call(ctx, v.Host, op, v.At, q)
	}, volume, q)
}

func change[Report, Request any](ctx context.Context, c caller, do func(operation.Volumes, context.Context, string, Request) (Report, error), volume string, q Request) (none Report, err error) {
	v, err := c.volumes()
	if err != nil {
		return none, err
	}
	return do(v, ctx, volume, q)
}

func (c caller) ClusterStatus(ctx context.Context, detail string) (client.ClusterStatus, error) {
	return c.StatusOf(ctx, client.StatusQuery{Detail: detail})
}

func (c caller) StatusOf(ctx context.Context, q client.StatusQuery) (client.ClusterStatus, error) {
	status := c.host.VisibleStatus(ctx, q)
	return status, ctx.Err() // an interrupted poll shows running servers as lost
}

func (c caller) Restored(ctx context.Context, volume string) (client.Restored, error) {
	return call(ctx, c, restoredOp, volume, operation.None{})
}

func (c caller) Create(ctx context.Context, volume string, q client.CreateRequest) (client.CreateReport, error) {
	return change(ctx, c, operation.Volumes.Create, volume, q)
}

func (c caller) Set(ctx context.Context, volume string, q client.SetRequest) (client.SetReport, error) {
	return change(ctx, c, operation.Volumes.Set, volume, q)
}

func (c caller) Rename(ctx context.Context, volume string, q client.RenameRequest) (client.RenameReport, error) {
	return change(ctx, c, operation.Volumes.Rename, volume, q)
}

func (c caller) Remove(ctx context.Context, volume string, q client.RemoveRequest) (client.RemoveReport, error) {
	return change(ctx, c, operation.Volumes.Remove, volume, q)
}

func (c caller) PlanRestore(ctx context.Context, volume string, q client.FromArchiveRequest) (client.FromArchiveReport, error) {
	return call(ctx, c, planOp, volume, q)
}

func (c caller) FromArchive(ctx context.Context, volume string, q client.FromArchiveRequest) (client.FromArchiveReport, error) {
	q.CheckSpace = !q.IgnoreSpace
	return call(ctx, c, restoreOp, volume, q)
}
