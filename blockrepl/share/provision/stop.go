package provision

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: share stop and share start, on the volume's master. Does: checks a stop like a removal, and a start like a
// creation, but keeps the share's definition. Goes to: the directory, from which the gateways learn of it.

// IsStopped reports whether a volume has a stopped share, as far as this server knows. It does not block.
func (s *Service) IsStopped(id record.VolumeID) bool {
	d := sharemeta.EntryIn(s.dir.Metadata(), id).Definition
	return d != nil && d.Stopped
}

// Stop takes a share off its gateway. It returns a *replica.ElsewhereError unless this server is the volume's master.
func (s *Service) Stop(ctx context.Context, v *volume.Volume, q client.StopShareRequest) (r client.ShareReport, err error) {
	id := v.UUID()
	d, share, err := s.stoppable(ctx, v, q.NoMajority)
	if err != nil {
		return r, err
	}
	removal := client.RemoveShareRequest{Disconnect: q.Disconnect}
	status := s.statusWithClients(ctx, id, removal)
	if err := checkNoClients(&status, removal); err != nil {
		return r, err
	}
	r = client.ShareReport{ShareStatus: client.ShareStatus{Share: share, State: client.ShareStopped}, Already: d.Stopped}
	if q.DryRun {
		return r, nil
	}
	if err := s.storeStopped(ctx, id, d, true, q.NoMajority); err != nil {
		return r, err
	}
	if !r.Already {
		s.emit(client.EventShareStopped, share, "the share was stopped")
	}
	if err := awaitDetachment(ctx, v); err != nil {
		return r, finding.Errorf("%w: share %s is stopped, but its gateway may still hold the volume: %v; see `%v`", replica.ErrIncomplete, r.Volume, err, finding.Run("status", r.Volume))
	}
	return r, nil
}

// Start ends the stop of a share. It returns a *replica.ElsewhereError unless this server is the volume's master.
func (s *Service) Start(ctx context.Context, v *volume.Volume, q client.StartShareRequest) (r client.ShareReport, err error) {
	id := v.UUID()
	d, share, err := s.stoppable(ctx, v, q.NoMajority)
	if err != nil {
		return r, err
	}
	r.Already = !d.Stopped
	if d.Stopped {
		if err := s.prepareStart(ctx, v, d, q); err != nil {
			return r, err
		}
	}
	if !q.DryRun {
		if err := s.storeStopped(ctx, id, d, false, q.NoMajority); err != nil {
			return r, err
		}
		if !r.Already {
			s.emit(client.EventShareStarted, share, "the share was started")
		}
	}
	var why string
	r.ShareStatus, why, _ = s.awaitServed(ctx, id, q.NoWait || q.DryRun)
	if why != "" {
		return r, finding.Errorf("%w: share %s is started, but no gateway serves it: %s; see `%v`", replica.ErrIncomplete, share.Volume, why, finding.Run("share show", share.Volume))
	}
	return r, nil
}

// prepareStart runs the checks of a creation, because the volume and the network may have changed during the stop.
func (s *Service) prepareStart(ctx context.Context, v *volume.Volume, d *sharemeta.ShareDefinition, q client.StartShareRequest) error {
	c := &creation{Service: s, v: v, planned: *d, q: client.CreateShareRequest{ShareSpec: d.ShareSpec, Secret: d.Secret, ClientsStopped: q.ClientsStopped}}
	if _, err := c.check(ctx); err != nil || q.DryRun {
		return err
	}
	// The gateways may have taken minutes to answer.
	return cmp.Or(v.CheckConsistent(), checkUnused(ctx, v), c.checkEarlierClients(ctx))
}

// stoppable returns the share of v, if the sender may stop and start it on this server.
func (s *Service) stoppable(ctx context.Context, v *volume.Volume, force bool) (d *sharemeta.ShareDefinition, share client.Share, err error) {
	if err := s.checkMaster(ctx, v); err != nil {
		return nil, share, err
	}
	share, err = s.change(ctx, v.UUID(), force, true, func(was *sharemeta.ShareDefinition) (*sharemeta.ShareDefinition, error) {
		d = was
		return was, s.checkCreated(v.UUID())
	})
	if err == nil && (sharespec.IsForNodes(&share) || d.SharedVolume) { // on a shared volume, a repair would not fence the gateway
		err = fmt.Errorf("%w: share %s belongs to a Kubernetes claim; stop the claim's pods, which removes the share", replica.ErrRefused, share.Volume)
	}
	return d, share, err
}

// storeStopped stores even a share that is as wanted, because an earlier command may have reached only a minority. checked
// is the definition that the command's checks have seen.
func (s *Service) storeStopped(ctx context.Context, id record.VolumeID, checked *sharemeta.ShareDefinition, stopped, force bool) error {
	_, err := s.change(ctx, id, force, false, func(was *sharemeta.ShareDefinition) (*sharemeta.ShareDefinition, error) {
		if !was.Created.Equal(checked.Created) || was.Stopped != checked.Stopped && was.Stopped != stopped {
			return nil, fmt.Errorf("%w: another command has changed the share meanwhile; repeat this one", replica.ErrRefused)
		}
		if err := sharespec.CheckUnsealed(was.Kind); err != nil { // a newer version of this copy would displace the whole one
			return nil, fmt.Errorf("%w: %w", replica.ErrRefused, err)
		}
		d := *was
		d.Stopped = stopped
		return &d, nil
	})
	return err
}

// awaitDetachment returns once no gateway is attached to v. Unlike a removal, it also waits for a gateway that does not
// report, because the operator stops a share in order to use its volume.
func awaitDetachment(ctx context.Context, v *volume.Volume) error {
	ctx, cancel := context.WithTimeout(ctx, withdrawalWait)
	defer cancel()
	for {
		users, err := v.AwaitUsers(ctx, true)
		gateways := slices.DeleteFunc(users.Names(), func(name string) bool { return !strings.HasPrefix(name, client.ShareClientPrefix) })
		if err != nil || len(gateways) == 0 {
			return err
		}
		if !clock.Sleep(ctx, 4*servedPoll) {
			return fmt.Errorf("client %s is attached", gateways[0])
		}
	}
}
