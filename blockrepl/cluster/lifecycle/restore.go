package lifecycle

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: volume undelete, at a server that keeps the removed volume. Does: takes the volume's name again. Goes to:
// claim.go, and follow.go on each member.

// Restore restores a removed volume on all its servers and returns its plain name. A uuid suffix selects one of
// several that had the name; see LastRemoved. force proceeds without a majority of the cluster.
func (l *Volumes) Restore(ctx context.Context, name string, force bool) (plain string, err error) {
	plain, _, _ = strings.Cut(name, "~")
	e, err := l.toRestore(ctx, name)
	if err != nil {
		return plain, err
	}
	if err := l.restore(ctx, &e, force); err != nil {
		return plain, adviseRename(err, e.Name)
	}
	ctx, cancel := context.WithTimeout(ctx, restoreWait)
	defer cancel()
	_ = l.awaitUse(ctx, plain) // the restore has succeeded either way; status shows any delay
	return plain, nil
}

// PlanRestore is the dry run of Restore. It returns the error that Restore would return, without taking the name or a
// lock.
func (l *Volumes) PlanRestore(ctx context.Context, name string, force bool) (plain string, err error) {
	plain, _, _ = strings.Cut(name, "~")
	e, err := l.toRestore(ctx, name)
	// Skip this if a [[volume]] section's unfinished volume has the name, because that would give way.
	if v := l.Server.Volume(e.Name); err == nil && (v == nil || !v.ID().IsZero()) {
		_, _, misplaced := l.placeOfRestored(e)
		err = adviseRename(cmp.Or(l.Available(ctx, e.Name), misplaced), e.Name)
	}
	if err == nil {
		err = l.Admission.CheckEntering(ctx, force, undeleted(l.latest(e.UUID), e.Name))
	}
	if err = cmp.Or(err, l.checkMajority(force)); err != nil {
		return plain, err
	}
	d := l.latest(e.UUID)
	return plain, l.findCopies(ctx, d).checkUndelete(&d, force)
}

// toRestore returns the removed volume that name means, if this server can restore it.
func (l *Volumes) toRestore(ctx context.Context, name string) (datadir.Entry, error) {
	e, ok := l.lastRemoved(name)
	if !ok {
		return e, cmp.Or(l.doubt(ctx, "there is a removed volume "+name), fmt.Errorf("%w: server %s has no removed volume %q", ErrNotFound, l.ID, name))
	}
	if now, at := l.findLive(ctx, &e); now != "" {
		return e, finding.Errorf("%w: volume %s lives on server %s, and server %s has only a former copy; to have it take part again: %v", ErrInUse, now, at, l.ID, finding.Run("volume member add", now, l.ID.String()))
	}
	if e.IsFormerCopy() {
		return e, l.errFormerCopy(&e)
	}
	return e, cmp.Or(l.checkMembersHaveSpace(e.UUID), l.checkTeam(ctx, &e))
}

// errRenameFirst begins the advice of adviseRename, and marks an error that has it.
var errRenameFirst = errors.New("to have both, first type")

// adviseRename adds the advice to rename the other volume to an error that says that a removed volume's name is taken.
// It adds the advice only once.
func adviseRename(err error, name string) error {
	if errors.Is(err, ErrExists) && !errors.Is(err, errRenameFirst) {
		return finding.Errorf("%w; %w `%v`", err, errRenameFirst, finding.Run("volume rename", name, "NAME"))
	}
	return err
}

