package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/membership"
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
//
// A member that has deleted its copy rejoins an undeleted volume blank. It has forgotten its roster, so its vote could
// elect a copy that has missed its own exclusion. It therefore returns as a new incarnation (rule M10); see mustGiveUpVote.

// errCopiesDeleted marks the refusal of an undelete for which too few copies are left.
var errCopiesDeleted = errors.New("deleted for good")

// copies says which members have a volume, and which have deleted it. A member that is silent, or has lost its data
// directory, is in neither list.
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
		case !l.hasNewDataDirectory(&d, r.From):
			c.deleted = append(c.deleted, r.From)
		}
	}
	return c
}

// hasNewDataDirectory reports whether a member of d has lost the data directory that had the volume, and with it its vote.
func (l *Volumes) hasNewDataDirectory(d *directory.Volume, id record.ServerID) bool {
	now := l.Server.Incarnation(id)
	return slices.ContainsFunc(d.Members, func(m directory.Seat) bool { return m.ID == id && membership.Lacks(m, now) })
}

// mustGiveUpVote reports whether this server, which lacks a volume, may have deleted it before an undelete. If half of the
// voters or more have done so, the rest can elect nobody, and the operator must promote a copy.
func (l *Volumes) mustGiveUpVote(id record.VolumeID) bool {
	const removalAndUndelete = 2 // renames count as changes too, and the entry does not tell them apart
	d, _ := l.listing(id)
	seated := slices.ContainsFunc(d.Members, func(m directory.Seat) bool {
		return m.ID == l.ID && (!m.Voteless || !m.Incarnation.IsZero())
	})
	return d.Change >= removalAndUndelete && seated && !l.hasNewDataDirectory(&d, l.ID)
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

// checkUndelete returns an error that wraps errCopiesDeleted if no copy is left, or if those that are left may be
// outdated. force accepts the latter.
func (c copies) checkUndelete(d *directory.Volume, force bool) error {
	if len(roster.Without(dataMembers(d), c.deleted...)) == 0 {
		return fmt.Errorf("%w: all copies of the removed volume %s are %w", ErrNotFound, d.Name, errCopiesDeleted)
	}
	if force || !c.mayBeOutdated(d) {
		return nil
	}
	why := fmt.Errorf("%w: copies of the removed volume %s are %w, and what is left on %s may lack the last writes", ErrInUse, d.Name, errCopiesDeleted, roster.Listed(c.kept))
	return fault.WithFlagAdvice(why, "to undelete what is left, add --no-majority")
}

// mayBeOutdated reports whether all members that knew the last roster may have deleted the volume. Silent members count
// among them only if the volume is listed as gone.
func (c copies) mayBeOutdated(d *directory.Volume) bool {
	if d.State != directory.Gone {
		return !d.Blocks(func(id record.ServerID) bool { return !slices.Contains(c.deleted, id) })
	}
	lacks := func(id record.ServerID) bool { return !slices.Contains(c.kept, id) }
	return d.Blocks(lacks) || len(d.Forks) > 0 && lacks(d.Master()) // a forced master needed no majority
}

// confirmCopies checks the copies if the pending entry d undeletes a volume. A creation is no change yet, and a rename
// has the old name in d.Also.
func (l *Volumes) confirmCopies(ctx context.Context, d directory.Volume, force bool) error {
	if d.Change == 0 || len(d.Also) > 0 || l.Server.ByID(d.ID) != nil {
		return nil
	}
	return l.findCopies(ctx, d).checkUndelete(&d, force)
}

// keptRoster returns the last roster of a removed or running volume, or the zero Roster if this server has none.
func (l *Volumes) keptRoster(ctx context.Context, q subject) (last roster.Roster, err error) {
	id := q.Entry.UUID
	err = l.Locked(ctx, q.Entry.Name, func() error {
		if e, known := l.own(id); !known && !l.Has(id) || e.State == datadir.EntryGone {
			return nil
		}
		if r := l.Server.LastRoster(id); r != nil {
			last = *r
			return nil
		}
		if v := l.Server.ByID(id); v != nil {
			last = v.State().Roster
			return nil
		}
		return fmt.Errorf("the state of volume %s cannot be read", q.Entry.Name)
	})
	return last, err
}

// othersSuffice reports whether another member confirms that it keeps the removed volume d with all its writes.
func (l *Volumes) othersSuffice(ctx context.Context, d *directory.Volume) bool {
	rosters := map[record.ServerID]roster.Roster{}
	members := slices.DeleteFunc(d.MemberIDs(), l.isRetired)
	for _, r := range rosterPart.Within(l.PeerTimeout).All(ctx, l.Relay, members, named(d.Name, d.ID)) {
		if r.Err == nil && !r.Answer.IsZero() {
			rosters[r.From] = r.Answer
		}
	}
	return isDispensable(l.ID, rosters)
}

// isDispensable reports whether another copy is in sync by the newest roster. rosters has the members that keep the volume.
func isDispensable(self record.ServerID, rosters map[record.ServerID]roster.Roster) bool {
	var newest roster.Roster
	for _, r := range rosters {
		if r.Compare(&newest) > 0 {
			newest = r
		}
	}
	return slices.ContainsFunc(newest.InSync, func(s roster.Server) bool {
		_, keeps := rosters[s.ID]
		return keeps && s.ID != self
	})
}
