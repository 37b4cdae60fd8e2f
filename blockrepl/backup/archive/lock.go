package archive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// Comes from: a server about to make a base or to prune. Does: excludes the other servers, because a base
// reuses chunks of earlier ones. Records need no lock.
//
// Each server writes its own lock and then lists the others. Of two concurrent servers, at least one sees the
// other and backs off. Ages are measured by the store's clock. A server that may not delete its lock stores a second
// object, LOCK.released, beside it.

const (
	// LockFor is how long a lock lasts without renewal, in case its server has died.
	LockFor = 3 * time.Minute
	// lockEvery is the renewal interval. After lockLate without renewal, the holder must acquire the lock
	// again.
	lockEvery = 30 * time.Second
	lockLate  = LockFor / 2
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
	name    string // SERVER.RANDOM
	puts    int
	renewed time.Time
	// at and taken are the time when the lock was acquired: at by the store's clock, taken by the local one.
	at, taken time.Time

	// lapse is the store's time from which another server may have held the lock, or nil.
	lapse *time.Time
	// deleting is a semaphore with which concurrent deletions renew the lock one at a time.
	deleting chan struct{}
	stopped  error // why no further deletion may begin
	// unconfirmed is set by an attempt to delete that may still take effect, although its call has returned.
	unconfirmed atomic.Bool
}

type lockJSON struct {
	Server string `json:"server"`
}

// Lock locks the volume's archive for a server, or returns ErrLocked.
func (a *Archive) Lock(ctx context.Context, server string) (*Lock, error) {
	l := &Lock{a: a, server: server, deleting: make(chan struct{}, 1)}
	if err := l.take(ctx); err != nil {
		return nil, errors.Join(err, l.Release(ctx))
	}
	return l, nil
}

func (l *Lock) take(ctx context.Context) error {
	l.name = l.server + "." + Hex16(rand.Uint64())
	l.puts = 0
	if err := l.put(ctx); err != nil {
		return err
	}
	times := map[string]time.Time{}
	err := l.a.Store.List(ctx, l.a.Dir(objstore.LocksDir), "", func(o objstore.Object) error {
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
		_, released := times[name+releasedSuffix]
		holds := !released && !strings.HasSuffix(name, releasedSuffix) && own.Sub(times[name]) < LockFor
		switch server, _, _ := strings.Cut(name, "."); {
		case !holds:
			ended = append(ended, name)
		case server != l.server:
			err = fmt.Errorf("%w: %s", ErrLocked, server)
		default: // the server has left it behind
			err = l.release(ctx, name)
		}
		if err != nil {
			return err
		}
	}
	if err := objstore.DeleteLeftovers(ctx, l.a.Store, l.a.Dir(objstore.LocksDir), ended...); err != nil {
		return err
	}
	l.at = own
	l.taken = l.renewed
	return nil
}

func (l *Lock) path() string { return objstore.Join(l.a.Dir(objstore.LocksDir), l.name) }

func (l *Lock) put(ctx context.Context) error {
	began := time.Now()
	b, err := l.a.sealJSON(kindLock, l.path(), lockJSON{Server: l.server})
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

// Now estimates the store's current time.
func (l *Lock) Now() time.Time { return l.at.Add(time.Since(l.taken)) }

// age returns the time since the last renewal. The wall clock counts too, because the monotonic clock stops while a
// machine is suspended.
func (l *Lock) age() time.Duration { return max(time.Since(l.renewed), time.Since(l.renewed.Round(0))) }

// Renew renews the lock if that is due. Call it before each step that relies on the lock.
func (l *Lock) Renew(ctx context.Context) error {
	switch since := l.age(); {
	case since < lockEvery:
		return nil
	case since > lockLate:
		return l.retake(ctx)
	case l.puts >= lockPuts:
		return l.take(ctx)
	}
	return l.rewrite(ctx)
}

// renewForPublishing is Renew for a holder that is about to store the base b. If the lock has lapsed, it checks b's objects
// again, because a pruning in the meantime took them for garbage.
func (l *Lock) renewForPublishing(ctx context.Context, b *Base) error {
	if err := l.Renew(ctx); err != nil || l.lapse == nil {
		return err
	}
	return l.a.complete(ctx, b)
}

// retake acquires the lock again after an outage or a pause, because another server may hold it now.
func (l *Lock) retake(ctx context.Context) error {
	renewed := l.renewed
	if l.lapse == nil {
		l.lapse = new(l.at.Add(renewed.Sub(l.taken) + lockLate))
	}
	err := l.take(ctx)
	if err != nil {
		l.renewed = renewed // so that the next Renew looks for other holders again
	}
	return err
}

func (l *Lock) rewrite(ctx context.Context) error {
	err := l.put(ctx)
	if objstore.IsRefusal(err) { // the keys may not replace the lock, so take one with a new name
		return l.take(ctx)
	}
	return err
}

// RenewUntil renews the lock until ended is closed. It tolerates store errors, because the chunks are checked
// again before the base is published.
func (l *Lock) RenewUntil(ctx context.Context, ended <-chan struct{}) error {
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

// Release gives the lock up. If ctx ends, it still tries for releaseWait, because the lock of a server that stops would
// delay the next server's base.
func (l *Lock) Release(ctx context.Context) error {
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
	name = objstore.Join(l.a.Dir(objstore.LocksDir), name)
	if err := l.a.Store.Delete(ctx, name); !objstore.IsRefusal(err) {
		return err
	}
	name += releasedSuffix
	b, err := l.a.sealJSON(kindLock, name, lockJSON{Server: l.server})
	if err == nil {
		err = l.a.Store.Put(ctx, name, b, true)
	}
	if errors.Is(err, objstore.ErrExists) {
		return nil
	}
	return err
}
