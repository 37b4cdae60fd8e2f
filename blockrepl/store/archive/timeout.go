package archive

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"
)

// Comes from: a store call. Does: abandons it when it stops making progress. Goes to: the caller, which may
// retry.

const (
	// silentMax is how long a call may go without progress.
	silentMax = 30 * time.Second
	// stuckMax bounds the unfinished calls, and with them their goroutines and threads.
	stuckMax = 16
)

// ErrSilent means that a call timed out. It may still take effect.
var ErrSilent = errors.New("it does not answer")

// keepalive signals progress, which restarts a call's timeout.
type keepalive func()

// guard returns a context that is canceled after silentMax without progress. Call done when the call ends.
func guard(ctx context.Context) (guarded context.Context, moved keepalive, done func()) {
	guarded, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(silentMax, func() { cancel(fmt.Errorf("%w for %v", ErrSilent, silentMax)) })
	return guarded, func() { timer.Reset(silentMax) }, func() {
		timer.Stop()
		cancel(nil)
	}
}

// stuck counts unfinished calls, including abandoned ones. On a dead NFS mount they never return.
type stuck struct{ n atomic.Int32 }

// run calls the uninterruptible do, and abandons it when ctx ends or progress stops. do must therefore not
// modify memory that the caller uses.
func run[T any](ctx context.Context, s *stuck, do func(keepalive) (T, error)) (T, error) {
	var none T
	if err := ctx.Err(); err != nil {
		return none, err
	}
	if s.n.Load() >= stuckMax {
		return none, fmt.Errorf("%w: %d calls have not ended", ErrSilent, stuckMax)
	}
	type result struct {
		v   T
		err error
	}
	ctx, moved, done := guard(ctx)
	defer done()
	ended := make(chan result, 1)
	s.n.Add(1)
	go func() { // ends only when do returns
		defer s.n.Add(-1)
		v, err := do(moved)
		ended <- result{v, err}
	}()
	select {
	case r := <-ended:
		return r.v, r.err
	case <-ctx.Done():
		return none, context.Cause(ctx)
	}
}
