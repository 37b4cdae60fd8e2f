package team

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/team/quota"
	"github.com/blockrepl/blockrepl/blockrepl/team/tenancy"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// guards returns the objections to a limit above the ceiling of the volume's project. Calls between servers skip them, as
// for a standby that mirrors its source's options. The ceiling holds for such a volume anyway.
func (s *service) guards() map[string]operation.Guard {
	return map[string]operation.Guard{"volume create": s.checkCeilingsOfNew, "volume set": s.checkCeilings}
}

func (s *service) checkCeilingsOfNew(ctx context.Context, _ *volume.Volume, in *operation.Input) error {
	q := in.Body.(*client.VolumeResource)
	p, _ := s.host.Server.Directory().Metadata().ProjectOfName(in.Target.Name)
	return s.checkLimits(ctx, p, q.IOPS, q.BandwidthBytes)
}

// checkCeilings lets a PATCH repeat a limit that the volume has.
func (s *service) checkCeilings(ctx context.Context, v *volume.Volume, in *operation.Input) error {
	q, ok := in.Body.(*client.VolumeResource)
	if !ok {
		return nil
	}
	unlessPresent := func(want *int64, have int64) *int64 {
		if want != nil && *want == have {
			return nil
		}
		return want
	}
	iops, bandwidthBytes := v.State().Roster.Settings.Limits()
	return s.checkLimits(ctx, s.host.Server.Projects().Of(v), unlessPresent(q.IOPS, iops), unlessPresent(q.BandwidthBytes, bandwidthBytes))
}

func (s *service) checkLimits(ctx context.Context, p directory.Project, iops, bandwidthBytes *int64) error {
	if quota.IsExempt(ctx, s.host.Server.Directory().Metadata(), p) {
		return nil
	}
	return tenancy.CheckCeilings(p, iops, bandwidthBytes)
}
