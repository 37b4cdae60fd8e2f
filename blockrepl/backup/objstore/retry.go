package objstore

import (
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/plain"
)

// Comes from: failed store calls. Does: retries transient errors with backoff, honoring Retry-After. Goes to:
// the store.
//
// Every store that Open returns passes through here, so this is also where its text is made safe to print: the
// messages of its errors are escaped, and its listings omit unprintable names, which no server gives to an object.

const (
	// CallPatience is how long to retry for a caller that runs periodically anyway.
	CallPatience = 5 * time.Second
	// CommandPatience is how long to retry for an operator's command. An unreachable store gets only
	// CallPatience, because its address may be wrong.
	CommandPatience = time.Minute
	// WorkPatience is how long to retry for a base or a restore, where giving up wastes much work.
	WorkPatience = 10 * time.Minute
	// pauseMin is the first backoff, which doubles up to pauseMax. A store may request up to askedMax.
	pauseMin = 250 * time.Millisecond
	pauseMax = 15 * time.Second
	askedMax = 5 * time.Minute
)

// refusal is a permanent error from the store, such as a denied request, which is not retried.
type refusal struct{ error }

func (r refusal) Unwrap() error { return r.error }

// pauseKey is the context key under which a call receives the store's Retry-After.
type pauseKey struct{}

type retriedKey struct{}

// NoteRetries returns a context whose calls set retried before they are repeated. A failed attempt may take effect even
// after its call has succeeded.
func NoteRetries(ctx context.Context, retried *atomic.Bool) context.Context {
	return context.WithValue(ctx, retriedKey{}, retried)
}

// retrying is a Store that retries failed calls.
type retrying struct {
	Store
	wait   time.Duration
	notify func(error)
}

// errUnreached means that no connection to the store could be established.
var errUnreached = errors.New("it cannot be reached")

// WithRetries returns a Store that retries each call for up to wait. If notify is not nil, it receives every
// error that is retried, and nil once the call succeeds.
func WithRetries(s Store, wait time.Duration, notify func(error)) Store {
	if p, ok := s.(*retrying); ok {
		s = p.Store
	}
	if notify == nil {
		notify = func(error) {}
	}
	return &retrying{s, wait, notify}
}

// Refusal marks err as a refusal, which is not retried.
func Refusal(err error) error { return refusal{err} }

// IsRefusal reports whether the store answers, but does not allow the request, as under a bucket's policy.
func IsRefusal(err error) bool {
	_, refused := errors.AsType[refusal](err)
	return refused || errors.Is(err, fs.ErrPermission)
}

// IsFinal reports whether err is permanent, so that a retry would fail in the same way.
func IsFinal(err error) bool {
	return IsRefusal(err) || errors.Is(err, ErrMissing) || errors.Is(err, ErrExists) || errors.Is(err, ErrCorrupt) ||
		errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) || errors.Is(err, syscall.EROFS)
}

func (p *retrying) retry(ctx context.Context, do func(context.Context) error) error {
	return p.retryResumable(ctx, func(ctx context.Context) (bool, error) { return false, do(ctx) })
}

// retryResumable is retry for calls that can fail after making progress. Progress resets the time limit.
func (p *retrying) retryResumable(ctx context.Context, do func(context.Context) (progressed bool, err error)) error {
	asked := new(atomic.Int64)
	call := context.WithValue(ctx, pauseKey{}, asked)
	began := time.Now()
	failed := false
	for pause := pauseMin; ; pause = backoff.Between(pauseMin, pauseMax).Next(pause) {
		asked.Store(0)
		progressed, err := do(call)
		err = plain.Error(err)
		if err == nil || IsFinal(err) || ctx.Err() != nil || errors.Is(err, errUnmounted) && p.wait < WorkPatience {
			if failed && err == nil {
				p.notify(nil)
			}
			return err
		}
		if progressed {
			began = time.Now()
			pause = pauseMin
		}
		left := p.wait - time.Since(began)
		if p.wait < WorkPatience && (errors.Is(err, errUnreached) || errors.Is(err, ErrSilent)) {
			left = CallPatience - time.Since(began)
		}
		wait := max(pause/2+rand.N(pause), min(time.Duration(asked.Load()), askedMax))
		if wait > left {
			return err
		}
		failed = true
		if retried, ok := ctx.Value(retriedKey{}).(*atomic.Bool); ok {
			retried.Store(true)
		}
		p.notify(err)
		if !clock.Sleep(ctx, wait) {
			return err
		}
	}
}

func (p *retrying) Put(ctx context.Context, name string, b []byte, once bool) error {
	return p.retry(ctx, func(ctx context.Context) error { return p.Store.Put(ctx, name, b, once) })
}

func (p *retrying) Swap(ctx context.Context, name string, b []byte, tag string) (now string, err error) {
	err = p.retry(ctx, func(ctx context.Context) error {
		now, err = p.Store.Swap(ctx, name, b, tag)
		return err
	})
	return now, err
}

func (p *retrying) Get(ctx context.Context, name string, bytesMax int) (b []byte, err error) {
	err = p.retry(ctx, func(ctx context.Context) error {
		b, err = p.Store.Get(ctx, name, bytesMax)
		return err
	})
	return b, err
}

func (p *retrying) Load(ctx context.Context, name string, bytesMax int) (b []byte, tag string, err error) {
	err = p.retry(ctx, func(ctx context.Context) error {
		b, tag, err = p.Store.Load(ctx, name, bytesMax)
		return err
	})
	return b, tag, err
}

func (p *retrying) Dirs(ctx context.Context, dir string) (list []string, err error) {
	err = p.retry(ctx, func(ctx context.Context) error {
		list, err = p.Store.Dirs(ctx, dir)
		return err
	})
	return slices.DeleteFunc(list, func(name string) bool { return !plain.Is(name) }), err
}

func (p *retrying) Delete(ctx context.Context, name string) error {
	return p.retry(ctx, func(ctx context.Context) error { return p.Store.Delete(ctx, name) })
}

// List resumes a failed listing after the last object visited.
func (p *retrying) List(ctx context.Context, dir, after string, visit func(Object) error) error {
	var visitErr error
	err := p.retryResumable(ctx, func(ctx context.Context) (bool, error) {
		began := after
		err := p.Store.List(ctx, dir, began, func(o Object) error {
			if o.Name <= after || !plain.Is(o.Name) {
				return nil
			}
			after = o.Name
			visitErr = visit(o)
			return visitErr
		})
		if visitErr != nil {
			return true, nil
		}
		return after != began, err
	})
	if visitErr != nil {
		return visitErr
	}
	return err
}

// WithPatience retries a call that is no method of Store, as WithRetries would.
func WithPatience(ctx context.Context, wait time.Duration, call func(context.Context) error) error {
	return (&retrying{wait: wait, notify: func(error) {}}).retry(ctx, call)
}

// WithoutRetries returns the store to which WithRetries has added retries, or s itself.
func WithoutRetries(s Store) Store {
	if p, ok := s.(*retrying); ok {
		return p.Store
	}
	return s
}
