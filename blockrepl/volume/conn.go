package volume

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/report/timing"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the daemon, one Conn per NBD connection. Does: turns writes into records outside the loop,
// so that compression runs in parallel (conn_pack.go); reads are in conn_read.go. Goes to: the volume's loop,
// which replies through Write.Done.

// ErrAborted means that a request must not be answered. Its connection is closed without a reply, and the
// client retries on another server.
var ErrAborted = errors.New("connection is closed without a reply")

// ownAddr is the client address of a server's connections to its own volumes.
const ownAddr = "this server"

// ClientInfo identifies a client and its options.
type ClientInfo struct {
	Addr     string // for display
	Host     string // the id of the server on the client's host, or else the client's address
	Export   string // the volume name that the client used; "" for the current one
	Identity string // the certificate's name, the client= option of the export name, or the address
	Unnamed  bool   // Identity is the address, which several clients may share
	Token    uint64 // fencing token: a higher one supersedes this client's older connections; 0: none
	Takeover bool   // take the volume from another identity
	// Begin is set on a writing client's first connection. Its later connections pass Since instead, the record number
	// that Conn.Since returned for the first connection. They are refused if another client has attached at that number
	// or later.
	Begin    bool
	Since    record.Seq
	ReadOnly bool
	StaleOK  bool // answer reads at once from this server's image, even if it lags; read-only
	rollback bool // the server's own connection for a rollback
	// Door is the other server through which the client has connected (its door, or proxy), or zero.
	Door record.ServerID
	// Route is an id that a door gives to its connection. A client's connections share an attachment (one registration
	// in the client map) only if their routes are equal.
	Route uint64
	// Resumed marks a connection that continues an earlier one of the same client. It stays writable even if another
	// client holds the volume.
	Resumed bool
	// Continues marks a door's further connection for an NBD connection whose handshake is over.
	Continues bool
	// Reconnects marks a client that reconnects by itself if the server closes the connection, and whose door announces it.
	Reconnects bool
	// Resends marks a client that may reconnect by itself and resend its writes, whether it has declared that or not.
	Resends bool
	// Stays marks a client whose attachment outlasts a broken connection. Its door calls Volume.Release in the end.
	Stays bool
	// Successor is set while the client's door announces it as the target of a migration; see writers.Arrival.
	Successor bool
	// OnlyRead marks a process that has not written, and that its door reconnects as a reader if it is refused.
	OnlyRead bool
	// Inherited holds the bars that the previous volume of the name Export has left for the client.
	Inherited writers.Inheritance
	// Gone reports whether the client has closed the socket. It may be nil.
	Gone func() bool
	// Abort closes the connection at once, without a reply. It must not block.
	Abort func(error)
}

// OpKind is the kind of a Write.
type OpKind uint8

// The kinds of a Write; zero is invalid.
const (
	OpWrite OpKind = iota + 1
	OpTrim         // needs no record if it is large and would free nothing on any copy
	OpZero
	OpHole // like OpTrim, but needs no record if the range is already a hole
)

// timedAs maps each kind to its label in the metrics.
var timedAs = [...]timing.Kind{OpWrite: timing.Write, OpTrim: timing.Trim, OpZero: timing.Zero, OpHole: timing.Zero}

// Write is one change that a client asks for.
type Write struct {
	Kind     OpKind
	Off, Len int64
	Data     []byte // for OpWrite; comes from Alloc, and Submit takes ownership
	// Done is called once, from any goroutine, possibly before Submit returns, and must not block. A nil
	// error means that the change is fsynced in the journal of every in-sync server and visible to all later
	// reads. After ErrAborted the caller must not reply. Other errors wrap a syscall.Errno.
	Done func(error)

	// These fields hold the payload as the record stores it, once Submit has consumed Data. Payload recovers the data
	// from them.
	encoded bool
	codec   record.Codec
	stored  []byte
}

// Conn is one connection of a client to a volume. Its methods are safe for
// concurrent use.
type Conn struct {
	v         *Volume
	id        uint64
	info      ClientInfo
	readOnly  bool
	left      atomic.Bool // the client detached cleanly and will not reconnect
	forgotten bool        // its door has reported that the client has left; guarded by clients.mu
	committed atomic.Bool // one of its changes has committed as a record
	since     time.Time

	handshake   writers.Handshake
	connected   replica.Time // when Connect returned
	settled     bool         // this server had caught up with the master when the connection opened
	tenureSince record.Seq   // the record number that the client must pass as ClientInfo.Since on its later connections, or 0
	claims      bool         // the client displaces another one, and so must be attached before its reads are answered

	reads, writes         atomic.Uint64
	firstWrite, lastWrite atomic.Int64  // replica.Time; 0: none
	answeredAt            atomic.Int64  // replica.Time of the last change that succeeded
	stamped               atomic.Uint64 // the round of the loop for which lastWrite was last set; see arrival
	habit                 record.Habit  // skips compression while this client's data does not compress
	packing               packing

	mu    sync.Mutex
	dead  bool          // Invariant: once set, head stays nil
	gone  chan struct{} // closed when dead is set
	head  *op           // unanswered operations, the oldest first
	tail  *op
	stop  func() bool // stops watching the connection's context
	asked uint64      // the value of clients.batch when info.Gone was last called; owned by the loop
}

