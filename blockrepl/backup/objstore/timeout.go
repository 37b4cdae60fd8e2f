package objstore

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"
)

// Comes from: a store call. Does: abandons it when it stops making progress. Goes to: the caller, which may
// retry.

const (
	// SilentMax is how long a call may go without progress.
	SilentMax = 30 * time.Second
	// stuckMax bounds the unfinished calls on one path, and with them their goroutines and threads. Further calls wait.
	stuckMax = 16
	// abandonedMax bounds the abandoned calls on all paths together. While it is reached, every call fails.
	abandonedMax = 64 * stuckMax
	// smallFileWait is how long the read of a key or of credentials may take.
	smallFileWait = 5 * time.Second
)

// ErrSilent means that a call timed out. It may still take effect.
var ErrSilent = errors.New("it does not answer")

// keepalive signals progress, which restarts a call's timeout.
type keepalive func()

// guard returns a context that is canceled after SilentMax without progress. Call done when the call ends.
func guard(ctx context.Context) (guarded context.Context, moved keepalive, done func()) {
	guarded, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(SilentMax, func() { cancel(fmt.Errorf("%w for %v", ErrSilent, SilentMax)) })
	return guarded, func() { timer.Reset(SilentMax) }, func() {
		timer.Stop()
		cancel(nil)
	}
}

// unfinishedCalls counts the calls into file systems that have not returned. On a dead NFS mount they never do, and each
// holds a thread. The count belongs to the process, because commands and jobs may open one directory many times.
var unfinishedCalls = callCounts{paths: map[string]*pathCalls{}}

type callCounts struct {
	mu        sync.Mutex            // guards the fields below, and the counts in paths
	paths     map[string]*pathCalls // only those that have calls
	abandoned int
}

// pathCalls holds the calls on one archive's directory, or on one file.
type pathCalls struct {
	slots     chan struct{} // a semaphore, held by each call that runs
	calls     int           // the calls that run, or wait for a slot
	abandoned int           // the calls that still run, although their callers have given up
}

// enter counts a new call, or refuses it because too many are abandoned.
func (c *callCounts) enter(path string) (*pathCalls, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.paths[path]
	switch {
	case c.abandoned >= abandonedMax:
		return nil, fmt.Errorf("%w: %d calls to the directories of archives have not ended", ErrSilent, c.abandoned)
	case p == nil:
		p = &pathCalls{slots: make(chan struct{}, stuckMax)}
		c.paths[path] = p
	case p.abandoned >= stuckMax:
		return nil, fmt.Errorf("%w: %d calls have not ended", ErrSilent, stuckMax)
	}
	p.calls++
	return p, nil
}

// leave stops counting a call that enter has counted.
func (c *callCounts) leave(path string, p *pathCalls) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p.calls--
	if p.calls == 0 {
		delete(c.paths, path)
	}
}

func (c *callCounts) addAbandoned(p *pathCalls, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p.abandoned += n
	c.abandoned += n
}

// run calls the uninterruptible do, which works on path, and abandons it when ctx ends or progress stops. do must
// therefore not modify memory that the caller uses.
func run[T any](ctx context.Context, path string, do func(keepalive) (T, error)) (T, error) {
	var none T
	if err := ctx.Err(); err != nil {
		return none, err
	}
	p, err := unfinishedCalls.enter(path)
	if err != nil {
		return none, err
	}
	ctx, moved, done := guard(ctx)
	defer done()
	select {
	case p.slots <- struct{}{}:
		moved()
	case <-ctx.Done():
		unfinishedCalls.leave(path, p)
		return none, context.Cause(ctx)
	}
	type result struct {
		v   T
		err error
	}
	ended := make(chan result, 1)
	var settled sync.Once // fired when do returns or when the caller gives up, whichever comes first
	abandoned := false
	go func() { // ends only when do returns
		v, err := do(moved)
		settled.Do(func() {})
		if abandoned {
			unfinishedCalls.addAbandoned(p, -1)
		}
		<-p.slots
		unfinishedCalls.leave(path, p)
		ended <- result{v, err}
	}()
	select {
	case r := <-ended:
		return r.v, r.err
	case <-ctx.Done():
		settled.Do(func() {
			abandoned = true
			unfinishedCalls.addAbandoned(p, 1)
		})
		return none, context.Cause(ctx)
	}
}

// ReadSmallFile is os.ReadFile for a key or for credentials, which may lie on a dead mount too.
func ReadSmallFile(path string) ([]byte, error) {
	ctx, cancel := context.WithTimeoutCause(context.Background(), smallFileWait, fmt.Errorf("%w for %v", ErrSilent, smallFileWait))
	defer cancel()
	b, err := run(ctx, path, func(keepalive) ([]byte, error) { return os.ReadFile(path) })
	if errors.Is(err, ErrSilent) {
		err = fmt.Errorf("read %s: %w", path, err)
	}
	return b, err
}
