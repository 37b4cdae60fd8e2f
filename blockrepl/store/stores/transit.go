package stores

import (
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal"
)

// Comes from: the move of a log, during which two stores can have a whole log, and only the anchor says which is in use.
// Does: marks both logs, and afterwards unmarks the one in use. Goes to: inherit.go, which has no anchor, and must not replay
// the abandoned log over newer data.

var errOtherLogAbsent = errors.New("the log was being moved between two disks, and the other one, which may be newer, is absent")

// BeginTransit durably marks a log that is about to move. Its copy gets the mark with the rest of the metadata.
func BeginTransit(log *journal.Log, from, to *Store) error {
	return write(log, journal.Batch{Meta: []journal.MetaOp{datadir.TransitOp(&datadir.Transit{From: from.ID, To: to.ID})}})
}

// EndTransit unmarks a log in st that the anchor names. The mark means nothing in the data directory, and stays there.
func (st *Store) EndTransit(log *journal.Log) {
	if st.IsData() {
		return
	}
	if _, marked, _ := datadir.LoadTransit(log); marked { // a damaged mark goes too
		// A mark that stays only makes a recovery doubt the log, and the next opening tries again.
		_ = write(log, journal.Batch{Meta: []journal.MetaOp{datadir.TransitOp(nil)}})
	}
}

// lastUsed returns the found log c, or the other log of its move if the copy has used that one last. It returns an error if
// it cannot compare the two.
func (s *Set) lastUsed(c Copy) (Copy, error) {
	transit, marked, err := datadir.LoadTransit(c.Log)
	if !marked || err != nil {
		return c, err
	}
	if transit.From == s.Data.ID || transit.To == s.Data.ID {
		return c, fmt.Errorf("%w that can be trusted, because it was being moved from or to the lost data directory", ErrNoLog)
	}
	owner, err := datadir.LoadOwner(c.Log)
	if err != nil {
		return c, err
	}
	var whole []Copy // the source first
	for _, id := range []string{transit.From, transit.To} {
		st := s.holderOf(id, c.Log)
		if st == nil {
			return c, errOtherLogAbsent
		}
		log, itsOwner, err := st.ownedLog(c.Log.Volume())
		if err != nil {
			return c, err
		}
		if log == nil && id == transit.To { // the copying had not ended
			break
		}
		if itsOwner != owner {
			return c, errOtherLogAbsent
		}
		its, marked, err := datadir.LoadTransit(log)
		if !marked || err != nil {
			return Copy{Store: st, Log: log}, err
		}
		if its != transit {
			return c, errOtherLogAbsent
		}
		whole = append(whole, Copy{Store: st, Log: log})
	}
	source, target := whole[0], whole[len(whole)-1]
	if target.Log.Last().Seq > source.Log.Last().Seq {
		return target, nil
	}
	return source, nil
}

// holderOf returns the open store with that id if it has a log of the same volume as like, and otherwise nil.
func (s *Set) holderOf(id string, like *journal.Log) *Store {
	all := s.All()
	i := slices.IndexFunc(all, func(st *Store) bool { return st.ID == id })
	if i < 0 {
		return nil
	}
	if has, _ := all[i].Journal.Has(like.Volume()); !has { // an unreadable log counts as absent
		return nil
	}
	return all[i]
}
