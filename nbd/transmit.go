package nbd

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/blockrepl/blockrepl/nbd/internal/proto"
)

// errDisconnect ends transmission in the way the specification asks for: NBD_CMD_DISC.
var errDisconnect = errors.New("the client disconnected")

// errDraining ends reading because the server shuts down.
var errDraining = errors.New("the server is shutting down")

// transmit is a connection's reader: it reads requests from input, and passes them to the disk and their replies to the
// outbox. It returns the reason why it has stopped reading.
//
// It answers the requests that need no waiting (ReadNow, Info.WriteThrough) itself, a batch of them with one system
// call. It submits writes to the disk. All other requests wait in a worker.
func (c *conn) transmit() error {
	defer c.sendReads()
	for {
		if c.in.buffered() < proto.RequestLen {
			c.retryMissed()
			if !c.more() {
				c.flush()
			}
			if c.draining.Load() {
				return errDraining
			}
			if err := c.in.fill(proto.RequestLen); err != nil {
				if c.draining.Load() {
					return errDraining
				}
				return fmt.Errorf("read request: %w", err)
			}
		}
		if c.draining.Load() {
			return errDraining
		}
		h, ok := parseHeader(c.in.take(proto.RequestLen))
		if !ok {
			return fmt.Errorf("read request %d: wrong magic: %w", c.stats.requests.Load()+1, ErrProtocol)
		}
		c.stats.requests.Add(1)
		if h.cmd == proto.CmdDisc {
			if d, ok := c.disk.(Leaver); ok {
				d.Leave()
			}
			return errDisconnect
		}
		if err := c.handle(&h); err != nil {
			if c.draining.Load() && errors.Is(err, os.ErrDeadlineExceeded) {
				return errDraining // the drain interrupted a write's payload; the earlier requests are still answered
			}
			return err
		}
	}
}

// more polls the socket without waiting, and reports whether another request has arrived. The reader then holds back
// the replies that it has batched, because larger batches wake the client less often.
func (c *conn) more() bool {
	if c.batch.buf == nil || len(c.batch.b) >= gatherBytes || c.out.raw == nil {
		return false
	}
	return c.in.poll(c.out.raw) && c.in.buffered() >= proto.RequestLen
}

// handle validates one request, and then answers it or passes it to the disk or a worker. An error ends the connection.
func (c *conn) handle(h *header) error {
	if c.grower != nil && c.beyond(h) {
		if err := c.grow(); err != nil {
			return err
		}
	}
	if r := c.check(h); r.errno != 0 {
		return c.refuse(h, r)
	}
	switch h.cmd {
	case proto.CmdRead:
		return c.read(h)
	case proto.CmdWrite:
		return c.write(h)
	case proto.CmdTrim:
		return c.change(h, OpTrim)
	case proto.CmdWriteZeroes:
		return c.change(h, OpZero)
	}
	if h.cmd == proto.CmdFlush && c.info.WriteThrough {
		return c.confirm(h)
	}
	cost := int64(0)
	if h.cmd == proto.CmdBlockStatus {
		cost = classBytes(statusBytes * len(c.contexts))
	}
	if err := c.admit(cost); err != nil {
		return err
	}
	c.dispatch(newRequest(c, h, cost))
	return nil
}

// grow refreshes the export's size. A client that learned of a resize elsewhere uses the new space on its
// existing connection, and refusing that would cause an I/O error in its file system.
func (c *conn) grow() error {
	c.flush() // send the batched replies first, because the wait may not end until the client has them
	size, err := c.grower.SizeNow(c.ctx)
	if err != nil {
		return fmt.Errorf("ask for the size of export %q: %w", c.info.Name, c.ended(err))
	}
	c.info.Size = max(c.info.Size, size)
	return nil
}

// admit reserves quota for one more request, which holds cost bytes of buffers. It waits if the connection or the
// server is at its limit.
func (c *conn) admit(cost int64) error {
	if c.quota.TryAcquire(cost) {
		return nil
	}
	c.flush() // send the batched replies first, because the wait may not end until the client has them
	if err := c.quota.Acquire(c.ctx, cost); err != nil {
		return c.ended(err)
	}
	return nil
}

