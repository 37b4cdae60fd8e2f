package share

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// guards returns the objections to the operations that replace a volume's content, or change its size.
func (s *service) guards() map[string]operation.Guard {
	return map[string]operation.Guard{"volume set": s.checkResize, "volume init": s.checkUnshared, "snapshot rollback": s.checkUnshared}
}

func (s *service) checkUnshared(_ context.Context, v *volume.Volume, _ *operation.Input) error {
	if v == nil { // the server that has the volume checks it
		return nil
	}
	return s.host.Server.Shares().CheckUnshared(v)
}

func (s *service) checkResize(_ context.Context, v *volume.Volume, in *operation.Input) error {
	q, ok := in.Body.(*client.VolumeResource)
	if !ok || q.SizeBytes == nil {
		return nil
	}
	return s.host.Server.Shares().CheckResize(v, *q.SizeBytes)
}
