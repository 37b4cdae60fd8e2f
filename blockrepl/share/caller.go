package share

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// caller calls the operations on shares from Go. It implements nodelist.Shares.
type caller struct {
	host *operation.Host
	id   record.VolumeID // if set, the calls reach only this volume
}

func callerOf(in *operation.Input) caller { return caller{in.Host, in.At().ID} }

func (c caller) at(volume string) operation.At { return operation.At{Volume: volume, ID: c.id} }

func (c caller) Share(ctx context.Context, volume string) (client.ShareStatus, error) {
	return operation.Call[client.ShareStatus](ctx, c.host, "GET "+sharePath, c.at(volume), operation.None{})
}

func (c caller) CreateShare(ctx context.Context, volume string, q client.CreateShareRequest) (client.ShareReport, error) {
	return operation.Call[client.ShareReport](ctx, c.host, "share create", c.at(volume), q)
}

func (c caller) SetShare(ctx context.Context, volume string, q client.SetShareRequest) (client.ShareReport, error) {
	return operation.Call[client.ShareReport](ctx, c.host, "share set", c.at(volume), q)
}

func (c caller) RemoveShare(ctx context.Context, volume string, q client.RemoveShareRequest) (client.ShareReport, error) {
	return operation.Call[client.ShareReport](ctx, c.host, "share remove", c.at(volume), q)
}
