package lifecycle

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a client or a command that names a volume which may be on other servers. Does: asks the servers
// that had it last, and all others only if those no longer serve it. Goes to: the caller.
//
// The cluster has no directory of volumes: each volume's own servers are the only authority on it.

// Location is one server's answer to the question which servers have a volume.
type Location struct {
	Name    string            `json:"name"`
	ID      record.VolumeID   `json:"id,omitzero"` // zero before its creation, and from a server of wire 3
	Members []record.ServerID `json:"members"`     // witnesses included
	Master  record.ServerID   `json:"master,omitzero"`
	Usable  bool              `json:"usable"` // clients can write at Source, so its roster is current
	Source  record.ServerID   `json:"source"`
}

// How far a Location can be trusted.
const (
	fromNobody = iota
	fromFormerMember
	fromMember
	fromUsableMember
)

func (at *Location) rank() int {
	switch {
	case at.Source.IsZero():
		return fromNobody
	case !slices.Contains(at.Members, at.Source):
		return fromFormerMember
	case !at.Usable:
		return fromMember
	}
	return fromUsableMember
}

// Locate finds a live volume anywhere in the cluster: by id, or by name if id is zero. It returns ErrNotFound
// if no reachable server has it. It takes at most one and a half peer timeouts.
func (l *Volumes) Locate(ctx context.Context, name string, id record.VolumeID) (Location, error) {
	return l.locate(ctx, name, id, l.locationHere(ctx, name, id))
}

// locate asks the peers for a better answer than best.
func (l *Volumes) locate(ctx context.Context, name string, id record.VolumeID, best Location) (Location, error) {
	name = cmp.Or(name, id.String())
	q := Request{Do: partFind, Entry: datadir.Entry{Name: name, UUID: id}}
	l.mu.Lock()
	likely := l.lastSeen[name]
	l.mu.Unlock()
	soon, cancel := context.WithTimeout(ctx, l.PeerTimeout/4)
	defer cancel()
	best = l.improve(ctx, l.Server.Others(), q, l.improve(soon, likely, q, best))

	l.mu.Lock()
	defer l.mu.Unlock()
	if best.rank() == fromNobody {
		delete(l.lastSeen, name)
		return best, cmp.Or(ctx.Err(), fmt.Errorf("%w: no server that answers has a volume %q", ErrNotFound, name))
	}
	if len(l.lastSeen) >= lastSeenMax {
		clear(l.lastSeen)
	}
	l.lastSeen[name] = slices.Clone(best.Members)
	return best, nil
}

// improve returns the most trustworthy of best and the servers' answers to q.
func (l *Volumes) improve(ctx context.Context, servers []record.ServerID, q Request, best Location) Location {
	if best.rank() == fromUsableMember {
		return best
	}
	for from, a := range l.poll(ctx, servers, q) {
		at := a.Location
		if at.Source.IsZero() && a.Has && q.Entry.UUID.IsZero() { // wire 3 reports only that it has the name
			at = Location{Name: q.Entry.Name, Members: []record.ServerID{from}, Source: from}
		}
		if at.rank() > best.rank() || at.rank() == best.rank() && best.ID.IsZero() {
			best = at
		}
		if best.rank() == fromUsableMember {
			break
		}
	}
	return best
}

// locationHere returns this server's knowledge of a volume, or the zero value.
func (l *Volumes) locationHere(ctx context.Context, name string, id record.VolumeID) Location {
	v := l.Server.Volume(name)
	if !id.IsZero() {
		v = l.Server.ByID(id)
	}
	if v == nil {
		return Location{}
	}
	ctx, cancel := context.WithTimeout(ctx, l.PeerTimeout/4)
	defer cancel()
	life, _ := v.Life(ctx) // a volume that hangs still holds its name
	return Location{Name: v.Name(), ID: v.ID(), Members: life.Members, Master: life.Master, Usable: life.Usable, Source: l.ID}
}

// Holder finds a peer that has a live volume of that name or, if removed is set, a restorable one.
func (l *Volumes) Holder(ctx context.Context, name string, removed bool) (id record.ServerID, ok bool) {
	if !removed {
		at, err := l.locate(ctx, name, record.VolumeID{}, Location{})
		return at.Source, err == nil
	}
	for from, a := range l.poll(ctx, l.Server.Others(), Request{Do: partFind, Entry: datadir.Entry{Name: name}}) {
		if a.Removed {
			return from, true
		}
	}
	return id, false
}

// poll asks the linked peers among servers in parallel, and yields their answers as they arrive. It skips peers
// that fail or take longer than the peer timeout, so one hung server cannot hide the others.
func (l *Volumes) poll(ctx context.Context, servers []record.ServerID, q Request) iter.Seq2[record.ServerID, Answer] {
	type reply struct {
		from record.ServerID
		Answer
		err error
	}
	return func(yield func(record.ServerID, Answer) bool) {
		var all sync.WaitGroup
		defer all.Wait()
		ctx, cancel := context.WithTimeout(ctx, l.PeerTimeout)
		defer cancel()
		replies, asked := make(chan reply, len(servers)), 0
		for _, id := range servers {
			if id != l.ID && l.Server.Linked(id) {
				asked++
				all.Go(func() {
					a, err := l.ask(ctx, id, q)
					replies <- reply{id, a, err}
				})
			}
		}
		for range asked {
			if r := <-replies; r.err == nil && !yield(r.from, r.Answer) {
				return
			}
		}
	}
}

// reserve holds a name across the cluster for volume id until release is called. It marks the name here
// before it asks the peers, so of two concurrent commands at least one sees the other.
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
	for from, a := range l.poll(ctx, l.Server.Others(), Request{Do: partFind, Entry: datadir.Entry{Name: name}}) {
		switch {
		case a.Taken:
			err = errReserved(from, name)
		case a.Location.Usable && a.Location.ID != id: // the other command has just finished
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
