package door

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fair"
	"github.com/blockrepl/blockrepl/blockrepl/base/memory"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: remote.go on another server, authenticated by package peer. Does: carries out the requests that the door
// (proxy) on that server forwards for its client. Goes to: this server's Backend.

// inbound is the end of a tunnel at the server that holds the volume.
type inbound struct {
	*stream
	door      *Door
	member    Backend
	from      record.ServerID
	certified bool

	quota    *memory.Quota            // open from the first request on, which names the volume
	wg       sync.WaitGroup           // waits for the sender, and for requests that may block
	upstream atomic.Pointer[Upstream] // nil until opConnect has succeeded

	heldBytes int // the size of the replies that the receiving goroutine has queued, and has yet to send
}

// Serve serves a tunnel until it or ctx ends. It is a peer.TunnelFunc.
func (d *Door) Serve(ctx context.Context, conn net.Conn, from record.ServerID, certified bool) {
	d.ServeFrom(ctx, d.cfg.Backend, conn, from, certified)
}

// ServeFrom is Serve with another Backend than the configured one.
func (d *Door) ServeFrom(ctx context.Context, member Backend, conn net.Conn, from record.ServerID, certified bool) {
	defer conn.Close()
	defer d.tunnels.Add(-1)
	if d.tunnels.Add(1) > int32(cmp.Or(d.cfg.TunnelsMax, tunnelsDefault)) {
		return
	}
	t := &inbound{door: d, member: member, from: from, certified: certified, quota: memory.NewQuota(tunnelBytes/requestCost, tunnelBytes)}
	t.stream = newStream(ctx, conn, t.sendHeld)
	t.sent = func(f *frame) {
		record.Free(f.payload)
		if f.op == opReply {
			t.quota.Release(1, f.cost)
		}
	}
	t.wg.Go(t.runSender)
	err := t.serveNext(true)
	for err == nil {
		err = t.serveNext(false)
	}
	t.cancel(err)
	t.wg.Wait()
	if l := t.upstream.Load(); l != nil {
		(*l).Close()
	}
	t.quota.Close() // also for the requests whose replies were never sent
	if errors.Is(err, errProtocol) {
		d.cfg.Logger.Warn("tunnel closed", "peer", from.String(), "err", err)
	}
}

func (t *inbound) Gone() bool      { return t.ctx.Err() != nil }
func (t *inbound) Abort(err error) { t.cancel(err) }

// serveNext reads one request and starts it.
func (t *inbound) serveNext(first bool) error {
	h, err := t.receive()
	if err != nil {
		return err
	}
	upstream := t.upstream.Load()
	if first != (h.op == opConnect || h.op == opQuery) || !first && upstream == nil {
		return fmt.Errorf("%w: request %d is out of order", errProtocol, h.op)
	}
	id := h.id
	size := h.size
	if h.op == opWrite {
		size = int(h.n) // uncompressed
	}
	cost := requestCost + int64(size)
	if h.op == opRead {
		cost += h.n
	}
	if first {
		cost = requestCost // within the reserve, because the tunnel has no account yet
	}
	if h.op != opRead || !t.quota.TryAcquire(cost) {
		t.handHeldOver() // because the quota or the upstream may make this goroutine wait
		if err := t.quota.Acquire(t.ctx, cost); err != nil {
			return err
		}
	}
	var payload []byte
	if size > 0 {
		payload = record.Alloc(size)
		if err := t.readPayload(&h, payload); err != nil {
			return err
		}
	}
	switch {
	case h.op == opRead:
		t.read(*upstream, id, cost, record.Alloc(int(h.n)), h.off)
	case writeOps[h.op] != 0:
		(*upstream).Submit(t.ctx, &nbd.Write{Op: writeOps[h.op], Off: h.off, Len: h.n, Data: payload, NoHole: h.flags&flagNoHole != 0,
			Done: func(err error) { t.reply(id, cost, nil, err) }})
	default:
		var args arguments
		if json.Unmarshal(payload, &args) != nil || first && args.Request == nil {
			return fmt.Errorf("%w: request %d has malformed arguments", errProtocol, h.op)
		}
		if first {
			t.quota.Open(t.door.memory, args.Request.Export.Volume)
		}
		t.wg.Go(func() {
			var text []byte
			answer, err := t.answer(h, &args)
			if err == nil {
				text, err = json.Marshal(answer)
			}
			t.reply(id, cost, text, err)
		})
	}
	return nil
}

