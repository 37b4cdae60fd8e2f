package lifecycle

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a command, or the background job of keeper.go. Does: renames, removes or restores this server's copy of a
// volume to match the cluster's directory, or sets a former copy aside. Goes to: the catalog and the running volume.

// follow renames, removes or restores this server's copy of a volume, if the copy lags behind the volume's entry in the
// directory. heard is false if the command was typed at this server; it only affects the event.
func (l *Volumes) follow(ctx context.Context, id record.VolumeID, heard bool) error {
	d, listed := l.listing(id)
	if !listed {
		return nil
	}
	var st volume.State
	v := l.Server.ByID(id)
	if v != nil {
		st = v.State()
	}
	own, known := l.own(id)
	switch {
	case !known || l.taskOf(&d, &own, v, &st) != taskFollow:
		return nil
	case l.isFormer(&d, &st):
		return l.setFormerAside(ctx, id)
	}
	e := datadir.Entry{Name: d.Name, UUID: id, Change: d.Change, Also: d.Also, State: datadir.EntryLiving, Members: d.MemberIDs()}
	if d.State != directory.Living {
		e.State = datadir.EntryRemoved
		e.Also = nil
	}
	if !d.Has(l.ID) && v != nil { // this server has become a member since the directory's entry was written
		e.Members = append(e.Members, l.ID)
	} else if !d.Has(l.ID) {
		return l.becomeFormer(ctx, own)
	}
	if !e.IsRemoved() {
		l.Server.GiveWay(e.Name)
	}
	a, err := l.applyChange(ctx, &e, heard, func(own *datadir.Entry) bool { return lags(own, &d, nil) })
	if err == nil && a.Taken {
		err = l.Free(e.Name, id)
	}
	return err
}

// followFully is like follow, but also waits until a concurrent call of follow by the background job has finished. A
// command needs that, because follow changes the catalog before it changes the running volume.
func (l *Volumes) followFully(ctx context.Context, id record.VolumeID, heard bool) error {
	if err := l.follow(ctx, id, heard); err != nil {
		return err
	}
	if own, known := l.own(id); known {
		return l.Locked(ctx, own.Name, func() error { return nil })
	}
	return nil
}

// becomeFormer marks a volume that is removed on this server as a former copy, because the volume has continued without
// this server.
func (l *Volumes) becomeFormer(ctx context.Context, own datadir.Entry) error {
	return l.Locked(ctx, own.Name, func() error {
		now, _ := l.Entry(own.UUID)
		if now.State != datadir.EntryRemoved {
			return nil
		}
		now.Members = nil
		return l.Keep(now)
	})
}

// setFormerAside stops this server's copy and sets it aside, if the directory says that this server is no longer a
// member (rule N6).
func (l *Volumes) setFormerAside(ctx context.Context, id record.VolumeID) error {
	invited := l.IsInvited(id)
	v := l.Server.ByID(id)
	d, _ := l.listing(id)
	if v == nil || !l.isFormer(&d, new(v.State())) || invited && d.State == directory.Living {
		return nil
	}
	if d.State == directory.Living {
		if err := v.MayLeave(ctx); err != nil {
			return err
		}
	}
	err := l.Evict(ctx, v)
	if err == nil {
		l.Emit(client.StateChange{Volume: v.Name(), Kind: client.EventEvicted, Text: "this server was replaced as a member of the volume; its copy will be deleted in seven days"})
	}
	return err
}

// dismissBlank drops a copy that was replaced before it received anything, once the master confirms that.
func (l *Volumes) dismissBlank(ctx context.Context, id record.VolumeID) error {
	v := l.Server.ByID(id)
	if v == nil || l.IsInvited(id) {
		return nil
	}
	name := v.Name()
	if at := l.find(ctx, name, id, fromMaster); !at.Leased || slices.Contains(at.Members, l.ID) {
		return nil
	}
	done, err := l.lockNames(ctx, name)
	if err != nil {
		return err
	}
	defer done()
	life, err := v.Life(ctx)
	e, _ := l.Entry(id)
	if err != nil || !life.Blank || e.State != datadir.EntryLiving || e.Name != name || l.IsInvited(id) {
		return err
	}
	e.Members = nil
	return l.removeHere(v, &e)
}

// keepBlank protects a copy without data from dismissBlank when a peer asks about it. The question counts as an
// invitation, because a master that finds the volume here sends no separate invitation. keepBlank waits for a dismissal
// that has begun, so that the answer to the peer stays true.
func (l *Volumes) keepBlank(ctx context.Context, id record.VolumeID) error {
	d, _ := l.listing(id)
	own, _ := l.Entry(id)
	if v := l.Server.ByID(id); v == nil || !l.isBlankOutside(&d, &own, new(v.State())) {
		return nil
	}
	return l.Locked(ctx, own.Name, func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.invited[id] = time.Now()
		return nil
	})
}

