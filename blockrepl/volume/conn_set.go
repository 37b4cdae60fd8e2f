package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"golang.org/x/sync/semaphore"
)

// clients is the set of a volume's connections.
type clients struct {
	v      *Volume
	budget *semaphore.Weighted // bytes of unanswered operations
	gate   *semaphore.Weighted // reads under way

	pausedUntil atomic.Int64 // by Host.Monotonic, or 0; see PauseWrites

	mu     sync.Mutex // guards the maps; no callback runs under it, and nothing waits
	conns  map[uint64]*Conn
	cutOff map[caller]time.Time   // when each client lost its connection; it may reconnect
	rounds map[uint64][]*readWait // by round id: reads that wait until the image is confirmed as current
	closed bool
	next   uint64

	// Owned by the loop.
	batch   uint64 // counts the rounds of the loop that had client operations
	roundID uint64
}

func (cs *clients) init(v *Volume) {
	cs.v = v
	cs.conns = map[uint64]*Conn{}
	cs.cutOff = map[caller]time.Time{}
	cs.rounds = map[uint64][]*readWait{}
	cs.budget = semaphore.NewWeighted(opsBytesMax)
	cs.gate = semaphore.NewWeighted(readsMax)
}

// add registers a connection, here and with the state machine. It returns false if the volume is stopping or
// has failed.
func (cs *clients) add(c *Conn) bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.closed {
		return false
	}
	cs.next++
	c.id = cs.next
	cs.conns[c.id] = c
	if !c.readOnly { // post Open while mu is held, so that the state machine gets it before this connection's Gone event
		cs.v.in.post(replica.Open{Conn: c.id, Identity: c.info.Identity, Token: c.info.Token, Since: c.info.Since, Route: c.info.Route,
			Takeover: c.info.Takeover, Own: c.info.Addr == ownAddr, Stays: c.info.Stays})
	}
	return true
}

func (cs *clients) remove(c *Conn) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	delete(cs.conns, c.id)
	cs.noteLeft(c)
}

func (cs *clients) list() []*Conn {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return slices.SortedFunc(maps.Values(cs.conns), func(a, b *Conn) int { return cmp.Compare(a.id, b.id) })
}

// names returns the distinct identities of the connected clients, excluding the server itself.
func (cs *clients) names() (names []string) {
	for _, c := range cs.list() {
		if c.info.Addr != ownAddr && !slices.Contains(names, c.info.Identity) {
			names = append(names, c.info.Identity)
		}
	}
	return names
}

// errno wraps err with the errno for the client. If there is none, ok is false: the client must be
// disconnected so that it retries.
func (cs *clients) errno(err error) (_ error, ok bool) {
	var no syscall.Errno
	switch {
	case err == nil:
		return nil, true
	case errors.Is(err, replica.ErrHeld):
		no = syscall.EPERM
	case errors.Is(err, replica.ErrRange):
		no = syscall.ENOSPC
	default:
		return nil, false
	}
	return fmt.Errorf("write to volume %q: %w: %w", cs.v.Name(), err, no), true
}

// acquire waits until o may be in flight: for the end of a pause, for the pacer, and for memory.
func (cs *clients) acquire(ctx context.Context, o *op) (err error) {
	if err = o.conn.awaitResume(ctx); err != nil {
		return err
	}
	if o.pass, err = o.conn.Gate().Enter(ctx, o.cost-opCost); err != nil {
		return err
	}
	if err = cs.budget.Acquire(ctx, o.cost); err != nil {
		o.pass.Leave()
	}
	return err
}

func (cs *clients) release(o *op) {
	cs.budget.Release(o.cost)
	o.pass.Leave()
}

func (cs *clients) finish(o *op, err error) {
	if !o.conn.pull(o) {
		return
	}
	if err == nil && o.ZeroAt == 0 && o.Fence == 0 && !o.conn.committed.Load() {
		o.conn.committed.Store(true)
	}
	if err == nil && o.held != nil {
		o.held.Release()
	}
	cs.release(o)
	o.done(err)
}

// abort closes a connection at the state machine's request.
func (cs *clients) abort(id uint64, reason string) {
	cs.mu.Lock()
	c := cs.conns[id]
	cs.mu.Unlock()
	if c == nil {
		return
	}
	cs.v.logLimited(slog.LevelInfo, "a client's connection is closed without a reply", "client", c.info.Identity, "addr", c.info.Addr, "reason", reason)
	c.cutOff(reason)
}

// abortAll closes all connections, and refuses new ones.
func (cs *clients) abortAll(reason string) {
	cs.mu.Lock()
	cs.closed = true
	cs.mu.Unlock()
	for _, c := range cs.list() {
		c.cutOff(reason)
	}
}

const excludedForDiskText = "this server's disk is full or hangs, and the other servers continue without it"

// excludedForDisk reports whether c's requests would wait here although another server could complete them.
func (c *Conn) excludedForDisk() bool {
	return c.v.published.excludedForDisk.Load() && !c.info.StaleOK && c.info.Addr != ownAddr
}

// dismissExcludedForDisk closes the connections that would wait because this server's disk is full or hangs. Their
// clients, or their door (proxy), continue at another server.
func (cs *clients) dismissExcludedForDisk() {
	for _, c := range cs.list() {
		if c.excludedForDisk() {
			cs.abort(c.id, excludedForDiskText)
		}
	}
}

// caller identifies a client and the volume name that it used.
type caller struct{ export, identity string }

// cutOffMax bounds the disconnected clients that are remembered because they may reconnect. Further ones count as gone.
const cutOffMax = 1024

// noteLeft records that a connection has ended. It remembers the client as one that may reconnect, unless the client
// has detached cleanly, or the client map remembers it. The caller holds mu.
func (cs *clients) noteLeft(c *Conn) {
	key := caller{c.info.Export, c.info.Identity}
	if c.left.Load() {
		delete(cs.cutOff, key)
		return
	}
	if c.forgotten || c.info.Stays && c.info.Reconnects && c.info.Token != 0 {
		return
	}
	if len(cs.cutOff) >= cutOffMax {
		maps.DeleteFunc(cs.cutOff, func(_ caller, at time.Time) bool { return time.Since(at) >= OldNameKept })
	}
	if len(cs.cutOff) < cutOffMax {
		cs.cutOff[key] = time.Now()
	}
}

// Conns returns the volume's connections, the oldest first.
func (v *Volume) Conns() []*Conn { return v.clients.list() }

// Namesake returns another host from which a client with the name in info is connected here for writing, or "".
func (v *Volume) Namesake(info *ClientInfo) string {
	for _, c := range v.clients.list() {
		if o := &c.info; o.Identity == info.Identity && o.Host != info.Host && !c.readOnly {
			return o.Host
		}
	}
	return ""
}

// Forget notes that a client has left, whose connection to this server has broken earlier, or is about to end on the
// route in info.
func (v *Volume) Forget(info ClientInfo) {
	v.clients.mu.Lock()
	defer v.clients.mu.Unlock()
	delete(v.clients.cutOff, caller{info.Export, info.Identity})
	for _, c := range v.clients.conns {
		c.forgotten = c.forgotten || info.Route != 0 && c.info.Route == info.Route
	}
}