func (l *Volumes) restore(ctx context.Context, e *datadir.Entry, force bool) error {
	defer l.lockRemoved(ctx, e.UUID)()
	done, err := l.command(ctx, e.UUID)
	if err != nil {
		return err
	}
	defer done()
	if now, known := l.own(e.UUID); !known || now.State == datadir.EntryGone {
		return fmt.Errorf("%w: the removed volume %s has just been deleted for good", ErrNotFound, e.Name)
	}
	l.catchUp(ctx, e.Name)
	l.refresh(ctx, "", e.UUID)
	d := l.latest(e.UUID)
	switch {
	case !d.Has(l.ID):
		return l.errFormerCopy(e)
	case d.State == directory.Living && !d.Pending: // another server has just restored it
		return unfinished("restore", l.follow(ctx, e.UUID, true))
	case d.State == directory.Gone: // check now, because the pending entry will hide this state
		if err := l.findCopies(ctx, d).checkUndelete(&d, force); err != nil {
			return err
		}
	}
	// Skip this if a [[volume]] section's unfinished volume has the name, because that gives up its image too.
	if v := l.Server.Volume(e.Name); v == nil || !v.ID().IsZero() {
		if _, _, err := l.placeOfRestored(*e); err != nil {
			return err
		}
	}
	members := slices.DeleteFunc(d.MemberIDs(), l.isRetired) // leave out retired servers, which healing will replace
	return l.takeName(ctx, "restore", directory.Claim{Name: e.Name, Volume: e.UUID, Restore: true, Members: members}, undeleted(d, e.Name), force)
}

// undeleted returns the entry of a removed volume that lives again. It keeps the project that had the volume, in case
// the change is reverted.
func undeleted(d directory.Volume, name string) directory.Volume {
	d.Naming = directory.Naming{Change: d.Change + 1, Name: name, State: directory.Living, Project: d.Project}
	return d
}

// errFormerCopy returns the refusal to restore a former copy. This server is no longer a member of the volume, so the
// copy could never become the master.
func (l *Volumes) errFormerCopy(e *datadir.Entry) error {
	next := "start the servers that had the volume last"
	if path := l.KeptImage(e); path != "" {
		next += fmt.Sprintf("; if they are gone for good, copy %s on server %s into a new volume", path, l.ID)
	}
	return fault.Because(client.CauseState, fmt.Errorf("server %s has only an outdated former copy of volume %s, which cannot be restored: %s", l.ID, e.Name, next))
}

// KeptImage returns the path of a removed volume's image, or "" if this server has none. An image on a disk that does
// not answer counts as kept.
func (l *Volumes) KeptImage(e *datadir.Entry) string {
	if !filepath.IsAbs(e.Image) {
		return l.findKeptImage(e)
	}
	own := *e // the call may outlive this function
	path, err := disks.Look(&l.lookups, filepath.Dir(e.Image), disks.Briefly, func() (string, error) { return l.findKeptImage(&own), nil })
	if err != nil {
		return e.Aside(e.Image)
	}
	return path
}

func (l *Volumes) findKeptImage(e *datadir.Entry) string {
	path := e.Path(l.Data)
	if aside := e.Aside(path); l.IsThere(aside) {
		return aside
	}
	if disks.IsDevice(path) {
		return path
	}
	return ""
}

// findLive returns the volume's name on a peer that still runs it, or "". That happens if this server left
// the volume and then removed its copy.
func (l *Volumes) findLive(ctx context.Context, e *datadir.Entry) (name string, at record.ServerID) {
	if slices.Contains(e.Members, l.ID) {
		return "", at // the whole volume was removed, though some peers may not know yet
	}
	for from, a := range poll(ctx, l, hasPart, l.others(), subject{*e}) {
		if a.Has && a.Entry != nil {
			return a.Entry.Name, from
		}
	}
	return "", at
}