// noteInvitation records that a master is about to make this server a member again, with the copy that it has kept.
func (l *Volumes) noteInvitation(id record.VolumeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e := l.entries.byID[id]; e.IsRemoved() {
		l.invited[id] = time.Now()
	}
}

// IsInvited reports whether a master has lately invited this server to the volume, so that the roster (membership) that
// adds this server may be on its way.
func (l *Volumes) IsInvited(id record.VolumeID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, invited := l.invited[id]
	return invited
}

// endInvitations forgets the invitations that have made this server a member, or are older than BirthTimeout.
func (l *Volumes) endInvitations() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, at := range l.invited {
		if d, _ := l.listing(id); d.Has(l.ID) || time.Since(at) >= BirthTimeout {
			delete(l.invited, id)
		}
	}
}

// settlePending finishes an interrupted command that has left a volume's directory entry pending, or in the state New.
func (l *Volumes) settlePending(ctx context.Context, id record.VolumeID) error {
	l.refresh(ctx, "", id)
	switch d, _ := l.listing(id); {
	case d.State == directory.New || d.Pending && d.State == directory.Living:
		d.State = directory.Living
		return l.commitName(ctx, d, false)
	case d.Pending:
		return l.finishRemoval(ctx, id, false)
	}
	return nil
}

// outcome is the result of applyChange.
type outcome struct {
	Entry *datadir.Entry `json:"entry,omitempty"`
	Taken bool           `json:"taken,omitempty"` // another volume here has the name
}

// applyChange gives this server's copy of a volume the name and state of e, if due returns true for the copy's current
// catalog entry. It returns the resulting entry.
func (l *Volumes) applyChange(ctx context.Context, e *datadir.Entry, heard bool, due func(own *datadir.Entry) bool) (a outcome, err error) {
	own, here := l.own(e.UUID)
	if !here {
		return outcome{Entry: e}, nil // nothing to change here
	}
	done, err := l.lockNames(ctx, own.Name, e.Name)
	if err != nil {
		return a, err
	}
	defer done()
	a.Entry = &own
	now, known := l.Entry(e.UUID)
	if known { // the entry may have changed while this call waited for the lock
		own = now
	} else if _, here := l.own(e.UUID); !here { // it was deleted for good meanwhile, and must not come back as a removed volume
		return outcome{Entry: e}, nil
	}
	if own.IsRemoved() && len(own.Members) == 0 && !e.IsRemoved() {
		return outcome{Entry: e}, nil // a former member's copy neither follows a rename nor overrules it
	}
	if !due(&own) {
		return a, nil
	}
	next := own
	next.Rename(e.Name)
	next.Also = e.Also
	next.Change = e.Change
	next.Members = e.Members
	v := l.Server.ByID(e.UUID)
	switch {
	case e.IsRemoved() && own.IsRemoved():
		err = l.Keep(next)
	case e.IsRemoved() && v == nil:
		err = Errorf("server %s cannot remove volume %s now", l.ID, e.Name)
	case e.IsRemoved():
		err = l.removeHere(v, &next)
	case own.IsRemoved():
		err = l.restoreHere(&next)
	case l.Free(e.Name, e.UUID) != nil:
		a.Taken = true
		return a, nil
	default:
		err = l.applyNames(&next)
	}
	if err != nil {
		return a, err
	}
	if e.IsRemoved() != own.IsRemoved() || e.Name != own.Name && !e.IsRemoved() {
		l.emitChange(&own, &next, heard)
	}
	own = next
	return a, nil
}

// emitChange emits the removal, restoration or renaming of a volume. heard is set if a peer reported it.
func (l *Volumes) emitChange(was, e *datadir.Entry, heard bool) {
	kind := client.EventRestored
	text := "the volume was restored"
	var args map[string]string
	switch {
	case e.IsRemoved() && strings.HasSuffix(e.Name, client.PartialSuffix): // every clone removes one
		return
	case e.IsRemoved():
		kind = client.EventRemoved
		text = "the volume was removed"
	case !was.IsRemoved():
		kind = client.EventRenamed
		text = was.Name + " is called " + e.Name + " now"
		args = map[string]string{"from": was.Name, "to": e.Name}
	}
	change := fmt.Sprintf("%012d", e.Change)
	l.Emit(client.StateChange{Volume: e.Name, Kind: kind, Text: text, Args: args, Heard: heard, Order: change, Fact: e.UUID.String() + " there=" + change})
}
