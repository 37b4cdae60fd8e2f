package lifecycle

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: volume remove and restore. Does: sets this server's copy aside, then restores it or deletes it
// after RemovedKept. Goes to: the catalog, the image file, the journal.
//
// The records stay in the journal under the uuid. An image file is renamed within its directory. A device is
// left alone.

// Remove stops a volume on all its servers. If clients are attached, it requires force and disconnects them.
// A server that is down follows when it returns. The data can be restored for RemovedKept; kept is false if
// the volume's creation never committed.
func (l *Volumes) Remove(ctx context.Context, name string, force bool) (kept bool, err error) {
	return l.remove(ctx, name, force, false)
}

// RemoveCopy removes the leftover copy of a volume of which this server is no longer a member. The volume
// itself is unaffected.
func (l *Volumes) RemoveCopy(ctx context.Context, name string, force bool) (kept bool, err error) {
	return l.remove(ctx, name, force, true)
}

func (l *Volumes) remove(ctx context.Context, name string, force, copy bool) (kept bool, err error) {
	if e, ok := l.lastRemoved(name); ok && strings.Contains(name, "~") {
		return false, l.discardAll(ctx, &e)
	}
	v := l.Server.Volume(name)
	if v == nil && !copy {
		return l.removeUntabled(ctx, name)
	}
	if v == nil {
		return false, fmt.Errorf("%w: server %s has no volume %q", ErrNotFound, l.ID, name)
	}
	return l.removeRunning(ctx, v, force, copy)
}

// RemoveByID is like Remove or, if copy is set, RemoveCopy, whatever the volume is called.
func (l *Volumes) RemoveByID(ctx context.Context, id record.VolumeID, force, copy bool) (kept bool, err error) {
	v, err := l.withID(id)
	if err != nil {
		return false, err
	}
	return l.removeRunning(ctx, v, force, copy)
}

func (l *Volumes) removeRunning(ctx context.Context, v Volume, force, copy bool) (kept bool, err error) {
	name := v.Name()
	life, err := v.Life(ctx)
	if err != nil {
		return false, err
	}
	members := life.Members
	if !slices.Contains(members, l.ID) {
		members = nil // a former member must not remove the peers' copies
	} else if copy {
		return false, fmt.Errorf("%w: server %s is one of the servers of volume %s; first type `blockrepl member remove %[3]s %[2]s`", ErrInUse, l.ID, name)
	}
	if !force {
		if err := l.unused(ctx, v, life.Master, members); err != nil {
			return false, err
		}
	}
	name = v.Name()
	done, err := l.lockNames(ctx, name)
	if err != nil {
		return false, err
	}
	if l.Server.Volume(name) != v || v.Name() != name {
		done()
		return false, fmt.Errorf("volume %s has just changed; try again", name)
	}
	e, ok := l.Entry(v.ID())
	if !ok {
		e = v.Entry()
	}
	was := e
	e.Change, e.Members, e.Unacked = e.Change+1, members, without(members, l.ID)
	if err = l.removeHere(v, &e); err == nil {
		l.Changed(&was, &e, false)
	}
	done()
	if err == nil && len(e.Unacked) > 0 {
		err = l.notify(ctx, e)
	}
	return e.State == datadir.EntryRemoved, err
}

// removeUntabled removes a volume that is no longer served because its table was deleted from the
// configuration.
func (l *Volumes) removeUntabled(ctx context.Context, name string) (kept bool, err error) {
	done, err := l.lockNames(ctx, name)
	if err != nil {
		return false, err
	}
	for _, e := range l.Server.Untabled() {
		if e.Name != name {
			continue
		}
		was := e
		e.Change, e.Members = e.Change+1, serversOf(&e)
		e.Unacked = without(e.Members, l.ID)
		if err = l.putAside(&e); err == nil {
			l.Changed(&was, &e, false)
		}
		done()
		if err == nil {
			err = l.notify(ctx, e)
		}
		return err == nil, err
	}
	done()
	return false, fmt.Errorf("%w: server %s has no volume %q", ErrNotFound, l.ID, name)
}

// putAside is removeHere for a volume that is on disk but not running.
func (l *Volumes) putAside(e *datadir.Entry) error {
	e.State, e.Removed, e.Left, e.Shadows = datadir.EntryRemoved, l.Wall().UTC(), RemovedKept, l.hasTable(e)
	if err := l.Keep(*e); err != nil {
		return err
	}
	l.Logger.Info("volume removed", "volume", e.Name, "uuid", e.UUID.String(), "kept", e.Left)
	path := e.Path(l.Data)
	if l.holder(path) != "" {
		return nil // the image belongs to another volume
	}
	return l.MoveImage(path, e.Aside(path))
}

