package server

import (
	"context"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	// finishWait is the timeout of Finish. finishPause is how long Finish waits before it tries all servers again.
	finishWait  = 30 * time.Second
	finishPause = 100 * time.Millisecond
)

// Finish sets options of a volume that has just been created or populated. It tries the volume's servers in turn, until
// one of them accepts the command.
func (s *Server) Finish(ctx context.Context, name string, id record.VolumeID, servers []record.ServerID, values option.Values) (err error) {
	ctx, cancel := context.WithTimeout(ctx, finishWait)
	defer cancel()
	for len(values) > 0 {
		for _, server := range servers {
			_, failure := SetRoute.On(name, id).Command(ctx, s.Relay, server, values.Set())
			if failure == nil {
				return nil
			}
			if client.IsPermanent(failure) || err == nil {
				err = failure
			}
		}
		if client.IsPermanent(err) || !clock.Sleep(ctx, finishPause) {
			return fmt.Errorf("%w: volume %s exists, but lacks some options: %v; set them: %s", replica.ErrIncomplete, name, err, values.Command(name))
		}
	}
	return nil
}