// op is a client's change in flight. The state machine hands back a pointer to the embedded replica.Op, which opOf
// converts to the op.
type op struct {
	replica.Op        // must be first
	imageGen   uint64 // Volume.imageGen before ZeroAt was computed
	conn       *Conn
	held       *record.Record // the record that Submit holds, or nil; the state machine replaces Rec with a copy to resend it
	done       func(error)
	at         replica.Time
	kind       OpKind
	cost       int64 // opCost plus the payload size
	pass       pacer.Pass
	prev, next *op
	finished   bool // guarded by conn.mu
}

func opOf(o *replica.Op) *op { return (*op)(unsafe.Pointer(o)) }

// ended reports whether the connection was closed on this side.
func (c *Conn) ended() bool { return clock.IsClosed(c.gone) }

// FastZero reports whether this server can zero a range of any length quickly.
func (v *Volume) FastZero() bool { return v.Image != nil && v.Image.FastZero() }

// Volume returns the volume that the client has opened.
func (c *Conn) Volume() *Volume { return c.v }

// Done returns a channel that is closed when the connection ends on this side.
func (c *Conn) Done() <-chan struct{} { return c.gone }

// Info returns the description of the client.
func (c *Conn) Info() ClientInfo { return c.info }

// Writing returns the time since the connection's first write. ok is false unless this is the open connection of a
// client that has written.
func (c *Conn) Writing() (since time.Duration, ok bool) {
	first := c.firstWrite.Load()
	return c.v.host.Clock().Sub(replica.Time(first)), first != 0 && c.info.Addr != ownAddr && !c.readOnly && !c.ended()
}

// ReadOnly reports whether writes are refused.
func (c *Conn) ReadOnly() bool { return c.readOnly }

// Size returns the volume's current size in bytes.
func (c *Conn) Size() int64 { return c.v.published.size.Load() }

// SizeNow waits like a read, then returns a size that reflects every resize completed before the call.
func (c *Conn) SizeNow(ctx context.Context) (int64, error) {
	err := c.whenCurrent(ctx, func() error { return nil })
	return c.Size(), err
}

// Alloc returns a buffer of n bytes for the payload of a write.
func (c *Conn) Alloc(n int) []byte { return record.Alloc(n) }

// Free releases a buffer from Alloc that was not submitted.
func (c *Conn) Free(p []byte) { record.Free(p) }

// Submit starts a change, and reports the result through w.Done. It blocks while the volume has opsBytesMax in flight,
// and while the pacer holds the volume back in favour of volumes that write little. ctx is the connection's context.
func (c *Conn) Submit(ctx context.Context, w *Write) {
	if err := c.checkWrite(w); err != nil {
		record.Free(w.Data)
		w.Done(err)
		return
	}
	c.writes.Add(1)
	var zeroAt record.Seq
	var imageGen uint64
	if mayNeedNoRecord(w) {
		c.packing.await()
		began := c.v.host.Clock()
		zeroAt, imageGen = c.zeroAt(w)
		if c.completesAtOnce(record.Extent{Lo: w.Off, Hi: w.Off + w.Len}, zeroAt, imageGen) {
			c.v.times.Answered(timedAs[w.Kind], 0, c.v.host.Clock().Sub(began))
			w.Done(nil)
			return
		}
	}
	o := &op{conn: c, done: w.Done, kind: w.Kind, cost: opCost + int64(len(w.Data)), at: c.arrival()}
	o.ZeroAt = zeroAt
	o.imageGen = imageGen
	if c.firstWrite.Load() == 0 {
		c.firstWrite.CompareAndSwap(0, int64(o.at))
	}
	if err := c.v.clients.acquire(ctx, o); err != nil {
		w.Done(ErrAborted) // Data stays valid, for Payload
		return
	}
	if !c.packAside(o, w) {
		c.pack(o, w)
		c.packing.await()
		c.enqueue(o)
	}
}

// pack gives o the record of w.
func (c *Conn) pack(o *op, w *Write) {
	o.Conn, o.Rec = c.id, c.recordOf(w)
	w.encoded = true
	w.codec = o.Rec.Codec
	w.stored = o.Rec.StoredPayload()
	o.held = o.Rec
	o.held.Hold() // until the write has succeeded, because Payload needs w.stored after an abort
}

