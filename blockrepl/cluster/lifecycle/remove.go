package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: volume remove. Does: the master records the removal in the directory; each member sets its copy aside,
// and discard.go deletes it after RemovedKept. Goes to: the catalog, the image file, the journal.
//
// The records stay in the journal under the uuid. An image file is renamed within its directory. A device is
// left alone.

// Override names the checks that a removal skips.
type Override struct {
	Clients  bool `json:"clients,omitempty"`  // skip the check that no client is attached
	Majority bool `json:"majority,omitempty"` // skip the check that enough servers answer
	Loss     bool `json:"-"`                  // skip the check that the volume does not need the former copy
}

// Forced skips all checks.
var Forced = Override{Clients: true, Majority: true, Loss: true}

// Removal is a command to remove a volume.
type Removal struct {
	Name string
	ID   record.VolumeID // selects the volume instead of Name, unless it is zero
	Skip Override
	// Copy removes only the leftover copy of a volume of which this server is no longer a member.
	Copy   bool
	DryRun bool
}

// Remove removes the named volume on all its servers. skip names the checks to skip, and kept reports whether the data
// can still be restored.
func (l *Volumes) Remove(ctx context.Context, name string, skip Override) (kept bool, err error) {
	return l.RemoveWith(ctx, Removal{Name: name, Skip: skip})
}

// RemoveWith removes a volume on all its servers. A server that is down follows when it returns. Skip.Majority also
// removes a volume whose master does not answer (rule N5). The data can be restored for RemovedKept; kept is false if
// the volume's creation never committed, or no copy is left.
func (l *Volumes) RemoveWith(ctx context.Context, r Removal) (kept bool, err error) {
	if e, ok := l.lastRemoved(r.Name); ok && isAside(r.Name) && r.ID.IsZero() {
		if r.Copy && !e.IsFormerCopy() {
			return false, fmt.Errorf("%w: %s is a removed volume, which can only be deleted on all its servers together; leave out --copy", ErrBadRequest, r.Name)
		}
		return false, l.discardAll(ctx, &e, &r)
	}
	if r.ID.IsZero() && !r.Copy {
		if r.ID, err = l.toRemove(ctx, r.Name, r.Skip.Majority); err != nil {
			return false, err
		}
	}
	v := l.Server.Volume(r.Name)
	if !r.ID.IsZero() {
		v = l.Server.ByID(r.ID)
	}
	switch {
	case r.Copy && v != nil:
		return l.removeCopy(ctx, v, &r)
	case r.Copy && !r.ID.IsZero():
		return false, l.errNoLonger(r.ID)
	case r.Copy && l.hasFormerCopy(r.Name):
		return true, nil // the background job has already set the copy aside
	case v == nil && r.ID.IsZero():
		return false, fmt.Errorf("%w: server %s has no volume %q", ErrNotFound, l.ID, r.Name)
	case v != nil && (r.ID.IsZero() || !l.isListed(r.ID) && v.State().Roster.Number == 0):
		return l.removeUncreated(ctx, v, &r)
	}
	if r.DryRun {
		at := l.locateForCommand(ctx, r.ID.String(), r.ID)
		d := l.latest(r.ID)
		err = l.mayRemove(ctx, r.ID, &d, &at, r.Skip)
		return err == nil, err
	}
	q := command{subject: named(r.ID.String(), r.ID), Force: r.Skip.Clients && r.Skip.Majority}
	if !q.Force {
		q.Skip = Override{Clients: r.Skip.Clients, Majority: r.Skip.Majority}
	}
	return l.remove(ctx, q)
}

// toRemove returns the id of the volume that a removal names. Unlike Identify, it also finds volumes that no client can
// open, such as those of an interrupted command.
func (l *Volumes) toRemove(ctx context.Context, name string, force bool) (id record.VolumeID, err error) {
	v := l.Server.Volume(name)
	plain, _, _ := strings.Cut(name, "~")
	// Unless living volumes share the name, NAME~UUID means a removed volume or a former copy.
	if isAside(name) && v == nil && len(l.Directory.Metadata().Holders(plain)) < 2 {
		return id, fmt.Errorf("%w: server %s has no volume %q", ErrNotFound, l.ID, name)
	}
	id, err = l.Identify(ctx, name)
	if errors.Is(err, ErrUnconfirmed) && force {
		id, err = l.Guess(name)
	}
	if v != nil && v.ID().IsZero() && !l.isListed(id) {
		return record.VolumeID{}, nil
	}
	if _, conflict := errors.AsType[*ConflictError](err); err == nil || conflict {
		return id, err
	}
	if v != nil && l.isNew(v.ID()) {
		return v.ID(), nil
	}
	// An interrupted command has left the volume's entry pending.
	if holders := l.Directory.Metadata().Holders(name); len(holders) == 1 && (force || l.Directory.CheckMajority() == nil) {
		return holders[0].ID, nil
	}
	if few := l.Directory.CheckMajority(); few != nil && errors.Is(err, ErrUnconfirmed) {
		return id, few
	}
	return id, err
}

