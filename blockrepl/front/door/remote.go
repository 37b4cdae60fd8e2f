package door

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: a Disk whose member is another server. Does: sends its calls through a tunnel, without copying
// payloads. Goes to: serve.go on that server.

// remote is an Upstream on another server, reached through a tunnel. A receiving and a sending goroutine run until the
// tunnel fails or is closed.
type remote struct {
	*stream
	ended chan struct{} // closed when both goroutines have exited and all calls have ended

	// sendReplies is not nil while the NBD server holds back the replies of batched reads. The receiving goroutine owns it.
	sendReplies func()

	mu     sync.Mutex
	writes int             // how many of calls are writes, trims or zeroes
	calls  map[uint64]call // the unanswered requests by id; nil once the tunnel has ended
	lastID uint64
	at     epochs.Point
	err    error // why the tunnel ended
}

// call is a request that awaits its reply: a write, a read, or a caller blocked on done.
type call struct {
	write *nbd.Write
	read  read
	done  chan result
}

// read is a read that awaits its reply.
type read struct {
	into []byte
	off  int64
	done func(error)
	disk *Disk // repeats the read on another upstream if the tunnel ends; nil if the caller does that
	// sendReplies must be called after done, if it is not nil. See nbd.ReadBatcher.
	sendReplies func()
}

type result struct {
	payload []byte
	err     error
}

func (c call) finish(payload []byte, err error) {
	switch {
	case c.read.disk != nil:
		c.read.disk.readReturned(c.read, err)
	case c.read.done != nil:
		c.read.done(err)
	case c.write != nil:
		if !endsUpstream(err) {
			record.Free(c.write.Data)
		}
		c.write.Done(err)
	default:
		c.done <- result{payload, err}
	}
}

// dial opens a tunnel to another server. The tunnel ends with ctx. The client c, if not nil, is aborted when the tunnel
// ends.
func (d *Door) dial(ctx context.Context, to record.ServerID, c Client) (*remote, error) {
	if err := d.cfg.Peers.CheckTunnel(to); err != nil {
		return nil, err
	}
	conn, err := d.cfg.Peers.DialTunnel(ctx, to)
	if err != nil {
		return nil, err
	}
	r := &remote{ended: make(chan struct{}), calls: map[uint64]call{}}
	r.stream = newStream(ctx, conn, r.releaseReplies)
	r.check = func(batch []frame) error {
		if slices.ContainsFunc(batch, func(f frame) bool { return writeOps[f.op] != 0 }) && c.Gone() {
			return nbd.ErrPeerClosed
		}
		return nil
	}
	go r.run(r.ctx, c)
	return r, nil
}

func (r *remote) run(ctx context.Context, c Client) {
	defer close(r.ended)
	var sender sync.WaitGroup
	sender.Go(r.runSender)
	for ctx.Err() == nil {
		if err := r.receiveReply(); err != nil {
			r.cancel(err)
		}
	}
	r.releaseReplies()
	sender.Wait() // after this, nothing uses the calls' buffers
	err := fmt.Errorf("%w: tunnel: %v", nbd.ErrHang, context.Cause(ctx))
	r.mu.Lock()
	calls := r.calls
	r.calls = nil
	r.err = err
	r.mu.Unlock()
	if c != nil {
		c.Abort(context.Cause(ctx))
	}
	for _, id := range slices.Sorted(maps.Keys(calls)) {
		calls[id].finish(nil, err)
	}
}

func (r *remote) receiveReply() error {
	h, err := r.receive()
	if err != nil {
		return err
	}
	r.mu.Lock()
	c, ok := r.calls[h.id]
	r.mu.Unlock()
	payload := c.read.into
	if payload == nil || h.status != 0 {
		payload = make([]byte, h.size)
	}
	if !ok || h.op != opReply || h.codec() == record.CodecNone && len(payload) != h.size {
		return fmt.Errorf("%w: unexpected reply %d of %d bytes", errProtocol, h.id, h.size)
	}
	if err := r.readPayload(&h, payload); err != nil {
		return err
	}
	if h.status != 0 {
		err = &memberError{h.status, string(payload)}
	}
	r.mu.Lock()
	delete(r.calls, h.id)
	if c.write != nil {
		r.writes--
	}
	if h.at.Seq > r.at.Seq {
		r.at = h.at
	}
	r.mu.Unlock()
	c.finish(payload, err)
	if c.read.sendReplies != nil {
		r.sendReplies = c.read.sendReplies
	}
	return nil
}

// releaseReplies sends the replies that the NBD server has held back to the client.
func (r *remote) releaseReplies() {
	if r.sendReplies != nil {
		r.sendReplies()
		r.sendReplies = nil
	}
}

