package lifecycle

import (
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: volume rename, on any server. Does: the member with the lowest id coordinates: it checks that
// the name is free everywhere, then announces it. Goes to: notify.go, which also reaches servers that were
// cut off meanwhile.
//
// The old name stays valid on all servers until no client uses it or may reconnect with it. The coordinator
// then frees it.

// Rename renames a volume on all its servers or on none.
func (l *Volumes) Rename(ctx context.Context, name, to string) error {
	v := l.Server.Volume(name)
	if v == nil {
		return fmt.Errorf("%w: server %s has no volume %q", ErrNotFound, l.ID, name)
	}
	return l.rename(ctx, v, to)
}

// RenameByID is like Rename, whatever the volume is called.
func (l *Volumes) RenameByID(ctx context.Context, id record.VolumeID, to string) error {
	v, err := l.withID(id)
	if err != nil {
		return err
	}
	return l.rename(ctx, v, to)
}

func (l *Volumes) withID(id record.VolumeID) (Volume, error) {
	if v := l.Server.ByID(id); v != nil {
		return v, nil
	}
	return nil, fmt.Errorf("%w: server %s no longer has the volume with uuid %s", ErrNotFound, l.ID, id)
}

func (l *Volumes) rename(ctx context.Context, v Volume, to string) error {
	if v.Name() == to {
		return fmt.Errorf("%w: %s has that name already", ErrBadRequest, to)
	}
	if err := l.Free(to, v.ID()); err != nil {
		return err // the peers would return the same error
	}
	life, err := v.Life(ctx)
	if err != nil {
		return err
	}
	e := v.Entry()
	if life.Blank || len(life.Members) == 0 {
		return fmt.Errorf("%w: volume %s does not exist yet on server %s; `blockrepl status` says why", ErrInUse, e.Name, l.ID)
	}
	for _, id := range life.Members {
		if id != l.ID && !l.Server.Linked(id) {
			return fmt.Errorf("%w: server %s of volume %s does not answer, and all its servers have to take the new name: start it, or remove it from the volume with `blockrepl member`", ErrInUse, id, e.Name)
		}
	}
	_, err = l.ask(ctx, slices.MinFunc(life.Members, record.ServerID.Compare), Request{Do: partRename, Entry: e, To: to})
	return err
}

// renameAll runs on the coordinator, which serializes the renames of a volume.
func (l *Volumes) renameAll(ctx context.Context, e *datadir.Entry, to string) error {
	done, err := l.lockNames(ctx, e.Name, to)
	if err != nil {
		return err
	}
	next, err := l.commitRename(ctx, e, to)
	done()
	if err != nil {
		return err
	}
	if err := l.notify(ctx, next); err != nil {
		return err
	}
	l.freeName(ctx, next.UUID)
	return nil
}

// commitRename checks and commits a rename. The caller has locked both names. Once the entry is written, the
// peers are notified until they acknowledge it.
func (l *Volumes) commitRename(ctx context.Context, e *datadir.Entry, to string) (next datadir.Entry, err error) {
	v := l.Server.ByID(e.UUID)
	if v == nil || v.Name() != e.Name {
		return next, fmt.Errorf("volume %s has just changed; try again", e.Name)
	}
	life, err := v.Life(ctx)
	if err != nil {
		return next, err
	}
	release, err := l.reserve(ctx, to, e.UUID)
	if err != nil {
		return next, err
	}
	defer release()
	var ask []record.ServerID // including non-members: the name must be unambiguous for clients
	for _, id := range append(l.Server.Others(), l.ID) {
		if id == l.ID || l.Server.Linked(id) || slices.Contains(life.Members, id) {
			ask = append(ask, id)
		}
	}
	if _, err := l.askAll(ctx, ask, Request{Do: partName, Entry: *e, To: to}); err != nil {
		return next, err
	}
	next, ok := l.Entry(e.UUID)
	if !ok {
		next = v.Entry()
	}
	if len(next.Also) == alsoMax && !slices.Contains(next.Also, to) {
		return next, fmt.Errorf("%w: clients are still attached to volume %s by %d old names; detach some", ErrInUse, e.Name, alsoMax)
	}
	next.Also = append(slices.DeleteFunc(slices.Clone(next.Also), func(name string) bool { return name == to }), next.Name)
	was := next
	next.Rename(to)
	next.Change, next.Members, next.Unacked = next.Change+1, life.Members, without(life.Members, l.ID)
	if err = l.applyNames(&next); err == nil {
		l.Changed(&was, &next, false)
	}
	return next, err
}

// applyNames saves the entry and applies its names to the running volume. The caller has locked the names.
func (l *Volumes) applyNames(e *datadir.Entry) error {
	if e.State == "" { // created by a table, so it has no entry yet
		e.State = datadir.EntryLiving
	}
	was := l.Server.ByID(e.UUID)
	if was == nil {
		return fmt.Errorf("volume %s has just changed; try again", e.Name)
	}
	from := was.Name()
	if err := l.Keep(*e); err != nil {
		return err
	}
	l.Server.Call(e)
	if from != e.Name {
		l.Logger.Info("volume renamed", "volume", e.Name, "from", from, "uuid", e.UUID.String())
	} else {
		l.Logger.Info("old names of a volume are free again, except those that clients use", "volume", e.Name, "used", e.Also)
	}
	return nil
}

// undoRename reverts a rename when a peer turns out to have another volume of the new name, created while the
// peer was cut off.
func (l *Volumes) undoRename(ctx context.Context, e *datadir.Entry) {
	if len(e.Also) == 0 {
		return
	}
	was := e.Also[len(e.Also)-1]
	done, err := l.lockNames(ctx, e.Name, was)
	if err != nil {
		return // retried later
	}
	next, ok := l.Entry(e.UUID)
	if !ok || next.Change != e.Change || next.Name != e.Name {
		done()
		return
	}
	next.Also = append(slices.Clone(next.Also[:len(next.Also)-1]), next.Name)
	next.Rename(was)
	next.Change, next.Unacked = next.Change+1, without(next.Members, l.ID)
	err = l.applyNames(&next)
	done()
	if err != nil {
		l.Logger.Warn("the volume cannot be given its old name back", "volume", e.Name, "old", was, "err", err)
		return
	}
	l.Changed(e, &next, false)
	l.notifyOnce(ctx, next)
}

// freeNames frees the unused old names of all volumes that this server coordinates.
func (l *Volumes) freeNames(ctx context.Context) {
	for _, e := range l.in(datadir.EntryLiving) {
		v := l.Server.ByID(e.UUID)
		if len(e.Also) == 0 || len(e.Unacked) > 0 || v == nil {
			continue
		}
		if life, err := v.Life(ctx); err == nil && len(life.Members) > 0 && l.ID == slices.MinFunc(life.Members, record.ServerID.Compare) {
			l.freeName(ctx, e.UUID)
		}
	}
}

// freeName frees those old names of a volume that no client on any server uses or may reconnect with.
func (l *Volumes) freeName(ctx context.Context, id record.VolumeID) {
	e, ok := l.Entry(id)
	v := l.Server.ByID(id)
	if !ok || v == nil || len(e.Also) == 0 || len(e.Unacked) > 0 {
		return
	}
	life, err := v.Life(ctx)
	if err != nil {
		return
	}
	answers, err := l.askAll(ctx, life.Members, Request{Do: partUses, Entry: e})
	if err != nil {
		return // a server's clients are unknown
	}
	used := slices.DeleteFunc(slices.Clone(e.Also), func(name string) bool {
		return !slices.ContainsFunc(answers, func(a Answer) bool { return slices.Contains(a.Uses, name) })
	})
	if len(used) == len(e.Also) {
		return
	}
	done, err := l.lockNames(ctx, e.Name)
	if err != nil {
		return
	}
	next, ok := l.Entry(id)
	if !ok || next.Change != e.Change || next.Name != e.Name || next.IsRemoved() {
		done()
		return
	}
	next.Also, next.Change, next.Members, next.Unacked = used, e.Change+1, life.Members, without(life.Members, l.ID)
	err = l.applyNames(&next)
	done()
	if err == nil {
		err = l.notify(ctx, next)
	}
	if err != nil {
		l.Logger.Warn("old name of a volume not freed yet", "volume", e.Name, "err", err)
	}
}
