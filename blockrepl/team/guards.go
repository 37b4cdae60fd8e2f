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
	q := in.Body.(*client.CreateRequest)
	p, _ := s.host.Server.Directory().Metadata().ProjectOfName(in.Target.Name)
	return s.checkLimits(ctx, p, &q.IOPS, &q.BandwidthBytes)
}

func (s *service) checkCeilings(ctx context.Context, v *volume.Volume, in *operation.Input) error {
	q := in.Body.(*client.SetRequest)
	return s.checkLimits(ctx, s.host.Server.Projects().Of(v), q.IOPS, q.BandwidthBytes)
}

func (s *service) checkLimits(ctx context.Context, p directory.Project, iops, bandwidthBytes *int64) error {
	if quota.IsExempt(ctx, s.host.Server.Directory().Metadata(), p) {
		return nil
	}
	return tenancy.CheckCeilings(p, iops, bandwidthBytes)
}