// refuse answers a request that does not reach the disk; the connection stays open.
func (c *conn) refuse(h *header, r refusal) error {
	c.logRefused(h, r.errno, errors.New(r.why))
	if h.cmd == proto.CmdWrite && h.length > 0 {
		if c.in.buffered() < int(h.length) {
			c.flush()
		}
		if err := c.in.discard(int64(h.length)); err != nil {
			return fmt.Errorf("skip the payload of a refused write of %d at %d: %w", h.length, h.off, err)
		}
	}
	if err := c.admit(0); err != nil {
		return err
	}
	c.out.small(func(b []byte) []byte { return c.appendError(b, h, r) }, 0)
	return nil
}

// read handles a READ request. It starts an asynchronous read if the disk is distant, and answers at once if the disk
// has the data at hand. Otherwise it hands the request to a worker.
func (c *conn) read(h *header) error {
	n := int(h.length)
	cost := classBytes(n)
	if err := c.admit(cost); err != nil {
		return err
	}
	c.stats.reads.Add(1)
	c.stats.readBytes.Add(uint64(n))
	if c.starter != nil && c.starter.Distant() {
		c.readDistant(h, cost)
		return nil
	}
	if c.now != nil && n <= nowRead {
		if n <= smallRead {
			if !c.readSmall(h, cost) {
				c.missed = append(c.missed, newRequest(c, h, cost))
			}
			return nil
		}
		if c.readLarge(h, cost) {
			return nil
		}
	}
	c.dispatch(newRequest(c, h, cost))
	return nil
}

// retryMissed tries ReadNow once more for the reads that it has refused, and hands the rest to workers. A miss in the
// page cache makes the kernel fetch the data, which may have arrived while the reader handled the later requests. The
// last read gets no second try, because it has had the least time.
func (c *conn) retryMissed() {
	missed := c.missed
	c.missed = nil // readSmall may flush, which would dispatch these reads too
	for i, r := range missed {
		if i < len(missed)-1 && c.readSmall(&r.header, r.cost) {
			r.free()
		} else {
			c.dispatch(r)
		}
	}
	c.missed = missed[:0]
}

// readDistant starts a READ that waits for another host. A large read is not batched, so that the writer goroutine can
// send its reply while the disk receives the next one.
func (c *conn) readDistant(h *header, cost int64) {
	r := newRequest(c, h, cost)
	r.buf = getBuffer(int(h.length))
	data := r.buf.b[:h.length]
	if c.batcher == nil || len(data) > smallRead {
		c.starter.StartRead(data, int64(h.off), r.w.Done)
		return
	}
	r.batched = true
	c.readsQueued = true
	c.batcher.QueueRead(data, int64(h.off), r.w.Done, c.sendReplies)
}

// sendReads starts the reads that the reader or the disk has held back. The reader must call it before it waits or ends.
func (c *conn) sendReads() {
	for _, r := range c.missed {
		c.dispatch(r)
	}
	c.missed = c.missed[:0]
	if c.readsQueued {
		c.readsQueued = false
		c.batcher.SendReads()
	}
}

// confirm adds a success reply to the batch, for a request that needs no work, such as a flush of a write-through disk.
func (c *conn) confirm(h *header) error {
	if err := c.admit(0); err != nil {
		return err
	}
	p := c.batchFor(smallMax)
	p.b = appendSimple(p.b, h.cookie, 0)
	p.reqs++
	return nil
}

// batchFor returns the reader's batch of replies, with space for n more bytes. It sends a full batch first.
func (c *conn) batchFor(n int) *piece {
	if c.batch.buf != nil && cap(c.batch.b)-len(c.batch.b) < n {
		c.flush()
	}
	if c.batch.buf == nil {
		buf := getBuffer(batchBytes)
		c.batch = piece{b: buf.b[:0], buf: buf}
	}
	return &c.batch
}

