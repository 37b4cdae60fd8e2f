package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: an undelete, or an early deletion. Does: finds out which members still keep a removed volume. Goes to:
// claim.go and discard.go.
//
// Each member decides the race between the two for its own copy, under the lock on the volume's name. Once it knows of
// the pending undelete, it deletes nothing. The undelete counts the copies after that, and is reverted if too few are left.

// errCopiesDeleted marks the refusal of an undelete for which too few copies are left.
var errCopiesDeleted = errors.New("deleted for good")

// copies says which members have a volume, and which do not. A silent member is in neither list.
type copies struct{ kept, deleted []record.ServerID }

// findCopies asks the members of d. If d is a pending undelete, no deletion can take the kept copies afterwards.
func (l *Volumes) findCopies(ctx context.Context, d directory.Volume) (c copies) {
	ctx, cancel := context.WithTimeout(ctx, l.PeerTimeout)
	defer cancel()
	q := named(d.Name, d.ID)
	ask := func(ctx context.Context, to record.ServerID) (hasReply, error) {
		if d.Pending && !d.IsRemoved() { // this call also waits for a deletion that has begun
			if _, err := followPart.Call(ctx, l.Relay, to, listedEntry{q, &d}); err != nil {
				return hasReply{}, err
			}
		}
		return hasPart.Call(ctx, l.Relay, to, q)
	}
	linked := slices.DeleteFunc(d.MemberIDs(), func(id record.ServerID) bool { return !l.answers(id) })
	for _, r := range relay.AskAll(ctx, linked, ask) {
		switch a := r.Answer; {
		case r.Err != nil:
		case a.Has || a.Entry != nil && a.Entry.State == datadir.EntryRemoved:
			c.kept = append(c.kept, r.From)
		default:
			c.deleted = append(c.deleted, r.From)
		}
	}
	return c
}

// dataMembers returns the members of d that are no witnesses.
func dataMembers(d *directory.Volume) (ids []record.ServerID) {
	for _, m := range d.Members {
		if m.Role != roster.Witness {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// checkUndelete returns an error that wraps errCopiesDeleted, unless a member has confirmed that it keeps the data, and
// half of the voters may be left. With force, one member that may have the data is enough.
func (c copies) checkUndelete(d *directory.Volume, force bool) error {
	left := roster.Without(dataMembers(d), c.deleted...)
	var why error
	switch {
	case len(left) == 0:
		return fmt.Errorf("%w: all copies of the removed volume %s are %w", ErrNotFound, d.Name, errCopiesDeleted)
	case force:
		return nil
	case !slices.ContainsFunc(left, func(id record.ServerID) bool { return slices.Contains(c.kept, id) }):
		why = fmt.Errorf("%w: the removed volume %s may be %w, because no server with its data answers (%s)", ErrInUse, d.Name, errCopiesDeleted, roster.Listed(left))
	case !d.Blocks(func(id record.ServerID) bool { return !slices.Contains(c.deleted, id) }):
		why = fmt.Errorf("%w: the removed volume %s is %w on most of its servers (%s)", ErrInUse, d.Name, errCopiesDeleted, roster.Listed(c.deleted))
	default:
		return nil
	}
	return fault.WithFlagAdvice(why, "to undelete what is left, add --no-majority")
}

// confirmCopies checks the copies if the pending entry d undeletes a volume. A creation is no change yet, and a rename
// has the old name in d.Also.
func (l *Volumes) confirmCopies(ctx context.Context, d directory.Volume, force bool) error {
	if d.Change == 0 || len(d.Also) > 0 || l.Server.ByID(d.ID) != nil {
		return nil
	}
	return l.findCopies(ctx, d).checkUndelete(&d, force)
}
