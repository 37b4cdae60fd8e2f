package server

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

// Comes from: a volume for which this server is a witness. Does: runs it without an image until the operator
// makes the server a copy, then reopens it to be resynced. Goes to: the server's volume set.

// holdsNothing reports whether this server is a witness without data. A former copy keeps its data.
func (v *Volume) holdsNothing(saved *saved.Start) bool {
	if v.wantsImage || saved.Last.Seq != 0 {
		return false
	}
	if saved.Hard.State.IsZero() {
		return slices.Contains(v.opt.Witnesses, v.s.opt.ID)
	}
	m, ok := saved.Hard.State.Member(v.s.opt.ID)
	return ok && m.Role == roster.Witness
}

// openCopy replaces a witness volume with one that has an image.
func (s *Server) openCopy(v *Volume) {
	v.logr.Info("this server becomes a copy")
	s.background.Go(func() { // Stop cancels this before it ends the loops
		again := s.replaceWitness(v)
		for _, l := range s.links.Up() { // peers are waiting for replies to messages that the old volume dropped
			l.Close("a witness became a copy here")
		}
		if again != nil && again.openErr.Load() != nil {
			s.retryOpen(s.running, again)
		}
	})
}

// replaceWitness stops v before opening its successor, which must see everything v promised and accepted. It
// returns nil if the server is stopping or the volume was removed.
func (s *Server) replaceWitness(v *Volume) *Volume {
	var again *Volume
	s.links.Exchange(func() peer.Volume {
		if s.running.Err() != nil || !slices.Contains(s.all(), v) {
			return nil
		}
		v.stop(true)
		again = bareVolume(s, v.options())
		again.wantsImage = true
		logs, err := s.findLogs(s.opt.Logger)
		if err != nil { // opening it as new would forget its promises
			logs = &datadir.FoundLogs{Damaged: map[string]error{v.Name(): err}}
		}
		_ = again.openAll(logs) // the volume reports its own failure and is retried
		return s.replace(v, again)
	})
	return again
}