// removeHere removes a volume on this server. The caller has locked the name. If the creation never
// committed, only a pre-existing image file is kept.
func (l *Volumes) removeHere(v Volume, e *datadir.Entry) error {
	if v.ID().IsZero() {
		return l.removeBegun(v, e)
	}
	life, err := v.Life(context.Background())
	blank := err == nil && life.Blank
	e.State, e.Removed, e.Left, e.Also = datadir.EntryRemoved, l.Wall().UTC(), RemovedKept, nil
	e.Shadows = l.hasTable(e)
	switch {
	case blank && !e.OwnImage:
		e.State, e.Left = datadir.EntryGone, 0
	case blank:
		e.Left = nothingKept
	}
	if err := l.Keep(*e); err != nil {
		return err
	}
	l.Logger.Info("volume removed", "volume", e.Name, "uuid", e.UUID.String(), "kept", e.Left)
	err = nil
	l.Server.End(e.UUID, func(life Life) { // if End does not run, the next start finishes the removal
		if blank && !life.Blank { // the creation went ahead meanwhile
			blank, e.State, e.Left = false, datadir.EntryRemoved, RemovedKept
			if err = l.Keep(*e); err != nil {
				return
			}
		}
		if e.State == datadir.EntryGone {
			err = l.Server.DropRecords(e.UUID)
			return
		}
		path := e.Path(l.Data)
		if err = l.MoveImage(path, e.Aside(path)); err == nil && blank {
			err = l.discard(e)
		}
	})
	return err
}

// removeBegun is removeHere for a volume that a table has only begun to create. The entry prevents the table
// from creating another.
func (l *Volumes) removeBegun(v Volume, e *datadir.Entry) error {
	if l.Server.GiveWay(e.Name); l.Server.Volume(e.Name) == v {
		return fmt.Errorf("volume %s has just changed; try again", e.Name)
	}
	e.State, e.Removed, e.Left, e.Shadows = datadir.EntryGone, l.Wall().UTC(), 0, l.hasTable(e)
	if err := l.Keep(*e); err != nil {
		return err
	}
	l.Logger.Info("volume removed", "volume", e.Name, "uuid", e.UUID.String(), "kept", e.Left)
	return nil
}

// unused returns an error if clients are attached to any server, or if the master is unreachable and so may
// have some.
func (l *Volumes) unused(ctx context.Context, v Volume, master record.ServerID, members []record.ServerID) error {
	e := v.Entry()
	if len(members) == 0 {
		return inUse(e.Name, v.Clients())
	}
	errs := make([]error, len(members))
	var all sync.WaitGroup
	for i, id := range members {
		if id != l.ID && !l.Server.Linked(id) {
			if id == master {
				errs[i] = fmt.Errorf("%w: the master %s of volume %s does not answer, and may have clients; bring it back; or, if it is gone for good, add --force", ErrInUse, id, e.Name)
			}
			continue
		}
		all.Go(func() { _, errs[i] = l.ask(ctx, id, Request{Do: partUnused, Entry: e}) })
	}
	all.Wait()
	return inOneLine(errs)
}

// inUse returns an error that lists the attached clients, or nil if there are none.
func inUse(volume string, clients []string) error {
	if len(clients) == 0 {
		return nil
	}
	slices.Sort(clients)
	return fmt.Errorf("%w: clients are attached to volume %s: %v; unmount and detach there; or, if these clients are gone for good, add --force", ErrInUse, volume, slices.Compact(clients))
}

