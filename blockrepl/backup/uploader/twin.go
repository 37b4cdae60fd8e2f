package uploader

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

// Comes from: the server's heartbeat job. Does: remembers that a copy of this server runs beside it. Neither can tell
// which is the original, so neither gives up the other's records. Goes to: the status, the rounds and the proof.

var errTwin = errors.New("another running server has this server's identity and uses the same archive, so a restore may give its state; stop the copy of this machine, or cut it off from the archive's store")

// twinState says whether a copy of this server uses the archive. The heartbeat job owns mark and marked.
type twinState struct {
	lives  atomic.Bool
	mark   datadir.TwinMark
	marked bool
}

// recallTwin adopts what the server knew before its restart. It must precede the first round, because a restarted
// master has a newer epoch, and so would abandon the twin's records at once.
func (s *Service) recallTwin(mark datadir.TwinMark) {
	s.twin.mark = mark
	s.twin.marked = mark.IsSet()
	s.twin.lives.Store(s.twin.marked)
}

// Twin returns an error while a running copy of this server uses its archive.
func (s *Service) Twin() error {
	if _, heard := s.bootState(); heard {
		return errOriginal
	}
	if s.twin.lives.Load() && s.Options() != nil {
		return errTwin
	}
	return nil
}

// watchTwin records whether this server has a twin. When a twin comes or goes, all volumes read the archive again,
// because the twin may have abandoned their records.
func (s *Service) watchTwin(ctx context.Context, w *archive.HeartbeatWriter, o *Options) {
	lives, gone := w.CheckTwin(ctx)
	lived := s.twin.lives.Swap(lives)
	if lives != s.twin.marked {
		err := s.twin.mark.Set(lives)
		if err == nil {
			s.twin.marked = lives
		} else if lived != lives { // each heartbeat tries again
			s.cluster.Logger.Warn("the data directory does not record whether a copy of this server uses the archive", "err", err)
		}
	}
	if lived == lives && !gone {
		return
	}
	for _, a := range s.archiversUsing(o) {
		a.auditWanted.Store(true)
	}
}
