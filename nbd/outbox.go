package nbd

import (
	"net"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/base/memory"
)

// outbox gathers replies and writes many of them with one system call. Comes from: the reader (whole batches), workers
// and the disk's goroutines (single replies). Goes to: the socket.
//
//  1. A reply is appended to queue under mu.
//  2. The holder of the write token (writing) moves the queue to cur and writes cur. On a plain socket the reader takes the
//     token for an attempt that does not wait; everybody else wakes the connection's writer goroutine.
//  3. Written pieces release their buffers and their quota.
//
// The reader never waits for a client to read: it hands the unsent pieces, and the token, to the writer goroutine.
// sendfile was considered and left out: a page that changes between reply and transmission would tear the
// read.
type outbox struct {
	conn  net.Conn
	raw   syscall.RawConn // nil: not a plain socket (TLS, a pipe)
	quota *memory.Quota
	fail  func(error) // called when the socket fails

	wake  chan struct{} // capacity 1: wakes the writer goroutine
	stop  chan struct{} // closed when the writer goroutine is to end
	total atomic.Uint64 // bytes written

	mu      sync.Mutex
	queue   []piece
	tail    bool // further small replies may be appended to the last piece of queue
	writing bool // a goroutine holds the write token: only that goroutine may write to the socket
	handoff bool // the reader has passed the write token on, and the writer goroutine has yet to take it
	dead    bool // the connection is aborted, so all replies are dropped

	// The fields below belong to the goroutine that holds the write token (see writing).
	cur     []piece
	iov     []unix.Iovec
	waits   bool // sysWrite may wait for the socket
	n       int
	err     error
	sysFn   func(fd uintptr) bool
	scratch []byte // gathers pieces for a connection without writev
}

// piece is a run of bytes to send, with the buffer and quota to release afterwards.
type piece struct {
	b    []byte
	buf  *buffer // the buffer to free once b is sent; nil if a later piece still uses that buffer
	reqs int32
	cost int64
}

func (o *outbox) init(conn net.Conn, raw syscall.RawConn, q *memory.Quota, fail func(error)) {
	o.conn = conn
	o.raw = raw
	o.quota = q
	o.fail = fail
	o.wake = make(chan struct{}, 1)
	o.stop = make(chan struct{})
	o.sysFn = o.sysWrite
}

// push queues pieces of replies for sending. The caller must then call kick or flush.
func (o *outbox) push(ps ...piece) {
	o.mu.Lock()
	if o.dead {
		o.mu.Unlock()
		o.giveBack(ps)
		return
	}
	o.queue = append(o.queue, ps...)
	o.tail = false
	o.mu.Unlock()
}

// small queues a reply of at most smallMax bytes, which the function add appends to a buffer, and wakes the writer.
// Once the reply is sent, one request and cost bytes of quota are released.
func (o *outbox) small(add func(b []byte) []byte, cost int64) {
	o.mu.Lock()
	if o.dead {
		o.mu.Unlock()
		o.quota.Release(1, cost)
		return
	}
	p := o.freePieceLocked()
	p.b = add(p.b)
	p.reqs++
	p.cost += cost
	idle := !o.writing
	o.mu.Unlock()
	if idle {
		o.signal()
	}
}

// pushWithHeader queues a reply with data: the header that the function add appends, and then payload. The payload piece
// carries the quota of the whole reply. The caller must then call kick or flush.
func (o *outbox) pushWithHeader(add func(b []byte) []byte, payload piece) {
	o.mu.Lock()
	if o.dead {
		o.mu.Unlock()
		o.giveBack([]piece{payload})
		return
	}
	p := o.freePieceLocked()
	p.b = add(p.b)
	o.queue = append(o.queue, payload)
	o.tail = false
	o.mu.Unlock()
}

// smallMax is the most bytes that one small reply may take.
const smallMax = 256

// freePieceLocked returns the last piece of the queue if another small reply fits in it, and otherwise queues and
// returns a new piece.
func (o *outbox) freePieceLocked() *piece {
	if o.tail {
		if p := &o.queue[len(o.queue)-1]; cap(p.b)-len(p.b) >= smallMax {
			return p
		}
	}
	buf := getBuffer(replyBytes)
	o.queue = append(o.queue, piece{b: buf.b[:0], buf: buf})
	o.tail = true
	return &o.queue[len(o.queue)-1]
}

func (o *outbox) signal() {
	select {
	case o.wake <- struct{}{}:
	default:
	}
}

// kick wakes the writer goroutine if replies are queued and no goroutine is writing.
func (o *outbox) kick() {
	o.mu.Lock()
	idle := !o.writing && len(o.queue) > 0
	o.mu.Unlock()
	if idle {
		o.signal()
	}
}