// read serves a read request. It answers in the receiving goroutine if the data is available without waiting, and
// starts a goroutine otherwise.
func (t *inbound) read(upstream Upstream, id uint64, cost int64, p []byte, off int64) {
	if now, ok := upstream.(nbd.NowReader); ok {
		if done, err := now.ReadNow(p, off); done || err != nil {
			t.hold(t.dataFrame(id, cost, p, err))
			return
		}
	}
	t.wg.Go(func() { t.send(t.dataFrame(id, cost, p, upstream.ReadAt(t.ctx, p, off))) })
}

// hold queues a reply, so that one system call sends it together with the replies to the next requests. A large reply
// goes to the sender goroutine instead, which writes it while this goroutine reads the next one from the image.
func (t *inbound) hold(f frame) {
	size := headerBytes + len(f.payload)
	if len(f.payload) > loneBytes {
		t.send(f)
		t.heldBytes = 0
		return
	}
	if t.heldBytes+size > bufferBytes {
		t.sendHeld()
	}
	t.push(f)
	t.heldBytes += size
}

// sendHeld writes the replies that hold has queued.
func (t *inbound) sendHeld() {
	if t.heldBytes > 0 {
		t.heldBytes = 0
		t.flushNow()
	}
}

// handHeldOver makes the sender goroutine write the replies that hold has queued.
func (t *inbound) handHeldOver() {
	if t.heldBytes > 0 {
		t.heldBytes = 0
		clock.Signal(t.wake)
	}
}

func (t *inbound) answer(h header, args *arguments) (any, error) {
	if h.op == opConnect || h.op == opQuery {
		return t.begin(h.op, args)
	}
	switch upstream := *t.upstream.Load(); h.op {
	case opExtents:
		return upstream.Extents(t.ctx, h.off, h.n, max(1, args.Limit))
	case opMeta:
		return upstream.ReadMeta(t.ctx, args.Context, h.off, h.n, max(1, args.Limit))
	case opSize:
		return upstream.SizeNow(t.ctx)
	case opAttach:
		return upstream.Attach(t.ctx, args.Trail)
	case opLayout:
		return upstream.Layout(t.ctx)
	case opLeave:
		upstream.Leave()
		return nil, nil
	}
	return nil, fmt.Errorf("%w: unknown request %d", nbd.ErrHang, h.op)
}

// begin answers a tunnel's first request.
func (t *inbound) begin(op op, args *arguments) (any, error) {
	r := args.Request
	r.Via = t.from
	r.Export.Backup = args.Backup
	r.Export.AsOf = args.AsOf
	if !t.certified { // without a certificate any local user could have opened the tunnel, so distrust these fields
		r.TLS = false
		r.TLSName = ""
		r.Import = false
	}
	if cfg := &t.door.cfg; cfg.TeamOf != nil {
		release, err := t.door.teams.Take(fair.Limit{Max: cmp.Or(cfg.TunnelsMax, tunnelsDefault), What: "tunnels to this server"}, cfg.TeamOf(r))
		if err != nil {
			return nil, fmt.Errorf("%w: %w", nbd.ErrHang, err)
		}
		context.AfterFunc(t.ctx, release)
	}
	if op == opQuery {
		return t.member.Query(t.ctx, r, args.Question)
	}
	upstream, opened, err := t.member.Connect(t.ctx, r, t)
	if err == nil {
		t.upstream.Store(&upstream)
	}
	return opened, err
}

// reply queues a reply. It never blocks.
func (t *inbound) reply(id uint64, cost int64, payload []byte, err error) {
	t.send(t.replyFrame(id, cost, payload, err))
}

// dataFrame returns the reply to a read.
func (t *inbound) dataFrame(id uint64, cost int64, data []byte, err error) frame {
	f := t.replyFrame(id, cost, data, err)
	f.isData = err == nil
	return f
}

func (t *inbound) replyFrame(id uint64, cost int64, payload []byte, err error) frame {
	f := frame{header: header{op: opReply, id: id}, payload: payload, cost: cost}
	if err != nil {
		record.Free(payload)
		f.status = statusOf(err)
		f.payload = []byte(err.Error())
	} else if l := t.upstream.Load(); l != nil {
		f.at = (*l).Position()
	}
	return f
}
