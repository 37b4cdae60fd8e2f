package lifecycle

import (
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: create, rename and restore. Does: reserves a volume's name on a majority of the cluster (rule N2). Goes
// to: the directory, which the members follow (keeper.go).
//
// A claim is a lock on the name, which keeps other commands away while this one prepares. Then a majority stores the
// volume's entry as pending, and only after that can clients open the volume by the name. If the command dies in
// between, a member finishes its work.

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
		_ = l.follow(ctx, v.ID(), true) // on failure, the caller finds the name still taken
	}
}

// claim locks a volume's name across the cluster until release is called, or until the volume's entry is stored.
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

// HasUnlisted reports whether a volume on this server has the claimed name although the directory does not list it.
// That happens if the volume has had no master since the upgrade from 0.2.0, or if a [[volume]] section has only begun
// to create it.
func (l *Volumes) HasUnlisted(c directory.Claim) bool {
	v := l.Server.Volume(c.Name)
	if v == nil || v.ID() == c.Volume || l.isListed(v.ID()) {
		return false
	}
	e, _ := l.Entry(v.ID())
	// A volume that a [[volume]] section has only begun yields its name to a restored one.
	return e.State != datadir.EntryNew && !(c.Restore && v.ID().IsZero())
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

// commitName stores the entry d, which gives a living volume a name, as pending on a majority. It then clears Pending, so
// that clients can open the volume by that name. If the name is taken, or the volume's new project has no room
// for it, or the copies of an undeleted volume are deleted, it reverts the change.
func (l *Volumes) commitName(ctx context.Context, d directory.Volume, force bool) error {
	resumed := d.Pending // the interrupted command may have reported success, so silent members must not revert it
	d.Pending = true
	err := l.Directory.CommitNames(ctx, force, []directory.Claim{{Name: d.Name, Volume: d.ID}}, d.Entry())
	if err == nil {
		err = l.confirmQuota(ctx, d, force)
	}
	if err == nil {
		err = l.confirmCopies(ctx, d, force || resumed)
	}
	d.Pending = false
	if fault.Is[*directory.TakenError](err) || fault.Is[*directory.QuotaError](err) || errors.Is(err, errCopiesDeleted) {
		if now, _ := l.listing(d.ID); now.Naming.Compare(d.Naming) == 0 {
			return nil // a member has already finished this command; the other volume then took the name by force
		}
		d.Naming = reverted(d.Naming)
		if errors.Is(err, errCopiesDeleted) && errors.Is(err, ErrNotFound) {
			d.State = directory.Gone
		}
	} else if err != nil {
		return err
	} else {
		d.Record(l.Wall())
	}
	return errors.Join(explainTaken(err), l.Directory.Put(d.Entry()))
}

// confirmQuota checks the quota of the project that d enters, now that a majority has stored d (rule N10). After any
// error but a refusal the entry stays pending, and a member finishes the command.
func (l *Volumes) confirmQuota(ctx context.Context, d directory.Volume, force bool) error {
	err := l.Admission.CheckEntering(ctx, force, d)
	if few, ok := errors.AsType[*directory.NoMajorityError](err); ok {
		few.Stored = true
	}
	return err
}

// takeName claims the name in d, has a majority store d, and makes the members apply it. change names the command, such
// as "rename", in errors.
func (l *Volumes) takeName(ctx context.Context, change string, c directory.Claim, d directory.Volume, force bool) error {
	release, err := l.claim(ctx, c, force)
	if err != nil {
		return err
	}
	unlock, err := l.Admission.LockEntering(ctx, force, d)
	if err != nil {
		release()
		return err
	}
	ctx = context.WithoutCancel(ctx) // finish even if the caller leaves; each remaining step has its own timeout
	err = l.commitName(ctx, d, force)
	unlock()
	if err != nil {
		release()
		if errors.Is(err, dirsync.ErrOvertaken) {
			return unfinished(change, err)
		}
		return err
	}
	_, err = l.spread(ctx, d.ID)
	return unfinished(change, err)
}

// reverted returns the name and state that undo a rename, a restore or a creation. It recognizes a rename by the old
// name in n.Also; the other two are undone by a removal.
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

// spread makes the linked members apply a volume's directory entry at once, this server first. It returns the servers
// that have applied it. An error is this server's own.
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

// unfinished wraps in ErrIncomplete an error that occurred after a change was decided, or returns nil for nil. Such an
// error must not look like a refusal, because the change stands.
func unfinished(change string, err error) error {
	few, short := errors.AsType[*directory.NoMajorityError](err)
	if err == nil || short && few.Stored { // that error already describes the outcome
		return err
	}
	if errors.Is(err, dirsync.ErrOvertaken) { // the other command may have undone the change, or built on it
		return fmt.Errorf("%w: %w", replica.ErrUnknown, err)
	}
	return fmt.Errorf("%w: the %s has begun, and the servers will finish it: %w", ErrIncomplete, change, err)
}

// command takes the lock that allows one command per volume at a time on this server, until done is called. The
// background job of keeper.go leaves the volume alone meanwhile.
func (l *Volumes) command(ctx context.Context, id record.VolumeID) (done func(), err error) {
	return l.lockNames(ctx, id.String()+"~") // this key cannot collide with a volume's name
}

// own returns this server's catalog entry of a volume. For a running volume without one, which a [[volume]] section has
// created, it builds the entry.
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

// atMaster finds a volume's master. If that is another server which can be asked, it forwards the command q to that
// server, and returns its answer with passed set. Otherwise the caller runs the command itself.
func (l *Volumes) atMaster(ctx context.Context, rt relay.Route[command, decision], q command) (at Location, a decision, passed bool, err error) {
	at = l.locateForCommand(ctx, q.Entry.Name, q.Entry.UUID)
	if q.Passed || at.rank() < fromMember || at.Source != at.Master || at.Master == l.ID || l.Directory.Sees(at.Master).Plain {
		return at, a, false, nil
	}
	q.Passed = true
	a, err = rt.Call(ctx, l.Relay, at.Master, q)
	if _, lost := errors.AsType[*relay.NoReplyError](err); lost {
		err = finding.Errorf("%w: %w; the command may still take effect; to find out: %v", replica.ErrUnknown, err, finding.Run("volume list"))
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
