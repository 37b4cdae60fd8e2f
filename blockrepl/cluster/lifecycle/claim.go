package lifecycle

import (
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: create, rename and restore. Does: takes a name at a majority of the cluster (rule N2). Goes to: the
// directory, which the members follow (keeper.go).
//
// A claim keeps other commands away while this one prepares. Then a majority stores the volume's entry as pending,
// and only after that does the name open the volume. If the command dies in between, a member finishes its work.

// Available returns an error if this server knows that a volume has the name.
func (l *Volumes) Available(ctx context.Context, name string) error {
	if len(l.Directory.Metadata().Holders(name)) > 0 || l.Server.Volume(name) != nil {
		l.catchUp(ctx, name)
	}
	if holders := l.Directory.Metadata().Holders(name); len(holders) > 0 {
		return explainTaken(&directory.TakenError{Name: name, Holder: &holders[0]})
	}
	return l.Free(name, record.VolumeID{})
}

// catchUp applies a rename or removal that has freed a name, in case it has not reached this server yet.
func (l *Volumes) catchUp(ctx context.Context, name string) {
	l.refresh(ctx, name)
	if v := l.Server.Volume(name); v != nil {
		_ = l.follow(ctx, v.ID(), true) // the name then counts as taken
	}
}

// claim holds a name across the cluster until release is called, or the volume's entry is stored.
func (l *Volumes) claim(ctx context.Context, c directory.Claim, force bool) (release func(), err error) {
	release, err = l.Directory.Claim(ctx, force, c)
	if taken, ok := errors.AsType[*directory.TakenError](err); ok && taken.Holder != nil {
		l.catchUp(ctx, c.Name)
		if len(l.Directory.Metadata().Holders(c.Name)) == 0 {
			release, err = l.Directory.Claim(ctx, force, c)
		}
	}
	return release, explainTaken(err)
}

func (l *Volumes) checkMajority(skip bool) error {
	if skip {
		return nil
	}
	return l.Directory.CheckMajority()
}

func (l *Volumes) isRetired(id record.ServerID) bool {
	s, _ := l.Directory.Metadata().Server(id)
	return s.State == directory.Retired
}

// HasUnlisted reports whether a volume here has the name although the directory does not list it: it has had no
// master since the upgrade, or a table has only begun to create it.
func (l *Volumes) HasUnlisted(c directory.Claim) bool {
	v := l.Server.Volume(c.Name)
	if v == nil || v.ID() == c.Volume || l.isListed(v.ID()) {
		return false
	}
	e, _ := l.Entry(v.ID())
	return e.State != datadir.EntryNew && !(c.Restore && v.ID().IsZero()) // a table's unfinished volume yields to a restored one
}

// explainTaken words a *directory.TakenError for the operator.
func explainTaken(err error) error {
	taken, ok := errors.AsType[*directory.TakenError](err)
	if !ok {
		return err
	}
	switch d := taken.Holder; {
	case taken.Unlisted:
		return fmt.Errorf("%w: server %s has %s", ErrExists, taken.By, taken.Name)
	case d == nil:
		return fmt.Errorf("%w: %w", ErrInUse, err)
	case d.State != directory.Living:
		return fmt.Errorf("%w: %s is being removed, and its name is free once more of its servers know that (%s)", ErrExists, taken.Name, roster.Listed(d.MemberIDs()))
	case d.Name != taken.Name:
		return fmt.Errorf("%w: %s is the old name of %s, which clients may still use; it is free once they have detached", ErrExists, taken.Name, d.Name)
	case !d.Master().IsZero():
		return fmt.Errorf("%w: server %s has %s", ErrExists, d.Master(), taken.Name)
	case len(d.Members) > 0:
		return fmt.Errorf("%w: server %s has %s", ErrExists, d.Members[0].ID, taken.Name)
	}
	return fmt.Errorf("%w: %w", ErrExists, err)
}

// agree has a majority store d, which gives a living volume a name, and then lets that name open it. If the name
// is taken, it reverts the change.
func (l *Volumes) agree(ctx context.Context, d directory.Volume, force bool) error {
	d.Pending = true
	err := l.Directory.CommitNames(ctx, force, []directory.Claim{{Name: d.Name, Volume: d.ID}}, d.Entry())
	d.Pending = false
	if _, taken := errors.AsType[*directory.TakenError](err); taken {
		if now, _ := l.listing(d.ID); now.Naming.Compare(d.Naming) == 0 {
			return nil // a member has finished the command, and the other volume took the name by force
		}
		d.Naming = reverted(d.Naming)
	} else if err != nil {
		return err
	} else {
		d.Record(l.Wall())
	}
	return errors.Join(explainTaken(err), l.Directory.Put(d.Entry()))
}

// takeName claims the name in d, has a majority store d, and makes the members apply it. change is the word for the
// command in an error.
func (l *Volumes) takeName(ctx context.Context, change string, c directory.Claim, d directory.Volume, force bool) error {
	release, err := l.claim(ctx, c, force)
	if err != nil {
		return err
	}
	ctx = context.WithoutCancel(ctx) // each of the remaining steps has a bound
	if err := l.agree(ctx, d, force); err != nil {
		release()
		return err
	}
	_, err = l.spread(ctx, d.ID)
	return unfinished(change, err)
}

// reverted returns the naming that undoes a rename, a restore or a creation. Only a rename leaves an old name.
func reverted(n directory.Naming) directory.Naming {
	n.Change++
	if last := len(n.Also) - 1; last >= 0 {
		n.Name = n.Also[last]
		n.Also = n.Also[:last]
	} else {
		n.State = directory.Removed
	}
	return n
}

// spread makes the linked members apply a volume's entry at once, this server first. It returns those that have, and
// this server's error.
func (l *Volumes) spread(ctx context.Context, id record.VolumeID) (applied []record.ServerID, err error) {
	if err := l.followFully(ctx, id, false); err != nil {
		return nil, err
	}
	d, _ := l.listing(id)
	for from := range poll(ctx, l, followPart, d.MemberIDs(), listedEntry{named(d.Name, id), &d}) {
		applied = append(applied, from)
	}
	return append(applied, l.ID), nil
}

// unfinished returns the error of a step that follows the decision of a change, or nil. That is no refusal, because the
// change stands.
func unfinished(change string, err error) error {
	few, short := errors.AsType[*directory.NoMajorityError](err)
	if err == nil || errors.Is(err, dirsync.ErrOvertaken) || short && few.Stored { // these say so themselves
		return err
	}
	return fmt.Errorf("%w: the %s has begun, and the servers will finish it: %w", ErrIncomplete, change, err)
}

// command runs one command about a volume at a time on this server. The keeper leaves the volume alone meanwhile.
func (l *Volumes) command(ctx context.Context, id record.VolumeID) (done func(), err error) {
	return l.lockNames(ctx, id.String()+"~") // no volume has that name
}

// own returns this server's entry of a volume, also of one that a table made.
func (l *Volumes) own(id record.VolumeID) (e datadir.Entry, known bool) {
	e, known = l.Entry(id)
	if known {
		return e, true
	}
	if v := l.Server.ByID(id); v != nil {
		return v.Entry(), true
	}
	return e, false
}

// atMaster finds a volume's master. If that is another server which can decide a command, it passes q on.
func (l *Volumes) atMaster(ctx context.Context, rt relay.Route[command, decision], q command) (at Location, a decision, passed bool, err error) {
	at = l.locateForCommand(ctx, q.Entry.Name, q.Entry.UUID)
	if q.Passed || at.rank() < fromMember || at.Source != at.Master || at.Master == l.ID || l.Directory.Sees(at.Master).Plain {
		return at, a, false, nil
	}
	q.Passed = true
	a, err = rt.Call(ctx, l.Relay, at.Master, q)
	if _, lost := errors.AsType[*relay.NoReplyError](err); lost {
		err = fmt.Errorf("%w: %w; the command may still take effect; to find out: blockrepl volume list", replica.ErrUnknown, err)
	}
	return at, a, true, err
}

// locateForCommand looks for a volume's master, also among members that this server has not heard of yet.
func (l *Volumes) locateForCommand(ctx context.Context, name string, id record.VolumeID) Location {
	at := l.find(ctx, name, id, fromMaster)
	if at.Leased {
		return at
	}
	l.refresh(ctx, "", id)
	return l.improve(ctx, l.newMembers(&at, id), name, id, at, fromMaster)
}

// newMembers returns the members in the directory that at does not list.
func (l *Volumes) newMembers(at *Location, id record.VolumeID) []record.ServerID {
	d, _ := l.listing(id)
	return roster.Without(d.MemberIDs(), at.Members...)
}
