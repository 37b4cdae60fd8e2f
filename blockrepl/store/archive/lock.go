package archive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// Comes from: a server about to make a base or to prune. Does: excludes the other servers, because a base
// reuses chunks of earlier ones. Records need no lock.
//
// Each server writes its own lock and then lists the others. Of two concurrent servers, at least one sees the
// other and backs off. Ages are measured by the store's clock. A server that may not delete its lock stores a second
// object, LOCK.released, beside it.

const (
	// lockFor is how long a lock lasts without renewal, in case its server has died.
	lockFor = 3 * time.Minute
	// lockLong applies to locks without a stated duration, which servers before 0.2.0 write and rarely renew.
	lockLong = 30 * time.Minute
	// lockEvery is the renewal interval. After lockLate without renewal, the holder must acquire the lock
	// again.
	lockEvery = 30 * time.Second
	lockLate  = lockFor / 2
	// lockPuts bounds the renewals under one name, because some stores allow only 10,000 versions of an
	// object.
	lockPuts = 1000
	// releaseWait is how long a server that stops waits for the store to release a lock.
	releaseWait = time.Second

	releasedSuffix = ".released"
)

// ErrLocked means that another server is making a base or pruning.
var ErrLocked = errors.New("another server has locked the archive while it makes a base (full backup) or deletes old backups")

// Lock is a server's lock on a volume's archive. It is not safe for concurrent use.
type Lock struct {
	a       *Archive
	server  string
	name    string // SERVER.RANDOM; servers before 0.2.0 use SERVER
	puts    int
	renewed time.Time
	// at and taken are the time when the lock was acquired: at by the store's clock, taken by the local one.
	at, taken time.Time
}

type lockJSON struct {
	Server  string `json:"server"`
	Seconds int    `json:"seconds,omitempty"` // validity; 0 means lockLong
}

// Lock locks the volume's archive for a server, or returns ErrLocked.
func (a *Archive) Lock(ctx context.Context, server string) (*Lock, error) {
	l := &Lock{a: a, server: server}
	if err := l.take(ctx); err != nil {
		return nil, errors.Join(err, l.releaseAlways(ctx))
	}
	return l, nil
}

func (l *Lock) take(ctx context.Context) error {
	l.name = l.server + "." + hex16(rand.Uint64())
	l.puts = 0
	if err := l.put(ctx); err != nil {
		return err
	}
	times := map[string]time.Time{}
	err := l.a.Store.List(ctx, l.a.dir(locksDir), "", func(o Object) error {
		times[o.Name] = o.Time
		return nil
	})
	if err != nil {
		return err
	}
	own := times[l.name]
	var ended []string
	for _, name := range slices.Sorted(maps.Keys(times)) {
		if name == l.name {
			continue
		}
		holds := false
		if _, released := times[name+releasedSuffix]; !released && !strings.HasSuffix(name, releasedSuffix) {
			holds, err = l.a.lockIsValid(ctx, name, own.Sub(times[name]))
		}
		switch server, _, _ := strings.Cut(name, "."); {
		case err != nil:
		case !holds:
			ended = append(ended, name)
		case server != l.server:
			err = fmt.Errorf("%w: %s", ErrLocked, server)
		default: // this server has left the lock behind
			err = l.release(ctx, name)
		}
		if err != nil {
			return err
		}
	}
	if err := deleteLeftovers(ctx, l.a.Store, l.a.dir(locksDir), ended...); err != nil {
		return err
	}
	l.at = own
	l.taken = l.renewed
	return nil
}

// lockIsValid reports whether a lock of the given age is valid. It reads the lock only if the age does not
// decide.
func (a *Archive) lockIsValid(ctx context.Context, name string, age time.Duration) (bool, error) {
	if age < lockFor || age >= lockLong {
		return age < lockFor, nil
	}
	l := lockJSON{}
	name = join(a.dir(locksDir), name)
	b, err := a.Store.Get(ctx, name, manifestBytes)
	if errors.Is(err, ErrMissing) { // it was released meanwhile
		return false, nil
	}
	if err == nil {
		err = openJSON(a.Key, kindLock, name, b, &l)
	}
	if IsDamage(err) || err == nil && l.Seconds == 0 {
		return true, nil
	}
	return age < time.Duration(l.Seconds)*time.Second, err
}

func (l *Lock) path() string { return join(l.a.dir(locksDir), l.name) }

func (l *Lock) put(ctx context.Context) error {
	began := time.Now()
	b, err := l.a.sealJSON(kindLock, l.path(), lockJSON{l.server, int(lockFor.Seconds())})
	if err == nil {
		err = l.a.Store.Put(ctx, l.path(), b, false)
	}
	if err != nil {
		return err
	}
	l.renewed = began
	l.puts++
	return nil
}

// now estimates the store's current time.
func (l *Lock) now() time.Time { return l.at.Add(time.Since(l.taken)) }

// Renew renews the lock if that is due. Call it before each step that relies on the lock.
func (l *Lock) Renew(ctx context.Context) error {
	switch since := time.Since(l.renewed); {
	case since < lockEvery:
		return nil
	case since > lockLate, l.puts >= lockPuts: // after an outage or a pause, another server may hold the lock
		return l.take(ctx)
	}
	err := l.put(ctx)
	if IsRefusal(err) { // the keys may not replace the lock, so take one with a new name
		return l.take(ctx)
	}
	return err
}

// renewUntil renews the lock until ended is closed. It tolerates store errors, because the chunks are checked
// again before the base is published.
func (l *Lock) renewUntil(ctx context.Context, ended <-chan struct{}) error {
	tick := time.NewTicker(lockEvery)
	defer tick.Stop()
	for {
		select {
		case <-ended:
			return nil
		case <-ctx.Done():
			return nil
		case <-tick.C:
			if err := l.Renew(ctx); errors.Is(err, ErrLocked) {
				return err
			}
		}
	}
}

// Release gives the lock up. If ctx has ended, the lock stays until it expires, because deletions may still be in flight.
func (l *Lock) Release(ctx context.Context) error { return l.release(ctx, l.name) }

// releaseAlways is Release for a holder with no deletion in flight. If ctx ends, it still tries for releaseWait, because
// the lock of a server that stops would delay the next server's base.
func (l *Lock) releaseAlways(ctx context.Context) error {
	if ctx.Err() == nil {
		if err := l.release(ctx, l.name); err == nil || ctx.Err() == nil {
			return err
		}
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseWait)
	defer cancel()
	return l.release(last, l.name)
}

// release deletes one of the server's locks, or marks it as released if the keys may not delete.
func (l *Lock) release(ctx context.Context, name string) error {
	name = join(l.a.dir(locksDir), name)
	if err := l.a.Store.Delete(ctx, name); !IsRefusal(err) {
		return err
	}
	// Release 0.4.0 takes the marker for a lock, so the marker says that it lasts for one second.
	name += releasedSuffix
	b, err := l.a.sealJSON(kindLock, name, lockJSON{l.server, 1})
	if err == nil {
		err = l.a.Store.Put(ctx, name, b, true)
	}
	if errors.Is(err, ErrExists) {
		return nil
	}
	return err
}