// readSmall tries to answer a READ with ReadNow, and places the data directly after the reply's header in the batch. It
// returns false if the disk would have to wait.
func (c *conn) readSmall(h *header, cost int64) bool {
	n := int(h.length)
	head := c.readHeadLen()
	p := c.batchFor(head + n)
	at := len(p.b)
	data := p.b[at+head : at+head+n]
	done, err := c.now.ReadNow(data, int64(h.off))
	switch {
	case err != nil:
		if c.hang(err) {
			c.quota.Release(1, cost)
			return true
		}
		c.logRefused(h, Errno(err, false), err)
		p.b = c.appendReadError(p.b, h, err)
	case !done:
		return false
	case c.structured && h.flags&proto.CmdFlagDF == 0 && isZero(data):
		p.b = appendHole(p.b, proto.ChunkFlagDone, h.cookie, h.off, n)
	default:
		c.appendReadHead(p.b, h)
		p.b = p.b[:at+head+n]
	}
	p.reqs++
	p.cost += cost
	return true
}

// readLarge tries to answer a READ with ReadNow, using a separate buffer for the data. It returns false if the disk
// would have to wait.
func (c *conn) readLarge(h *header, cost int64) bool {
	buf := getBuffer(int(h.length))
	done, err := c.now.ReadNow(buf.b[:h.length], int64(h.off))
	if err == nil && !done {
		buf.put()
		return false
	}
	c.pushBatch()
	c.answerRead(h, buf, cost, err)
	c.out.flush() // send at once, while the data is in this core's cache
	return true
}

// write reads the payload of a WRITE request from the socket, and submits the write to the disk.
func (c *conn) write(h *header) error {
	n := int(h.length)
	if err := c.admit(int64(n)); err != nil {
		return err
	}
	data := c.disk.Alloc(n)
	if c.in.buffered() < n {
		c.flush()
	}
	if err := c.in.readFull(data); err != nil {
		c.disk.Free(data)
		c.quota.Release(1, int64(n))
		return fmt.Errorf("read the payload of a write of %d at %d: %w", n, h.off, err)
	}
	if err := c.checkConnected(); err != nil {
		c.disk.Free(data)
		c.quota.Release(1, int64(n))
		return err
	}
	c.submit(h, OpWrite, data)
	return nil
}

// change submits a TRIM or WRITE_ZEROES request to the disk.
func (c *conn) change(h *header, op Op) error {
	if err := c.admit(0); err != nil {
		return err
	}
	if err := c.checkConnected(); err != nil {
		c.quota.Release(1, 0)
		return err
	}
	c.submit(h, op, nil)
	return nil
}

// submit passes a change to the disk. That may block, so it first sends the replies that are ready.
func (c *conn) submit(h *header, op Op, data []byte) {
	r := newRequest(c, h, int64(len(data)))
	r.w.Op = op
	r.w.Off = int64(h.off)
	r.w.Len = int64(h.length)
	r.w.Data = data
	r.w.Cookie = h.cookie
	r.w.FUA = h.flags&proto.CmdFlagFUA != 0
	r.w.NoHole = h.flags&proto.CmdFlagNoHole != 0
	r.w.FastZero = h.flags&proto.CmdFlagFastZero != 0
	c.stats.writes.Add(1)
	c.stats.writeBytes.Add(uint64(len(data)))
	if c.batch.buf != nil {
		c.pushBatch()
		c.out.kick()
	}
	c.sendReads()
	c.disk.Submit(c.ctx, &r.w)
}

// checkConnected returns ErrPeerClosed if the client has closed the connection, so that its buffered writes are not
// applied. The client may have sent the same write to another server meanwhile, and newer writes after it. checkConnected
// asks the kernel each time, because a cached answer would be wrong exactly when this process was paused in between.
func (c *conn) checkConnected() error {
	if !c.info.AsksGone && c.client.Gone() {
		return fmt.Errorf("submit: %w", ErrPeerClosed)
	}
	return nil
}

// done is the disk's completion callback. It queues the reply to a write, trim or zero, or to a read that had to wait.
func (r *request) done(err error) {
	c := r.conn
	if c == nil {
		panic("nbd: bug: Write.Done was called twice")
	}
	if r.buf == nil {
		c.answer(r, err)
		return
	}
	c.answerRead(&r.header, r.buf, r.cost, err)
	if !r.batched {
		c.out.kick()
	}
	r.free()
}