// remove removes a volume, or forwards the command to the volume's master. The directory entry stays pending, and holds
// the name, until so many members have stopped that the rest cannot elect a master.
func (l *Volumes) remove(ctx context.Context, q command) (kept bool, err error) {
	id := q.Entry.UUID
	at, a, passed, err := l.atMaster(ctx, removePart, q)
	if passed {
		return a.Kept, l.applyMasterDecision(ctx, &at, &a, err)
	}
	done, err := l.command(ctx, id)
	if err != nil {
		return false, err
	}
	defer done()
	d := l.latest(id)
	skip := q.Skip
	if q.Force {
		skip = Forced
	}
	if err := l.mayRemove(ctx, id, &d, &at, skip); err != nil {
		return false, err
	}
	if err := l.numberRemoval(ctx, &d); err != nil && !skip.Majority {
		return false, err
	}
	l.leaveBars(ctx, &d, d.Names(), l.cutOff(ctx, &d, &at, skip))
	d.Change++
	d.State = directory.Removed
	d.Pending = true
	if skip.Majority && !at.Leased {
		d.Change += directory.GiveUpStep
	}
	d.Record(l.Wall())
	l.put(d)
	err = unfinished("removal", l.finishRemoval(context.WithoutCancel(ctx), id, skip.Majority))
	e, member := l.Entry(id)
	if e.State == datadir.EntryRemoved && l.KeptImage(&e) != "" && d.Has(l.ID) {
		return true, err
	}
	return (e.State == datadir.EntryRemoved || !member) && l.mayBeKept(ctx, &d), err
}

// mayBeKept reports whether a member has the data of a removed volume, or may return with it.
func (l *Volumes) mayBeKept(ctx context.Context, d *directory.Volume) bool {
	ctx, cancel := context.WithTimeout(ctx, l.PeerTimeout)
	defer cancel()
	return slices.ContainsFunc(d.Members, func(m directory.Seat) bool {
		if m.Role == roster.Witness || l.isRetired(m.ID) {
			return false
		}
		a, err := hasPart.Call(ctx, l.Relay, m.ID, named(d.Name, d.ID))
		return err != nil || a.Has || a.Entry != nil && a.Entry.State == datadir.EntryRemoved
	})
}

// finishRemoval stops a volume whose removal is pending, and then frees its names.
func (l *Volumes) finishRemoval(ctx context.Context, id record.VolumeID, force bool) error {
	stopped, err := l.spread(ctx, id)
	d, _ := l.listing(id)
	switch {
	case err != nil:
		return err
	case d.State == directory.Living:
		return dirsync.ErrOvertaken
	case !force && !d.Blocks(func(id record.ServerID) bool { return slices.Contains(stopped, id) }):
		return fmt.Errorf("volume %s is removed on %s, but keeps its name until more of its servers know of the removal: start %s", d.Name, roster.Listed(stopped), roster.Listed(roster.Without(d.MemberIDs(), stopped...)))
	}
	d.Pending = false
	d.Also = nil
	return l.Directory.Commit(ctx, force, d.Entry())
}

func (l *Volumes) hasFormerCopy(name string) bool {
	return slices.ContainsFunc(l.removedAs(name), func(e datadir.Entry) bool { return e.Name == name && e.IsFormerCopy() })
}

// removeCopy removes only this server's copy of a volume. It refuses if this server is still a member, or has clients
// of the volume.
func (l *Volumes) removeCopy(ctx context.Context, v Volume, r *Removal) (kept bool, err error) {
	life, err := v.Life(ctx)
	if err != nil {
		return false, err
	}
	if slices.Contains(life.Members, l.ID) {
		l.refresh(ctx, "", v.ID())
		if d, _ := l.listing(v.ID()); !l.isOutside(&d, new(v.State())) {
			return false, fmt.Errorf("%w: server %s is one of the servers of volume %s; %s", ErrInUse, l.ID, v.Name(), howToLeave(v.Name(), l.ID, life.Master == l.ID))
		}
	}
	if err := inUse(v.Name(), v.Clients()); err != nil && !r.Skip.Clients {
		return false, err
	}
	if r.DryRun {
		return true, nil
	}
	return l.removeOwn(ctx, v, nil)
}

