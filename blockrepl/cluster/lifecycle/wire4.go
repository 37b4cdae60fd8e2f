package lifecycle

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The way without the directory. It serves the peers that keep none, which run 0.2.0, and the volumes that it does
// not list, which have had no master since the upgrade or are not created yet: servers are asked one by one, and
// members notify each other of changes to their catalogs.

// mute returns the linked peers that keep no directory.
func (l *Volumes) mute() []record.ServerID {
	return slices.DeleteFunc(l.Server.Others(), func(id record.ServerID) bool { return !l.Directory.IsMute(id) })
}

// Redundant reports whether the directory has all that a peer could say about the volumes.
func (l *Volumes) Redundant(peer record.ServerID, volumes []record.VolumeID) bool {
	return !l.Directory.IsMute(peer) && !slices.ContainsFunc(volumes, func(id record.VolumeID) bool {
		d, _ := l.listing(id)
		return d.Epoch.IsZero()
	})
}

// search improves on best by asking the servers about which the directory says nothing.
func (l *Volumes) search(ctx context.Context, name string, id record.VolumeID, best Location) Location {
	servers := l.mute()
	if !l.isListed(cmp.Or(id, best.ID)) && (!id.IsZero() || len(l.Directory.Table().Holders(name)) == 0) {
		servers = l.Server.Others()
		if v := l.Server.Volume(name); id.IsZero() && best.rank() == fromNobody && v != nil && !l.isListed(v.ID()) {
			best = l.locationHere(ctx, v, true)
		}
	}
	return l.improve(ctx, servers, name, id, best, fromUsableMember)
}

// located returns the location in an answer to partFind. Wire 3 reports only that it has the name.
func (a *Answer) located(from record.ServerID, name string, id record.VolumeID) Location {
	if a.Location.Source.IsZero() && a.Has && id.IsZero() {
		return Location{Name: name, Members: []record.ServerID{from}, Source: from}
	}
	return a.Location
}

// answerWire4 completes an answer to partFind.
func (l *Volumes) answerWire4(a *Answer, name string, id record.VolumeID) {
	l.mu.Lock()
	a.Taken = l.reserved[name]
	l.mu.Unlock()
	if id.IsZero() || l.Server.ByID(id) != nil {
		return
	}
	if e, ok := l.Entry(id); ok {
		a.Stopped, a.Deleted = !e.IsRemoved(), e.IsRemoved() && slices.Contains(e.Members, l.ID)
		return
	}
	_, untabled := l.own(id)
	a.Stopped = untabled || l.Has(id)
}

// presenceOfUnlisted asks every server. The volume is gone if none has it, and either a member has recorded its
// removal or no silent server can have a volume that the directory lacks.
func (l *Volumes) presenceOfUnlisted(ctx context.Context, name string, id record.VolumeID, fresh bool) Presence {
	others := l.Server.Others()
	silent := slices.DeleteFunc(slices.Clone(others), func(id record.ServerID) bool {
		s, _ := l.Directory.Table().Server(id)
		return l.Server.IsDoor(id) || fresh && s.Version > 0 && !l.Directory.IsMute(id)
	})
	exists, removed := false, false
	note := func(a Answer) { // a former member's copy proves nothing: the volume may have moved, or been removed later
		if id.IsZero() {
			exists = exists || a.Has && !l.isListed(a.Location.ID)
		} else {
			exists = exists || a.Location.rank() >= fromMember || a.Stopped
			removed = removed || a.Entry != nil && a.Entry.UUID == id || a.Deleted
		}
	}
	note(l.answerFind(ctx, name, id))
	for from, a := range l.poll(ctx, others, Request{Do: partFind, Entry: datadir.Entry{Name: name, UUID: id}}) {
		note(a)
		silent = without(silent, from)
	}
	slices.SortFunc(silent, record.ServerID.Compare)
	return Presence{Gone: !exists && (removed || len(silent) == 0), Silent: silent}
}

