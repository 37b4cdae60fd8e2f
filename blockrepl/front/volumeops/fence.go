package volumeops

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// fence reports a client's highest fencing token. If q.Token is set, fence first raises the token to that value, so
// that the client's connections with lower tokens can no longer write.
func (s *service) fence(ctx context.Context, v *volume.Volume, q client.FenceRequest) (out client.FenceReport, err error) {
	if q.Client, err = identityOf(q.Client); err != nil {
		return out, err
	}
	if err := s.onlyOnMaster(ctx, v); err != nil {
		return out, err
	}
	if q.Token != 0 {
		if err := v.Fence(ctx, q.Client, q.Token); err != nil {
			return out, err
		}
	}
	out.Volume = v.Name()
	if out.Token, err = v.Token(ctx, q.Client); err != nil {
		return out, err
	}
	out.TakenBy, err = v.TakenBy(ctx, q.Client, out.Token)
	return out, err
}

// onlyOnMaster sends a request on to the master, because another copy may be resyncing.
func (s *service) onlyOnMaster(ctx context.Context, v *volume.Volume) error {
	status, err := s.host.Server.ServingStatus(ctx, v)
	if err != nil {
		return err
	}
	if master := status.Config.Master(); master != s.host.Server.ID() && !master.IsZero() {
		return &replica.ElsewhereError{Server: master}
	}
	return nil
}

// release frees the volume of a client whose host is dead.
func (s *service) release(ctx context.Context, v *volume.Volume, q client.ReleaseRequest) (out client.ReleaseReport, err error) {
	if err := s.onlyOnMaster(ctx, v); err != nil {
		return out, err
	}
	out.Volume = v.Name()
	out.Clients, err = v.Free(ctx, q.Disconnect, q.DryRun)
	return out, err
}

// admitClient lifts the bar on a client's name.
func (s *service) admitClient(ctx context.Context, v *volume.Volume, q client.AdmitRequest) (out client.AdmitReport, err error) {
	identity, err := identityOf(q.Client)
	if err != nil {
		return out, err
	}
	out.Volume = v.Name()
	inherited := writers.InheritanceOf(identity, s.host.Server.Directory().Metadata().InheritedBars(v.Name(), v.UUID()))
	out.WasBarred, out.Token, err = v.Admit(ctx, identity, inherited, q.DryRun)
	return out, err
}

// identityOf returns the identity of the client that a request names.
func identityOf(name string) (string, error) {
	if !client.ValidClient(name) {
		return "", fmt.Errorf("%w: client %q: want 1 to %d printable characters", server.ErrBadRequest, name, client.ClientMax)
	}
	return writers.ClientIdentity(name), nil
}