// howToLeave returns the commands that take a server out of a volume. A replacement comes first, since a volume may
// need all its votes.
func howToLeave(volume string, id record.ServerID, master bool) string {
	steps := fmt.Sprintf("first put another server in its place with `%v`", finding.Run("volume member add", volume, "SERVER"))
	if master {
		steps += fmt.Sprintf(", make another copy the master with `%v`", finding.Run("volume promote", volume, "--server", "SERVER"))
	}
	return steps + fmt.Sprintf(", then type `%v`", finding.Run("volume member remove", volume, id.String()))
}

// removeUncreated removes a volume that awaits its creation, which the directory does not list.
func (l *Volumes) removeUncreated(ctx context.Context, v Volume, r *Removal) (kept bool, err error) {
	life, err := v.Life(ctx)
	if err == nil && !r.Skip.Clients {
		err = l.clientsOf(ctx, v.Entry(), life.Members)
	}
	if err != nil || r.DryRun {
		return false, err
	}
	return l.removeOwn(ctx, v, life.Members)
}

// removeOwn removes this server's copy, and has the linked ones among members remove theirs.
func (l *Volumes) removeOwn(ctx context.Context, v Volume, members []record.ServerID) (kept bool, err error) {
	name := v.Name()
	done, err := l.lockNames(ctx, name)
	if err != nil {
		return false, err
	}
	e, ok := l.Entry(v.ID())
	if l.Server.Volume(name) != v || v.Name() != name {
		done()
		if e.IsFormerCopy() && len(members) == 0 {
			return true, nil // the background job has already set the copy aside
		}
		return false, fault.Because(client.CauseState, fmt.Errorf("volume %s has just changed; try again", name))
	}
	if !ok {
		e = v.Entry()
	}
	was := e
	e.Change++
	e.Members = members
	d := l.latest(e.UUID)
	if err = l.removeHere(v, &e); err == nil {
		l.emitChange(&was, &e, false)
	} else if now, _ := l.Entry(e.UUID); now.Change == e.Change { // the removal is stored, so the next start finishes it
		err = unfinished("removal", err)
	}
	done()
	if err == nil && len(members) > 0 && !d.ID.IsZero() {
		d.Naming = namingOf(&e)
		d.Record(l.Wall())
		l.put(d)
		_, _ = l.spread(ctx, e.UUID) // members that miss this follow the directory when they return
	}
	return e.State == datadir.EntryRemoved, err
}

// removeHere removes a volume on this server. The caller has locked the name. If the creation never
// committed, only a pre-existing image file is kept.
func (l *Volumes) removeHere(v Volume, e *datadir.Entry) error {
	if err := l.checkDiskAnswers(e); err != nil {
		return err
	}
	if v.ID().IsZero() {
		return l.removeBegun(v, e)
	}
	life, err := v.Life(context.Background())
	blank := err == nil && life.Blank
	e.State, e.Removed, e.Left, e.Also = datadir.EntryRemoved, l.Wall().UTC(), RemovedKept, nil
	// Only a removal of the whole volume blocks its [[volume]] section, because a former member may be added again.
	e.Shadows = e.FromSection && len(e.Members) > 0
	switch {
	case blank && !e.OwnImage:
		e.State = datadir.EntryGone
		e.Left = 0
	case blank:
		e.Left = nothingKept
	}
	if err := l.Keep(*e); err != nil {
		return err
	}
	l.Logger.Info("volume removed", "volume", e.Name, "uuid", e.UUID.String(), "kept", e.Left)
	err = nil
	l.Server.End(e.UUID, func(life volume.Life) { // if End does not run, the next start finishes the removal
		if blank && !life.Blank { // the creation went ahead meanwhile
			blank = false
			e.State = datadir.EntryRemoved
			e.Left = RemovedKept
			if err = l.Keep(*e); err != nil {
				return
			}
		}
		if e.State == datadir.EntryGone {
			if err = l.Server.DropRecords(e.UUID); err == nil {
				err = l.Bury(e)
			}
			return
		}
		path := e.Path(l.Data)
		if err = l.MoveImage(path, e.Aside(path)); err == nil && blank {
			err = l.discard(e)
		}
	})
	return err
}

