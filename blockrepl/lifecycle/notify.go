package lifecycle

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/clock"
	"github.com/blockrepl/blockrepl/blockrepl/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a volume that was removed, restored or renamed on this server. Does: tells its other
// servers until each has heard it, so that one that was away does not bring it back. Goes to:
// hear, there.
//
// Each removal, restoration and rename has a number in the entry. Of two servers the one with the
// lower number does what the other says.

// newer reports whether a server with b has to follow a. Where both have the same number, since two
// people asked two servers at once, all choose the same one.
func newer(a, b *datadir.Entry) bool {
	switch {
	case a.Change != b.Change:
		return a.Change > b.Change
	case a.IsRemoved() != b.IsRemoved():
		return a.IsRemoved()
	}
	return cmp.Or(cmp.Compare(a.Name, b.Name), slices.Compare(a.Also, b.Also)) > 0
}

// hear does what another server says of a volume, and answers what is so here then.
func (l *Volumes) hear(ctx context.Context, e *datadir.Entry) (a Answer, err error) {
	own, known := l.Entry(e.UUID)
	v := l.Server.ByID(e.UUID)
	if !known && v != nil {
		own = v.Entry()
	} else if !known {
		list := l.Server.Untabled() // once: it may change meanwhile
		i := slices.IndexFunc(list, func(o datadir.Entry) bool { return o.UUID == e.UUID })
		if i < 0 || !e.IsRemoved() {
			return Answer{Entry: e}, nil // there is nothing of it here, or nothing that counts
		}
		own = list[i]
	}
	done, err := l.claim(ctx, own.Name, e.Name)
	if err != nil {
		return a, err
	}
	defer done()
	a.Entry = &own
	if now, ok := l.Entry(e.UUID); ok { // it may have changed meanwhile
		own = now
	}
	if !newer(e, &own) {
		return a, nil
	}
	next := own
	next.Rename(e.Name)
	next.Also, next.Change, next.Members, next.Tell = e.Also, e.Change, e.Members, without(e.Tell, l.ID)
	v = l.Server.ByID(e.UUID)
	switch {
	case e.IsRemoved() && own.IsRemoved():
		err = l.Keep(next)
	case e.IsRemoved() && v == nil && !known:
		err = l.putAside(&next)
	case e.IsRemoved() && v == nil:
		err = fmt.Errorf("server %s cannot remove volume %s now", l.ID, e.Name)
	case e.IsRemoved():
		err = l.removeHere(v, &next)
	case own.IsRemoved():
		err = l.restoreHere(&next)
	case l.Free(e.Name, e.UUID) != nil:
		a.Taken = true
		return a, nil
	default:
		err = l.callHere(&next)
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

// runTelling tells those who were away.
func (l *Volumes) runTelling(ctx context.Context) {
	for clock.Sleep(ctx, l.PeerTimeout) {
		for _, e := range l.untold() {
			if err := l.tell(ctx, e); err != nil {
				l.Logger.Warn("volume has its old name again", "volume", e.Name, "err", err)
			}
		}
		l.freeNames(ctx)
	}
}

// untold gives the volumes of which some server has not heard.
func (l *Volumes) untold() (list []datadir.Entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.entries {
		if len(e.Tell) > 0 || e.State == datadir.EntryGone && !e.Shadows {
			list = append(list, e)
		}
	}
	return list
}

// tell tells everyone who can be reached now. Where a server has another volume of a new name, all take
// the old one back: that is the error.
func (l *Volumes) tell(ctx context.Context, e datadir.Entry) error {
	taken := l.tellOnce(ctx, e)
	if taken.IsZero() {
		return nil
	}
	l.takeNameBack(ctx, &e)
	return fmt.Errorf("%w: server %s has %s", ErrExists, taken, e.Name)
}

// tellOnce notes who has heard it. taken is a server that has another volume of the name, zero when none
// has.
func (l *Volumes) tellOnce(ctx context.Context, e datadir.Entry) (taken record.ServerID) {
	ctx, cancel := context.WithTimeout(ctx, tellTimeout)
	defer cancel()
	heard, refused := make([]bool, len(e.Tell)), make([]bool, len(e.Tell))
	var all sync.WaitGroup
	for i, id := range e.Tell {
		if !l.Server.Linked(id) {
			continue
		}
		all.Go(func() {
			a, err := l.ask(ctx, id, Request{Do: partHear, Entry: e})
			if err == nil && a.Entry != nil && newer(a.Entry, &e) {
				_, err = l.hear(ctx, a.Entry)
			}
			if heard[i], refused[i] = err == nil && !a.Taken, a.Taken; err != nil {
				l.Logger.Debug("server not told what became of a volume", "volume", e.Name, "peer", id.String(), "err", err)
			}
		})
	}
	all.Wait()
	if i := slices.Index(refused, true); i >= 0 {
		return e.Tell[i]
	}
	if slices.Contains(heard, true) || len(e.Tell) == 0 {
		l.noteHeard(ctx, &e, heard)
	}
	return taken
}

func (l *Volumes) noteHeard(ctx context.Context, e *datadir.Entry, heard []bool) {
	done, err := l.claim(ctx, e.Name)
	if err != nil {
		return
	}
	defer done()
	now, ok := l.Entry(e.UUID)
	if !ok || now.Change != e.Change || now.Name != e.Name {
		return
	}
	now.Tell = slices.DeleteFunc(slices.Clone(now.Tell), func(id record.ServerID) bool {
		i := slices.Index(e.Tell, id)
		return i >= 0 && heard[i]
	})
	if now.State == datadir.EntryGone && len(now.Tell) == 0 && !now.Shadows {
		err = l.forget(&now)
	} else {
		err = l.Keep(now)
	}
	if err != nil {
		l.Logger.Warn("cannot save which servers know what became of a volume", "volume", e.Name, "err", err)
	}
}