// flush writes as many queued replies as the socket takes now; the writer goroutine does the rest.
func (o *outbox) flush() {
	if o.raw == nil {
		o.kick()
		return
	}
	o.mu.Lock()
	if o.writing || o.dead || len(o.queue) == 0 {
		o.mu.Unlock()
		return
	}
	o.writing = true
	o.mu.Unlock()
	o.run(false)
}

// runWriter is the writer goroutine of a connection. It ends when stop is closed.
func (o *outbox) runWriter() {
	for {
		select {
		case <-o.wake:
		case <-o.stop:
			return
		}
		o.mu.Lock()
		mine := o.handoff || !o.writing
		if mine {
			o.writing = true
			o.handoff = false
		}
		o.mu.Unlock()
		if mine {
			o.run(true)
		}
	}
}

// run writes replies until none is left. The caller holds the write token. If wait is false and the socket is full, run
// hands the token to the writer goroutine and returns.
func (o *outbox) run(wait bool) {
	o.waits = wait
	for {
		o.mu.Lock()
		if o.dead || (len(o.cur) == 0 && len(o.queue) == 0) {
			dropped := o.cur // empty unless the outbox is dead
			if len(dropped) > 0 {
				o.cur = nil
			}
			o.writing = false // release the write token; another goroutine may use cur from now on
			o.mu.Unlock()
			o.giveBack(dropped)
			return
		}
		if len(o.cur) == 0 {
			o.cur, o.queue = o.queue, o.cur
			o.tail = false
		}
		o.mu.Unlock()

		done, err := o.write()
		if err != nil {
			o.fail(err) // makes the outbox dead
			continue
		}
		if !done && !wait {
			o.mu.Lock()
			o.handoff = true
			o.mu.Unlock()
			o.signal()
			return
		}
	}
}

// write sends as much of o.cur as one call takes, and releases the pieces that were sent. done is false if the socket
// is full.
func (o *outbox) write() (done bool, err error) {
	n := 0
	if o.raw != nil {
		o.iov = o.iov[:0]
		for i := range o.cur[:min(len(o.cur), writevMax)] {
			b := o.cur[i].b
			o.iov = append(o.iov, unix.Iovec{Base: &b[0]})
			o.iov[i].SetLen(len(b))
		}
		o.n = 0
		o.err = nil
		if err := o.raw.Write(o.sysFn); err != nil {
			return false, err
		}
		n = o.n
		err = o.err
		done = o.n > 0
		clear(o.iov)
	} else {
		n, err = o.conn.Write(o.gather())
		done = true
	}
	o.total.Add(uint64(n))
	o.sent(n)
	return done, err
}

// sysWrite is the callback for raw.Write, and makes one writev call. It returns false to make Go's poller wait until
// the socket is writable.
func (o *outbox) sysWrite(fd uintptr) bool {
	for {
		n, err := writev(fd, o.iov)
		switch err {
		case 0:
			o.n = n
			return true
		case unix.EINTR:
		case unix.EAGAIN:
			return !o.waits
		default:
			o.err = err
			return true
		}
	}
}

// gather returns the beginning of cur as one slice: a large piece itself, or many small ones copied together,
// because each Write of a TLS connection is at least one record and one system call.
func (o *outbox) gather() []byte {
	if len(o.cur) == 1 || len(o.cur[0].b) >= smallRead {
		return o.cur[0].b
	}
	o.scratch = o.scratch[:0]
	for i := range o.cur {
		if len(o.scratch)+len(o.cur[i].b) > smallRead {
			break
		}
		o.scratch = append(o.scratch, o.cur[i].b...)
	}
	return o.scratch
}

// sent releases the pieces in the first n bytes of cur.
func (o *outbox) sent(n int) {
	i := 0
	for i < len(o.cur) && n >= len(o.cur[i].b) {
		n -= len(o.cur[i].b)
		i++
	}
	o.giveBack(o.cur[:i])
	rest := copy(o.cur, o.cur[i:])
	clear(o.cur[rest:])
	o.cur = o.cur[:rest]
	if n > 0 {
		o.cur[0].b = o.cur[0].b[n:]
	}
}

// giveBack returns the buffers and the quota of pieces that were sent or dropped.
func (o *outbox) giveBack(ps []piece) {
	var reqs int32
	var cost int64
	for i := range ps {
		if ps[i].buf != nil {
			ps[i].buf.put()
		}
		reqs += ps[i].reqs
		cost += ps[i].cost
	}
	if reqs > 0 || cost > 0 {
		o.quota.Release(reqs, cost)
	}
}

// kill drops all queued replies, and makes the outbox drop all later ones.
func (o *outbox) kill() {
	o.mu.Lock()
	o.dead = true
	dropped := o.queue
	o.queue = nil
	o.tail = false
	o.mu.Unlock()
	o.giveBack(dropped)
	o.signal() // if the write token was handed to the writer goroutine, that goroutine must drop cur
}

// busy reports whether something waits to be sent.
func (o *outbox) busy() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.writing || len(o.queue) > 0
}