// restoreHere restores this server's copy. The caller has locked the name.
func (l *Volumes) restoreHere(e *datadir.Entry) error {
	l.Server.GiveWay(e.Name) // drop a volume of that name that a [[volume]] section has only begun to create
	if err := l.Free(e.Name, record.VolumeID{}); err != nil {
		return adviseRename(err, e.Name)
	}
	aside := e.Aside(e.Path(l.Data))
	image, path, err := l.placeOfRestored(*e)
	if err != nil {
		return err
	}
	removed, _ := l.Entry(e.UUID)
	e.Image = image
	e.State = datadir.EntryLiving
	e.Removed = time.Time{}
	e.Left = 0
	e.Shadows = false
	if err := l.Keep(*e); err != nil {
		return err
	}
	if path != aside {
		switch err := l.MoveImage(aside, path); {
		case errors.Is(err, errNotDurable): // if a crash undoes the rename, the next start repeats it
			l.Logger.Warn("the directory of a restored image cannot be synced; check its disk", "volume", e.Name, "err", err)
		case err != nil:
			return errors.Join(err, l.Keep(removed)) // mark it removed again, so that the background job retries
		}
	}
	if err = l.Server.StartVolume(e); err == nil {
		l.Logger.Info("volume restored", "volume", e.Name, "uuid", e.UUID.String())
	}
	return err
}

// awaitsRestore reports whether a removed volume is being undeleted, and this server has yet to restore its copy.
func (l *Volumes) awaitsRestore(e *datadir.Entry) bool {
	d, _ := l.listing(e.UUID)
	ahead := lags(e, &d, nil) || d.Pending && d.Change > e.Change
	return d.State == directory.Living && d.Has(l.ID) && ahead && !e.IsFormerCopy() && !KeepsNothing(e)
}

// placeOfRestored returns where a removed volume's image goes when it is restored: the value for Entry.Image, and the
// full path.
func (l *Volumes) placeOfRestored(e datadir.Entry) (image, path string, err error) {
	if err := l.checkDiskAnswers(&e); err != nil {
		return "", "", err
	}
	path = e.Path(l.Data)
	aside := e.Aside(path)
	other := l.imageOwner(path)
	switch taken := l.IsThere(path) && l.IsThere(aside); {
	// The original path is taken, so keep the image under the name that the removal gave it.
	case !filepath.IsAbs(e.Image) && (taken || other != ""):
		return filepath.Base(aside), aside, nil
	case other == e.Name:
		err = Errorf("%w: server %s has %s", ErrExists, l.ID, other)
	case other != "":
		err = Errorf("%w: on server %s the image %s belongs to volume %s now", ErrInUse, l.ID, path, other)
	case taken:
		err = Errorf("another file has taken the place of the image of %s on server %s: %s; move it away", e.Name, l.ID, path)
	}
	return e.Image, path, err
}

// Restorable returns the directory's entry of the volume that Restore would bring back, or false if there is none.
func (l *Volumes) Restorable(name string) (directory.Volume, bool) {
	e, ok := l.lastRemovedAsMember(name)
	if !ok {
		return directory.Volume{}, false
	}
	return l.latest(e.UUID), true
}

// Keeps reports whether this server keeps a removed volume or a former copy of that name.
func (l *Volumes) Keeps(name string) bool {
	_, ok := l.lastRemoved(name)
	return ok
}

// Kept returns the entry of the removed volume that Keeps has found.
func (l *Volumes) Kept(name string) (datadir.Entry, bool) { return l.lastRemoved(name) }

// Restores reports whether this server can restore a removed volume of that name: it keeps the volume, and was a member
// when it was removed.
func (l *Volumes) Restores(name string) bool {
	_, ok := l.lastRemovedAsMember(name)
	return ok
}

// lastRemovedAsMember returns the most recently removed volume of that name of which this server was a member. Unlike
// lastRemoved, it ignores former copies.
func (l *Volumes) lastRemovedAsMember(name string) (e datadir.Entry, ok bool) {
	e, ok = l.lastRemoved(name)
	return e, ok && slices.Contains(e.Members, l.ID)
}

// lastRemoved returns the most recently removed volume of that name. The leftover copy of a volume that this
// server had left ranks below all others.
func (l *Volumes) lastRemoved(name string) (last datadir.Entry, ok bool) {
	for _, e := range l.removedAs(name) {
		whole := slices.Contains(e.Members, l.ID)
		before := slices.Contains(last.Members, l.ID)
		later := whole == before && !e.Removed.Before(last.Removed)
		if !ok || later || whole && !before {
			last = e
			ok = true
		}
	}
	return last, ok
}