// Restore restores a removed volume on all its servers and returns its plain name. If several removed volumes
// had the name, it picks the latest; a uuid suffix (datadir.Entry.Aside) selects an earlier one.
func (l *Volumes) Restore(ctx context.Context, name string) (plain string, err error) {
	plain, _, _ = strings.Cut(name, "~")
	done, err := l.lockNames(ctx, plain)
	if err != nil {
		return plain, err
	}
	e, ok := l.lastRemoved(name)
	if !ok {
		done()
		return plain, fmt.Errorf("%w: server %s has no removed volume %q", ErrNotFound, l.ID, name)
	}
	if now, at := l.findLive(ctx, &e); now != "" {
		done()
		return plain, fmt.Errorf("%w: volume %s lives on server %s, and server %s has only a former copy; to have it take part again: blockrepl member add %[2]s %[4]s", ErrInUse, now, at, l.ID)
	}
	if e.IsFormerCopy() {
		done()
		return plain, l.errFormerCopy(&e)
	}
	var others []record.ServerID // including non-members: the name must be unambiguous for clients
	for _, id := range l.Server.Others() {
		if l.Server.Linked(id) {
			others = append(others, id)
		}
	}
	if _, err := l.askAll(ctx, others, Request{Do: partName, Entry: e, To: e.Name}); err != nil {
		done()
		return plain, fmt.Errorf("%w; to have both, first type `blockrepl volume rename %s NAME`", err, e.Name)
	}
	was := e
	e.Change, e.Unacked = e.Change+1, without(e.Members, l.ID)
	if err = l.restoreHere(&e); err == nil {
		l.Changed(&was, &e, false)
	}
	done()
	if err != nil {
		return plain, err
	}
	if len(e.Unacked) > 0 {
		if err := l.notify(ctx, e); err != nil {
			return plain, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, notifyTimeout)
	defer cancel()
	_ = l.awaitUse(ctx, plain) // the restore has succeeded either way; status shows any delay
	return plain, nil
}

// errFormerCopy refuses to restore a copy that is no member of its volume: it could never lead.
func (l *Volumes) errFormerCopy(e *datadir.Entry) error {
	next := "start the servers that had the volume last"
	if path := l.KeptImage(e); path != "" {
		next += fmt.Sprintf("; if they are gone for good, copy %s on server %s into a new volume", path, l.ID)
	}
	return fmt.Errorf("server %s has only an outdated former copy of volume %s, which cannot be restored: %s", l.ID, e.Name, next)
}

// KeptImage returns the path of a removed volume's image, or "" if this server has none.
func (l *Volumes) KeptImage(e *datadir.Entry) string {
	path := e.Path(l.Data)
	if aside := e.Aside(path); l.IsThere(aside) {
		return aside
	}
	if IsDevice(path) {
		return path
	}
	return ""
}

// findLive returns the volume's name on a peer that still runs it, or "". That happens if this server left
// the volume and then removed its copy.
func (l *Volumes) findLive(ctx context.Context, e *datadir.Entry) (name string, at record.ServerID) {
	if slices.Contains(e.Members, l.ID) {
		return "", at // removed everywhere, though some peers may not know yet
	}
	for from, a := range l.poll(ctx, l.Server.Others(), Request{Do: partHas, Entry: *e}) {
		if a.Has && a.Entry != nil {
			return a.Entry.Name, from
		}
	}
	return "", at
}

// restoreHere restores this server's copy. The caller has locked the name.
func (l *Volumes) restoreHere(e *datadir.Entry) error {
	l.Server.GiveWay(e.Name) // drop a volume that a table has only begun to create
	if err := l.Free(e.Name, record.VolumeID{}); err != nil {
		return fmt.Errorf("%w; to have both, first type `blockrepl volume rename %s NAME`", err, e.Name)
	}
	path := e.Path(l.Data)
	aside, other := e.Aside(path), l.holder(path)
	switch taken := l.IsThere(path) && l.IsThere(aside); {
	case !filepath.IsAbs(e.Image) && (taken || other != ""): // keep the image under its set-aside name
		e.Image = filepath.Base(aside)
		path = aside
	case other != "":
		return Errorf("%w: on server %s the image %s belongs to volume %s now", ErrInUse, l.ID, path, other)
	case taken:
		return Errorf("another file has taken the place of the image of %s on server %s: %s; move it away", e.Name, l.ID, path)
	}
	e.State, e.Removed, e.Left, e.Shadows = datadir.EntryLiving, time.Time{}, 0, false
	if err := l.Keep(*e); err != nil {
		return err
	}
	if path != aside {
		if err := l.MoveImage(aside, path); err != nil {
			return err
		}
	}
	err := l.Server.Start(e)
	if err == nil {
		l.Logger.Info("volume restored", "volume", e.Name, "uuid", e.UUID.String())
	}
	return err
}

// Removed returns the removed volumes that this server can restore.
func (l *Volumes) Removed() []datadir.Entry {
	return slices.DeleteFunc(l.in(datadir.EntryRemoved), func(e datadir.Entry) bool { return e.Left <= nothingKept })
}

// Keeps reports whether a restorable volume has that name.
func (l *Volumes) Keeps(name string) bool {
	_, ok := l.lastRemoved(name)
	return ok
}

// Restores reports whether this server holds the most recently removed volume of that name. A peer may hold a
// later one, of which this server had dropped its copy.
func (l *Volumes) Restores(ctx context.Context, name string) bool {
	own, ok := l.whole(name)
	if !ok {
		return false
	}
	for _, a := range l.poll(ctx, l.Server.Others(), Request{Do: partFind, Entry: datadir.Entry{Name: name}}) {
		if a.Entry != nil && a.Entry.Removed.After(own.Removed) && !slices.Contains(a.Entry.Members, l.ID) {
			return false
		}
	}
	return true
}

// whole is like lastRemoved but ignores the leftover copies of a former member.
func (l *Volumes) whole(name string) (e datadir.Entry, ok bool) {
	e, ok = l.lastRemoved(name)
	return e, ok && slices.Contains(e.Members, l.ID)
}

// lastRemoved returns the most recently removed volume of that name. The leftover copy of a volume that this
// server had left ranks below all others.
func (l *Volumes) lastRemoved(name string) (last datadir.Entry, ok bool) {
	for _, e := range l.Removed() {
		whole, before := slices.Contains(e.Members, l.ID), slices.Contains(last.Members, l.ID)
		later := whole == before && !e.Removed.Before(last.Removed)
		if (e.Name == name || e.Aside(e.Name) == name) && (!ok || later || whole && !before) {
			last, ok = e, true
		}
	}
	return last, ok
}

// runExpiry deletes removed volumes when their retention ends.
func (l *Volumes) runExpiry(ctx context.Context) {
	l.Expire(ctx, 0)
	for clock.Sleep(ctx, expiryEvery) {
		l.Expire(ctx, expiryEvery)
	}
}

// Expire deducts passed from the retention of each removed volume and deletes the expired ones. If an entry
// cannot be written, its retention stays unchanged.
func (l *Volumes) Expire(ctx context.Context, passed time.Duration) {
	for _, e := range l.in(datadir.EntryRemoved) {
		if passed == 0 && e.Left > nothingKept {
			continue
		}
		done, err := l.lockNames(ctx, e.Name)
		if err != nil {
			return
		}
		if now, ok := l.Entry(e.UUID); ok && now.State == datadir.EntryRemoved {
			if now.Left -= max(passed, nothingKept); now.Left > 0 {
				err = l.Keep(now)
			} else {
				err = l.discard(&now)
			}
		}
		done()
		if err != nil {
			l.Logger.Warn("removed volume", "volume", e.Name, "uuid", e.UUID.String(), "err", err)
		}
	}
}

// discardAll permanently deletes a removed volume on all its servers before it expires. An unreachable server
// keeps it until it expires.
func (l *Volumes) discardAll(ctx context.Context, e *datadir.Entry) error {
	var to []record.ServerID
	for _, id := range append(without(e.Members, l.ID), l.ID) { // this server last, so that the command can be retried here
		if id == l.ID || l.Server.Linked(id) {
			to = append(to, id)
		}
	}
	for _, id := range to {
		if _, err := l.ask(ctx, id, Request{Do: partDiscard, Entry: *e}); err != nil {
			return err
		}
	}
	return nil
}

// discardHere is this server's step of discardAll.
func (l *Volumes) discardHere(ctx context.Context, e *datadir.Entry) error {
	done, err := l.lockNames(ctx, e.Name)
	if err != nil {
		return err
	}
	defer done()
	now, ok := l.Entry(e.UUID)
	if !ok || now.State != datadir.EntryRemoved {
		return nil
	}
	return l.discard(&now)
}

// discard permanently deletes the data of a removed volume.
func (l *Volumes) discard(e *datadir.Entry) error {
	if path := e.Path(l.Data); !IsDevice(path) {
		if err := l.RemoveImage(e.Aside(path)); err != nil {
			return err
		}
	}
	if err := l.Server.DropRecords(e.UUID); err != nil {
		return err
	}
	l.Logger.Info("a removed volume is deleted for good", "volume", e.Name, "uuid", e.UUID.String())
	if len(e.Unacked) > 0 || e.Shadows {
		e.State = datadir.EntryGone
		return l.Keep(*e)
	}
	return l.forget(e)
}
