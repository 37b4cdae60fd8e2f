// Package refill replaces the content of a volume with that of a snapshot (clone.go,
// rollback.go), an archive (restore.go) or a file (init.go). drill.go rehearses a restore.
//
// It connects to the volume as an ordinary client (writer.go), so its writes are numbered,
// replicated and fenced like any others. The exception is a volume that has not been created
// yet: init and restore write its image directly, and the servers of a clone's source copy it
// locally (clone_local.go). Old content is read through
// [timeline.LookBack], on whichever server has it.
//
// A volume records which clone or restore fills it (job.go, reserve.go), so that two commands never
// mix their content. An interrupted clone, restore or init is finished by repeating the command; an
// interrupted rollback is resumed by the next master.
package refill

import (
	"context"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/link/resync"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"golang.org/x/time/rate"
)

// Service runs these commands on one server. It is safe for concurrent use.
type Service struct {
	server  *server.Server
	limiter *rate.Limiter // shared by all clones and restores
	placing chan struct{} // held while a clone is placed
	running sync.Map      // id of a job, or name of a drill → its context.Context
}

// New returns the Service of a server, and registers it to carry out the server's rollbacks.
func New(server *server.Server) *Service {
	server.Host().OnRollback(runRollback)
	s := &Service{server: server, limiter: rate.NewLimiter(busyRate, chunkBytes), placing: make(chan struct{}, 1)}
	server.Storage().OnPartial(s.sweepPartial)
	return s
}

const (
	// busyRate limits all clones and restores of a server together while clients write to
	// other volumes, in bytes per second.
	busyRate = resync.BusyBytes
	// They also rest for restFactor times the duration of each write, up to restMax: disks may
	// be slower than busyRate, and each byte goes to a journal and an image on several servers.
	restFactor = 3
	restMax    = time.Second
)

// throttle slows a copy down while clients write to other volumes.
type throttle struct {
	busy    func() bool
	limiter *rate.Limiter
}

func (s *Service) throttle(v *volume.Volume) throttle {
	return throttle{func() bool { return s.server.Host().BusyBeside(v) }, s.limiter}
}

// wait blocks until n more bytes may be copied.
func (t throttle) wait(ctx context.Context, n int64) error {
	for ; n > 0 && t.busy(); n -= chunkBytes {
		if err := t.limiter.WaitN(ctx, int(min(n, chunkBytes))); err != nil {
			return err
		}
	}
	return nil
}

// rest pauses in proportion to the duration of the work that started at since.
func (t throttle) rest(ctx context.Context, since time.Time) {
	if t.busy() {
		clock.Sleep(ctx, min(restFactor*time.Since(since), restMax))
	}
}