// arrival returns the time at which a write arrives. Writes that wait for the same round of the loop share one
// reading of the clock. While the loop stalls, the later ones therefore seem to have waited as long as the first.
func (c *Conn) arrival() replica.Time {
	if next := c.v.in.rounds.Load() + 1; c.stamped.Load() != next {
		c.lastWrite.Store(int64(c.v.host.Clock()))
		c.stamped.Store(next)
	}
	return replica.Time(c.lastWrite.Load())
}

// enqueue passes an operation to the volume's loop.
func (c *Conn) enqueue(o *op) {
	if !c.push(o) {
		c.v.clients.release(o)
		o.done(ErrAborted)
		return
	}
	if !c.v.in.submit(o) {
		c.v.clients.finish(o, ErrAborted)
	}
	if c.ended() {
		c.v.in.withdraw(c) // abandon may have run before the operation was queued
	}
}

func (c *Conn) checkWrite(w *Write) error {
	switch {
	case c.readOnly:
		return fmt.Errorf("write to volume %q: read-only here: %w", c.v.Name(), syscall.EPERM)
	case w.Off < 0 || w.Len <= 0 || w.Kind == OpWrite && (int64(len(w.Data)) != w.Len || w.Len > record.MaxPayload):
		return fmt.Errorf("write to volume %q: %d bytes at %d: %w", c.v.Name(), w.Len, w.Off, syscall.EINVAL)
	case w.Off > c.Size()-w.Len:
		return fmt.Errorf("write to volume %q: %d bytes at %d, the volume has %d: %w", c.v.Name(), w.Len, w.Off, c.Size(), syscall.ENOSPC)
	}
	return nil
}

// Flush returns immediately, because every completed write is already on stable storage.
func (c *Conn) Flush(context.Context) error {
	if c.ended() {
		return ErrAborted
	}
	return nil
}

// Cache is a hint that the range will be read; the kernel's read-ahead serves it.
func (c *Conn) Cache(_ context.Context, off, n int64) error { return c.checkRead(off, n) }

// Extents describes [off, off+n) with at most limit segments; it may stop early.
func (c *Conn) Extents(ctx context.Context, off, n int64, limit int) ([]image.Segment, error) {
	if err := c.checkRead(off, n); err != nil {
		return nil, err
	}
	var segs []image.Segment
	err := c.whenCurrent(ctx, func() (err error) {
		segs, err = c.v.Image.Extents(off, n, limit)
		return err
	})
	return segs, c.unlessRollback(err)
}

// Leave records that the client is detaching cleanly.
func (c *Conn) Leave() { c.left.Store(true) }

// Close ends the connection and aborts its operations in flight.
func (c *Conn) Close() error {
	c.stop()
	c.abandon(ErrAborted)
	c.packing.await()
	return nil
}

// abandon ends the connection on this side: unanswered operations end with
// ErrAborted, and those that are not numbered or forwarded are dropped.
func (c *Conn) abandon(err error) {
	c.mu.Lock()
	if c.dead {
		c.mu.Unlock()
		return
	}
	c.dead = true
	list := c.head
	c.head = nil
	c.tail = nil
	for o := list; o != nil; o = o.next {
		o.finished = true
	}
	close(c.gone)
	c.mu.Unlock()

	c.v.clients.remove(c)
	if !c.readOnly {
		c.v.in.post(replica.Gone{Conn: c.id, Broken: !c.left.Load()})
		c.v.in.withdraw(c) // drop the queued operations before their memory budget is released
	}
	for o := list; o != nil; o = o.next {
		c.v.clients.release(o)
		o.done(err)
	}
}

// cutOff closes the connection without a reply.
func (c *Conn) cutOff(reason string) {
	err := fmt.Errorf("%w: %s", ErrAborted, reason)
	c.info.Abort(err)
	c.abandon(err)
}

// push appends an operation to the connection's list of unanswered operations. It returns false if the connection has
// ended.
func (c *Conn) push(o *op) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.dead {
		return false
	}
	o.prev = c.tail
	if c.tail == nil {
		c.head = o
	} else {
		c.tail.next = o
	}
	c.tail = o
	return true
}

// pull removes an operation from the connection's list of unanswered operations. It returns false if the operation has
// already finished.
func (c *Conn) pull(o *op) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if o.finished {
		return false
	}
	o.finished = true
	if o.prev == nil {
		c.head = o.next
	} else {
		o.prev.next = o.next
	}
	if o.next == nil {
		c.tail = o.prev
	} else {
		o.next.prev = o.prev
	}
	o.prev = nil
	o.next = nil
	return true
}

// oldest returns the arrival time of the oldest unanswered operation, if there is one.
func (c *Conn) oldest() (replica.Time, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.head == nil {
		return 0, false
	}
	return c.head.at, true
}
