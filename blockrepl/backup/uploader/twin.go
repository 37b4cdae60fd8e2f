package uploader

import (
	"context"
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
)

// Comes from: the server's heartbeat job. Does: remembers that a copy of this server runs beside it. Neither can tell
// which is the original, so neither gives up the other's records. Goes to: the status, the rounds and the proof.

var errTwin = errors.New("another running server has this server's identity and uses the same archive, so a restore may give its state; stop the copy of this machine, or cut it off from the archive's store")

// watchTwin records whether this server has a twin. When a twin comes or goes, all volumes read the archive again,
// because the twin may have abandoned their records.
func (s *Service) watchTwin(ctx context.Context, w *archive.HeartbeatWriter, o *Options) {
	lives, gone := w.CheckTwin(ctx)
	lived := s.hasTwin.Swap(lives)
	if lived == lives && !gone {
		return
	}
	for _, a := range s.archiversUsing(o) {
		a.auditWanted.Store(true)
	}
}
