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
	createOp = operation.RefTo[client.ShareSettings, client.ShareReport]("share create")
	setOp    = operation.RefTo[client.ShareSettings, client.ShareReport]("share set")
	removeOp = operation.RefTo[operation.None, client.ShareReport]("share remove")
)

// caller calls the operations on shares from Go. It implements nodelist.Shares.
type caller struct {
	host *operation.Host
	id   record.VolumeID // if set, the calls reach only this volume
}

func (c caller) at(volume string) operation.At { return operation.At{Volume: volume, ID: c.id} }

func (c caller) Share(ctx context.Context, volume string) (client.ShareStatus, error) {
	return operation.Call(ctx, c.host, showOp, c.at(volume), operation.None{})
}

// CreateShare sends the fields that the share of a claim has.
func (c caller) CreateShare(ctx context.Context, volume string, q client.CreateShareRequest) (client.ShareReport, error) {
	at := c.at(volume)
	at.Query = operation.Flags(map[operation.Parameter]bool{noWait: q.NoWait})
	return operation.Call(ctx, c.host, createOp, at, client.ShareSettings{Kind: q.Kind, Port: q.Port, FileSystem: q.FileSystem, Encrypted: &q.Encrypted,
		Initiators: q.Initiators, LeaseSeconds: &q.LeaseSeconds, Secret: &q.Secret})
}

func (c caller) SetShare(ctx context.Context, volume string, q client.SetShareRequest) (client.ShareReport, error) {
	return operation.Call(ctx, c.host, setOp, c.at(volume), q.Settings())
}

func (c caller) DeleteShare(ctx context.Context, volume string, q client.RemoveShareRequest) (client.ShareReport, error) {
	at := c.at(volume)
	at.Query = operation.Flags(map[operation.Parameter]bool{disconnect: q.Disconnect})
	return operation.Call(ctx, c.host, removeOp, at, operation.None{})
}
