package main

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	mount "k8s.io/mount-utils"
)

// Comes from: the pings, kubelet's questions about a mounted share, and its unstaging. Does: runs the calls that may hang on
// such a mount, and ends them before the unmount. Goes to: the kernel's NFS client.

var errNoAnswer = errors.New("the share does not answer")

// shareCalls runs the calls on mounted shares. Callers share a call with the same name that still hangs, so an outage costs
// one thread for each name and file system. The zero value is ready for use.
type shareCalls struct {
	mu      sync.Mutex
	running map[callKey]*shareCall
	barred  []mountKey // the file systems that are being unmounted
}

// mountKey identifies a file system.
type mountKey struct {
	source       string
	major, minor int
}

func mountKeyOf(m *mount.MountInfo) mountKey { return mountKey{m.Source, m.Major, m.Minor} }

type callKey struct {
	mountKey
	name string
}

type shareCall struct {
	done   chan struct{} // closed when result and err are set
	result any
	err    error
}

// start runs do in the background, unless a call with that name is running. It returns nil while m is being unmounted.
func (c *shareCalls) start(m *mount.MountInfo, name string, do func() (any, error)) *shareCall {
	c.mu.Lock()
	defer c.mu.Unlock()
	key := callKey{mountKeyOf(m), name}
	if slices.Contains(c.barred, key.mountKey) {
		return nil
	}
	if call := c.running[key]; call != nil {
		return call
	}
	if c.running == nil {
		c.running = map[callKey]*shareCall{}
	}
	call := &shareCall{done: make(chan struct{})}
	c.running[key] = call
	go func() {
		call.result, call.err = do()
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.running, key)
		close(call.done)
	}()
	return call
}

// ask makes a call on a mount, and waits for at most limit.
func (c *shareCalls) ask(ctx context.Context, m *mount.MountInfo, name string, limit time.Duration, do func() (any, error)) (any, error) {
	if call := c.start(m, name, do); call != nil && call.endsWithin(ctx, limit) {
		return call.result, call.err
	}
	return nil, errNoAnswer
}

func (call *shareCall) endsWithin(ctx context.Context, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	select {
	case <-call.done:
		return true
	case <-ctx.Done():
		return false
	}
}

// bar lets no call on m begin until lift is called, and waits for the running calls. If one hangs, bar calls abort. Such a
// call would keep the file system alive after its last unmount, when no path is left by which to abort it.
func (c *shareCalls) bar(ctx context.Context, m *mount.MountInfo, abort func(*mount.MountInfo)) (lift func()) {
	barred := mountKeyOf(m)
	c.mu.Lock()
	c.barred = append(c.barred, barred)
	running := maps.Clone(c.running)
	c.mu.Unlock()
	for key, call := range running {
		if key.mountKey == barred && !call.endsWithin(ctx, shareAnswerWait) {
			abort(m)
			break
		}
	}
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.barred = slices.DeleteFunc(c.barred, func(key mountKey) bool { return key == barred })
	}
}
