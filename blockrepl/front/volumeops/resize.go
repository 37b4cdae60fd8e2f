package volumeops

import (
	"cmp"
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: volume resize. Does: chooses the server, and tells the clients afterwards. Goes to: package populate.

// resize grows v. If a member is away, it leaves the request to the master, because only the master can judge that.
func (s *service) resize(ctx context.Context, v *volume.Volume, q client.ResizeRequest) (client.ResizeReport, error) {
	r, err := s.populate.Resize(ctx, v, q)
	if !client.IsRefusal(err) || fault.KindOf(err).Cause != client.CauseUnavailable || operation.InputOf(ctx).Query.Has(relay.Passed) {
		return r, err
	}
	if master := v.State().Epoch.Server; master != s.host.Server.ID() && s.host.Server.Passes(master) {
		return r, &replica.ElsewhereError{Server: master}
	}
	return r, err
}

// announceSize disconnects those of this server's clients that learn a new size by reconnecting.
func (s *service) announceSize(in *operation.Input) {
	if want := in.Body.(*client.VolumeResource); s.host.Reconnect != nil && want.SizeBytes != nil {
		s.host.Reconnect(client.ReconnectRequest{Volume: cmp.Or(want.Name, in.Target.Name), SizeBytes: *want.SizeBytes})
	}
}