// removeBegun removes, on this server, a volume that a [[volume]] section of the configuration has only begun to
// create. The catalog entry that it stores prevents the section from creating another.
func (l *Volumes) removeBegun(v Volume, e *datadir.Entry) error {
	l.Server.GiveWay(e.Name)
	if l.Server.Volume(e.Name) == v {
		return fmt.Errorf("volume %s has just changed; try again", e.Name)
	}
	e.Removed = l.Wall().UTC()
	e.State = datadir.EntryGone
	e.Left = 0
	e.Shadows = true
	if err := l.Keep(*e); err != nil {
		return err
	}
	l.Logger.Info("volume removed", "volume", e.Name, "uuid", e.UUID.String(), "kept", e.Left)
	return nil
}

// mayRemove returns an error if the volume is gone or has a share, if clients are attached to any server or may be
// attached to one that does not answer, or if the cluster lacks a majority.
func (l *Volumes) mayRemove(ctx context.Context, id record.VolumeID, d *directory.Volume, at *Location, skip Override) error {
	if d.ID.IsZero() || d.State != directory.Living && !d.Pending {
		return l.errNoLonger(id)
	}
	if l.HasShare != nil && l.HasShare(id) {
		return fault.Because(client.CauseInUse, finding.Errorf("%w: volume %s has a share; first type: %v", ErrInUse, d.Name, finding.Run("share remove", d.Name)))
	}
	master := at.Master
	members := at.Members
	if at.rank() < fromMember {
		master = d.Master()
		members = d.MemberIDs()
	}
	if err := l.checkAnswering(d, at, master, members); err != nil && !skip.Majority {
		return err
	}
	if l.CheckHolds != nil && d.State == directory.Living {
		if err := l.CheckHolds(ctx, id, skip.Majority); err != nil {
			return err
		}
	}
	if !skip.Clients {
		if err := l.clientsOf(ctx, datadir.Entry{Name: d.Name, UUID: d.ID}, members); err != nil {
			return err
		}
	}
	return l.checkMajority(skip.Majority)
}

// checkAnswering returns an error if the volume may be served by members that do not answer.
func (l *Volumes) checkAnswering(d *directory.Volume, at *Location, master record.ServerID, members []record.ServerID) error {
	const next = "or, if it is gone for good, add --no-majority"
	refuse := func(why error, advice string) error {
		return fault.Because(client.CauseUnavailable, fault.WithFlagAdvice(why, advice))
	}
	if _, here := l.own(d.ID); at.rank() < fromMember && !(here && d.Has(l.ID)) {
		return refuse(fmt.Errorf("%w: none of the servers of volume %s serves it (%s); start one of them", ErrInUse, d.Name, roster.Listed(members)), next)
	}
	if !master.IsZero() && !l.answers(master) {
		return refuse(fmt.Errorf("%w: the master %s of volume %s does not answer, and may have clients; start that server", ErrInUse, master, d.Name), next)
	}
	if !at.Leased && !d.Blocks(l.answers) {
		return refuse(fmt.Errorf("%w: most servers of volume %s do not answer (%s), and may have clients; start them",
			ErrInUse, d.Name, roster.Listed(slices.DeleteFunc(slices.Clone(members), l.answers))), "or, if they are gone for good, add --no-majority")
	}
	return nil
}

// clientsOf returns an error if clients are attached to one of the linked members.
func (l *Volumes) clientsOf(ctx context.Context, e datadir.Entry, members []record.ServerID) error {
	members = slices.DeleteFunc(slices.Clone(members), func(id record.ServerID) bool { return !l.answers(id) })
	return unusedPart.All(ctx, l.Relay, members, subject{e}).Err()
}

// inUse returns an error that lists the attached clients, or nil if there are none.
func inUse(volume string, clients []string) error {
	if len(clients) == 0 {
		return nil
	}
	slices.Sort(clients)
	err := fmt.Errorf("%w: clients are attached to volume %s: %v; unmount and detach there", ErrInUse, volume, slices.Compact(clients))
	return fault.Because(client.CauseInUse, fault.WithFlagAdvice(err, "or, if these clients are gone for good, add --disconnect"))
}
