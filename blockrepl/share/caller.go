package share

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The operations that this package calls.
var (
	showOp   = operation.RefTo[operation.None, client.ShareStatus]("GET " + sharePath)
	createOp = operation.RefTo[client.CreateShareRequest, client.ShareReport]("share create")
	setOp    = operation.RefTo[client.SetShareRequest, client.ShareReport]("share set")
	removeOp = operation.RefTo[client.RemoveShareRequest, client.ShareReport]("share remove")
)

// caller calls the operations on shares from Go. It implements nodelist.Shares.
type caller struct {
	host *operation.Host
	id   record.VolumeID // if set, the calls reach only this volume
}

func callerOf(in *operation.Input) caller { return caller{in.Host, in.At().ID} }

func (c caller) at(volume string) operation.At { return operation.At{Volume: volume, ID: c.id} }

func (c caller) Share(ctx context.Context, volume string) (client.ShareStatus, error) {
	return operation.Call(ctx, c.host, showOp, c.at(volume), operation.None{})
}

func (c caller) CreateShare(ctx context.Context, volume string, q client.CreateShareRequest) (client.ShareReport, error) {
	return operation.Call(ctx, c.host, createOp, c.at(volume), q)
}

func (c caller) SetShare(ctx context.Context, volume string, q client.SetShareRequest) (client.ShareReport, error) {
	return operation.Call(ctx, c.host, setOp, c.at(volume), q)
}

func (c caller) RemoveShare(ctx context.Context, volume string, q client.RemoveShareRequest) (client.ShareReport, error) {
	return operation.Call(ctx, c.host, removeOp, c.at(volume), q)
}
