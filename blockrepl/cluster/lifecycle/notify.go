package lifecycle

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a volume that was removed, restored or renamed on this server. Does: notifies the other members
// until each acknowledges, so that a server that was down does not revert the change. Goes to: applyChange on
// those members.
//
// Each removal, restore and rename increments a number in the entry. The higher number wins.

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

// applyChange applies a peer's entry if it is newer, and returns the resulting local entry.
func (l *Volumes) applyChange(ctx context.Context, e *datadir.Entry) (a Answer, err error) {
	own, known := l.Entry(e.UUID)
	v := l.Server.ByID(e.UUID)
	if !known && v != nil {
		own = v.Entry()
	} else if !known {
		list := l.Server.Untabled() // read once: it may change
		i := slices.IndexFunc(list, func(o datadir.Entry) bool { return o.UUID == e.UUID })
		if i < 0 || !e.IsRemoved() {
			return Answer{Entry: e}, nil // nothing to change here
		}
		own = list[i]
	}
	done, err := l.lockNames(ctx, own.Name, e.Name)
	if err != nil {
		return a, err
	}
	defer done()
	a.Entry = &own
	if now, ok := l.Entry(e.UUID); ok { // it may have changed meanwhile
		own = now
	}
	if own.IsRemoved() && len(own.Members) == 0 && !e.IsRemoved() {
		return Answer{Entry: e}, nil // a former member's copy neither follows a rename nor overrules it
	}
	if !newer(e, &own) {
		return a, nil
	}
	next := own
	next.Rename(e.Name)
	next.Also, next.Change, next.Members, next.Unacked = e.Also, e.Change, e.Members, without(e.Unacked, l.ID)
	v = l.Server.ByID(e.UUID)
	switch {
	case e.IsRemoved() && own.IsRemoved():
		err = l.Keep(next)
	case e.IsRemoved() && v == nil && !known:
		err = l.putAside(&next)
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
		l.Changed(&own, &next, true)
	}
	own = next
	return a, nil
}

// runNotifier retries notifications to peers that were unreachable.
func (l *Volumes) runNotifier(ctx context.Context) {
	for clock.Sleep(ctx, l.PeerTimeout) {
		for _, e := range l.unacked() {
			if err := l.notify(ctx, e); err != nil {
				l.Logger.Warn("volume has its old name again", "volume", e.Name, "err", err)
			}
		}
		l.freeNames(ctx)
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

// notify sends e to all reachable peers in e.Unacked. If one has another volume with the new name, notify undoes
// the rename everywhere and returns an error.
func (l *Volumes) notify(ctx context.Context, e datadir.Entry) error {
	taken := l.notifyOnce(ctx, e)
	if taken.IsZero() {
		return nil
	}
	l.undoRename(ctx, &e)
	return fmt.Errorf("%w: server %s has %s", ErrExists, taken, e.Name)
}

// notifyOnce sends e and records the acknowledgements. It returns a peer that has another volume of that
// name, or zero.
func (l *Volumes) notifyOnce(ctx context.Context, e datadir.Entry) (taken record.ServerID) {
	ctx, cancel := context.WithTimeout(ctx, notifyTimeout)
	defer cancel()
	acked, refused := make([]bool, len(e.Unacked)), make([]bool, len(e.Unacked))
	var all sync.WaitGroup
	for i, id := range e.Unacked {
		if !l.Server.Linked(id) {
			continue
		}
		all.Go(func() {
			a, err := l.ask(ctx, id, Request{Do: partNotify, Entry: e})
			if err == nil && a.Entry != nil && newer(a.Entry, &e) {
				_, err = l.applyChange(ctx, a.Entry)
			}
			if acked[i], refused[i] = err == nil && !a.Taken, a.Taken; err != nil {
				l.Logger.Debug("cannot notify a server of a volume's change", "volume", e.Name, "peer", id.String(), "err", err)
			}
		})
	}
	all.Wait()
	if i := slices.Index(refused, true); i >= 0 {
		return e.Unacked[i]
	}
	if slices.Contains(acked, true) || len(e.Unacked) == 0 {
		l.recordAcks(ctx, &e, acked)
	}
	return taken
}

func (l *Volumes) recordAcks(ctx context.Context, e *datadir.Entry, acked []bool) {
	done, err := l.lockNames(ctx, e.Name)
	if err != nil {
		return
	}
	defer done()
	now, ok := l.Entry(e.UUID)
	if !ok || now.Change != e.Change || now.Name != e.Name {
		return
	}
	now.Unacked = slices.DeleteFunc(slices.Clone(now.Unacked), func(id record.ServerID) bool {
		i := slices.Index(e.Unacked, id)
		return i >= 0 && acked[i]
	})
	if now.State == datadir.EntryGone && len(now.Unacked) == 0 && !now.Shadows {
		err = l.forget(&now)
	} else {
		err = l.Keep(now)
	}
	if err != nil {
		l.Logger.Warn("cannot save which servers have acknowledged a volume's change", "volume", e.Name, "err", err)
	}
}