// reserve holds a name against the mute peers until release is called. It marks the name here before it asks them,
// so of two concurrent commands at least one sees the other.
func (l *Volumes) reserve(ctx context.Context, name string, id record.VolumeID) (release func(), err error) {
	l.mu.Lock()
	taken := l.reserved[name]
	l.reserved[name] = true
	l.mu.Unlock()
	if taken {
		return nil, errReserved(l.ID, name)
	}
	release = func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.reserved, name)
	}
	own, _ := l.Entry(id)
	for from, a := range l.poll(ctx, l.mute(), Request{Do: partFind, Entry: datadir.Entry{Name: name}}) {
		switch theirs := a.Location.ID; {
		case a.Taken:
			err = errReserved(from, name)
		case a.Has && theirs != id && !l.isListed(theirs) && !(own.IsRemoved() && theirs.IsZero()):
			err = fmt.Errorf("%w: server %s has %s", ErrExists, from, name)
		default:
			continue
		}
		release()
		return nil, err
	}
	return release, nil
}

func errReserved(at record.ServerID, name string) error {
	return fmt.Errorf("%w: another command at server %s is taking the name %s; see `blockrepl volume list`, then try again", ErrInUse, at, name)
}

// newer reports whether a supersedes b. Concurrent commands on two servers can produce equal numbers; all
// servers break the tie the same way.
func newer(a, b *datadir.Entry) bool {
	switch {
	case a.Change != b.Change:
		return a.Change > b.Change
	case a.IsRemoved() != b.IsRemoved():
		return a.IsRemoved()
	}
	return cmp.Or(cmp.Compare(a.Name, b.Name), slices.Compare(a.Also, b.Also)) > 0
}

// hear applies the entry of a peer's catalog if it is newer, unless the directory knows that the peer was stale.
func (l *Volumes) hear(ctx context.Context, e *datadir.Entry) (Answer, error) {
	return l.applyChange(ctx, e, true, func(own *datadir.Entry) bool {
		d, _ := l.listing(e.UUID)
		return newer(e, own) && e.Change >= d.Change
	})
}

// runNotifier retries notifications to peers that were unreachable.
func (l *Volumes) runNotifier(ctx context.Context) {
	for clock.Sleep(ctx, l.PeerTimeout) {
		for _, e := range l.unacked() {
			l.notify(ctx, e)
		}
	}
}

// unacked returns the entries that some peer has not acknowledged, and those that only remain to be dropped.
func (l *Volumes) unacked() (list []datadir.Entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.entries {
		if len(e.Unacked) > 0 || e.State == datadir.EntryGone && !e.Shadows {
			list = append(list, e)
		}
	}
	return list
}

// notifyMute is notify for a change that the other members get from the directory. It returns the mute members
// that have it.
func (l *Volumes) notifyMute(ctx context.Context, id record.VolumeID) (acked []record.ServerID) {
	e, _ := l.Entry(id)
	if !slices.ContainsFunc(e.Members, l.Directory.IsMute) {
		return nil
	}
	l.notify(ctx, e)
	e, _ = l.Entry(id)
	return slices.DeleteFunc(withoutAll(e.Members, e.Unacked), func(id record.ServerID) bool { return !l.Directory.IsMute(id) })
}

// notify sends e to the linked peers in e.Unacked that cannot learn it from the directory, and records who has it.
func (l *Volumes) notify(ctx context.Context, e datadir.Entry) {
	d, listed := l.listing(e.UUID)
	var acked, ask []record.ServerID
	for _, id := range e.Unacked {
		if listed && d.Change >= e.Change && l.Server.Linked(id) && !l.Directory.IsMute(id) {
			acked = append(acked, id)
		} else {
			ask = append(ask, id)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, notifyTimeout)
	defer cancel()
	for from, a := range l.poll(ctx, ask, Request{Do: partNotify, Entry: e}) {
		var err error
		if a.Entry != nil && newer(a.Entry, &e) {
			_, err = l.hear(ctx, a.Entry)
		}
		if err == nil && !a.Taken {
			acked = append(acked, from)
		}
	}
	if len(acked) > 0 || len(e.Unacked) == 0 {
		l.recordAcks(ctx, &e, acked)
	}
}

func (l *Volumes) recordAcks(ctx context.Context, e *datadir.Entry, acked []record.ServerID) {
	done, err := l.lockNames(ctx, e.Name)
	if err != nil {
		return
	}
	defer done()
	now, ok := l.Entry(e.UUID)
	if !ok || now.Change != e.Change || now.Name != e.Name {
		return
	}
	now.Unacked = withoutAll(now.Unacked, acked)
	if now.State == datadir.EntryGone && len(now.Unacked) == 0 && !now.Shadows {
		err = l.forget(&now)
	} else {
		err = l.Keep(now)
	}
	if err != nil {
		l.Logger.Warn("cannot save which servers have acknowledged a volume's change", "volume", e.Name, "err", err)
	}
}