// start sends the request f, or queues it for sendReads if it is a batched read. c.finish is called exactly once, with
// the reply or an error.
func (r *remote) start(f *frame, c call) {
	r.mu.Lock()
	// A small request may be written directly if no other call is pending, because the socket's buffer then has space,
	// and the write cannot block.
	err := r.err
	lone := len(r.calls) == 0 && c.done == nil && len(f.payload) <= loneBytes
	if err == nil {
		r.lastID++
		f.id = r.lastID
		r.calls[r.lastID] = c
		if c.write != nil {
			r.writes++
		}
		r.push(*f)
	}
	r.mu.Unlock()
	switch {
	case err != nil:
		c.finish(nil, err)
	case c.read.sendReplies != nil: // sendReads follows
	case lone:
		r.flushNow()
	default:
		clock.Signal(r.wake)
	}
}

// sendReads sends the queued requests. It writes them directly unless a write is pending, whose payload may fill the
// socket's buffer.
func (r *remote) sendReads() {
	r.mu.Lock()
	direct := r.writes == 0
	r.mu.Unlock()
	if direct {
		r.flushNow()
	} else {
		clock.Signal(r.wake)
	}
}

// ask sends a request with JSON arguments and decodes the reply.
func ask[T any](ctx context.Context, r *remote, h header, args *arguments) (answer T, err error) {
	payload, err := json.Marshal(args)
	if err != nil {
		return answer, fmt.Errorf("encode request %d: %w", h.op, err)
	}
	done := make(chan result, 1)
	r.start(&frame{header: h, payload: payload}, call{done: done})
	select {
	case <-ctx.Done():
		return answer, ctx.Err()
	case got := <-done:
		if got.err == nil && json.Unmarshal(got.payload, &answer) != nil {
			got.err = fmt.Errorf("%w: %w: malformed reply to request %d", nbd.ErrHang, errProtocol, h.op)
		}
		return answer, got.err
	}
}

// ReadAt ignores its context, and returns only when the reply arrives or the tunnel ends, because until then the
// receiving goroutine may write to p.
func (r *remote) ReadAt(_ context.Context, p []byte, off int64) error {
	done := make(chan error, 1)
	r.startRead(read{into: p, off: off, done: func(err error) { done <- err }})
	return <-done
}

func (r *remote) startRead(rd read) {
	r.start(&frame{header: header{op: opRead, off: rd.off, n: int64(len(rd.into))}}, call{read: rd})
}

// writeOps maps the requests that change the volume to their NBD operations.
var writeOps = [256]nbd.Op{opWrite: nbd.OpWrite, opTrim: nbd.OpTrim, opZero: nbd.OpZero}

func (r *remote) Submit(_ context.Context, w *nbd.Write) {
	f := frame{header: header{op: op(slices.Index(writeOps[:], w.Op)), off: w.Off, n: w.Len}, payload: w.Data, isData: true}
	if w.NoHole {
		f.flags = flagNoHole
	}
	r.start(&f, call{write: w})
}

func (r *remote) Extents(ctx context.Context, off, n int64, limit int) ([]nbd.Extent, error) {
	return ask[[]nbd.Extent](ctx, r, header{op: opExtents, off: off, n: n}, &arguments{Limit: limit})
}

func (r *remote) ReadMeta(ctx context.Context, name string, off, n int64, limit int) ([]nbd.Mark, error) {
	return ask[[]nbd.Mark](ctx, r, header{op: opMeta, off: off, n: n}, &arguments{Context: name, Limit: limit})
}

func (r *remote) SizeNow(ctx context.Context) (int64, error) {
	return ask[int64](ctx, r, header{op: opSize}, nil)
}

func (r *remote) Attach(ctx context.Context, t volume.Trail) (record.Seq, error) {
	return ask[record.Seq](ctx, r, header{op: opAttach}, &arguments{Trail: t})
}

func (r *remote) Layout(ctx context.Context) (Layout, error) {
	return ask[Layout](ctx, r, header{op: opLayout}, nil)
}

func (r *remote) Position() epochs.Point {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.at
}

// Leave tells the member that the client is disconnecting cleanly. It waits up to leaveTimeout for the reply, so that
// closing the tunnel does not discard the message.
func (r *remote) Leave() {
	ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
	defer cancel()
	_, _ = ask[any](ctx, r, header{op: opLeave}, nil) // if this fails, the member merely expects the client back for a while
}

func (r *remote) Close() error {
	r.cancel(net.ErrClosed)
	<-r.ended
	return nil
}