// dispatch passes a request to a worker goroutine. It starts another worker if all are busy, so that no request waits
// behind another.
func (c *conn) dispatch(r *request) {
	if n := c.pending.Add(1); n > c.workers && int(c.workers) < c.server.limits.MaxRequests {
		c.workers++
		c.wg.Go(c.runWorker)
	}
	c.work <- r
}

// runWorker serves requests that may wait. It ends when work is closed, at the end of the connection.
func (c *conn) runWorker() {
	for r := range c.work {
		c.serveOne(r)
		c.pending.Add(-1)
	}
}

// serveOne runs a request that may block, and replies.
func (c *conn) serveOne(r *request) {
	switch r.cmd {
	case proto.CmdRead:
		r.buf = getBuffer(int(r.length))
		r.done(c.disk.ReadAt(c.ctx, r.buf.b[:r.length], int64(r.off)))
	case proto.CmdFlush:
		c.answer(r, c.disk.Flush(c.ctx))
	case proto.CmdCache:
		c.answer(r, c.disk.Cache(c.ctx, int64(r.off), int64(r.length)))
	case proto.CmdBlockStatus:
		c.serveStatus(r)
	}
}

// answer ends a request that has no data in its reply.
func (c *conn) answer(r *request, err error) {
	defer r.free()
	if err == nil {
		c.out.small(func(b []byte) []byte { return appendSimple(b, r.cookie, 0) }, r.cost)
		return
	}
	if c.hang(err) {
		c.quota.Release(1, r.cost)
		return
	}
	errno := Errno(err, r.cmd == proto.CmdWriteZeroes && r.flags&proto.CmdFlagFastZero != 0)
	if errno != proto.ENOTSUP { // ENOTSUP is the expected answer to a fast zero, so it is not logged
		c.logRefused(&r.header, errno, err)
	}
	c.out.small(func(b []byte) []byte { return c.appendError(b, &r.header, refusal{errno, errnoNames[errno]}) }, r.cost)
}

// answerRead queues the reply to a READ: the data in buf, or err. The caller must then call kick or flush on the
// outbox.
func (c *conn) answerRead(h *header, buf *buffer, cost int64, err error) {
	switch {
	case err != nil && c.hang(err):
		buf.put()
		c.quota.Release(1, cost)
	case err != nil:
		buf.put()
		c.logRefused(h, Errno(err, false), err)
		c.out.small(func(b []byte) []byte { return c.appendReadError(b, h, err) }, cost)
	case c.structured && h.flags&proto.CmdFlagDF == 0:
		c.answerSparse(h, buf, cost)
	default:
		c.answerWhole(h, buf, cost)
	}
}

// hang closes the connection and returns true if err must not be sent to the client; see ErrHang.
func (c *conn) hang(err error) bool {
	if !forbidsReply(err) {
		return false
	}
	c.abort(err)
	return true
}

// pushBatch moves the reader's batch of replies to the outbox. If the outbox is busy, it first copies the batch into
// the smallest buffer that fits, because the requests were charged only for that much memory.
func (c *conn) pushBatch() {
	if c.batch.buf == nil {
		return
	}
	p := c.batch
	c.batch = piece{}
	if len(p.b) == 0 {
		p.buf.put()
		return
	}
	if c.out.busy() && classBytes(len(p.b)) < batchBytes {
		fit := getBuffer(len(p.b))
		copy(fit.b, p.b)
		p.buf.put()
		p.b = fit.b[:len(p.b)]
		p.buf = fit
	}
	c.out.push(p)
}

// flush sends the replies that the reader has batched, and any others in the outbox, without waiting for the client.
// It also starts the reads that the disk has held back.
func (c *conn) flush() {
	c.sendReads()
	c.pushBatch()
	c.out.flush()
}

// ended returns the reason for which the connection was aborted, or err if it was not aborted. An I/O error after an
// abort would only hide that reason.
func (c *conn) ended(err error) error {
	if cause := context.Cause(c.ctx); cause != nil {
		return cause
	}
	return err
}
