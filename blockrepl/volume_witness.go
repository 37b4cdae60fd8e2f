package blockrepl

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/peer"
	"github.com/blockrepl/blockrepl/blockrepl/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/roster"
)

// Comes from: a volume whose witness this server is. Does: opens no image, since a witness holds no data,
// until people make the server a copy; then it is opened as at a start, and filled by the others.
// Goes to: the server's volumes.

// holdsNothing reports whether this server is a witness by what it knows, and has no data of the volume:
// one that was a copy before keeps what it has.
func (v *Volume) holdsNothing(saved *saved.Start) bool {
	if v.copies || saved.Last.Seq != 0 {
		return false
	}
	if saved.Hard.State.IsZero() {
		return slices.Contains(v.opt.Witnesses, v.s.opt.ID)
	}
	m, ok := saved.Hard.State.Member(v.s.opt.ID)
	return ok && m.Role == roster.Witness
}

// openCopy puts a volume with an image into the place of a witness's.
func (s *Server) openCopy(v *Volume) {
	v.logr.Info("this server becomes a copy")
	s.background.Go(func() { // before quit, which the loops outlive
		again := s.replaceWitness(v)
		for _, l := range s.links.Up() { // what was said to the one that ended was lost, and is waited for
			l.Close("a witness became a copy here")
		}
		if again != nil && again.late.Load() != nil {
			s.openLate(s.late, again)
		}
	})
}

// replaceWitness ends v first: what it promises and accepts must be known to the next one. Nil when
// the server stops, or the volume was removed.
func (s *Server) replaceWitness(v *Volume) *Volume {
	var again *Volume
	s.links.Exchange(func() peer.Volume {
		if s.late.Err() != nil || !slices.Contains(s.all(), v) {
			return nil
		}
		v.stop(true)
		again = bareVolume(s, v.options())
		again.copies = true
		logs, err := s.findLogs(s.opt.Logger)
		if err != nil { // taken for new, it would forget what it promised
			logs = &datadir.FoundLogs{Damaged: map[string]error{v.Name(): err}}
		}
		_ = again.openAll(logs) // it says so itself, and is tried again
		return s.replace(v, again)
	})
	return again
}
