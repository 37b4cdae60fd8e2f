package nbd

import (
	"context"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/memory"
)

// Client identifies the other end of a connection. Its fields do not change once Exports sees it.
type Client struct {
	ID         uint64            // identifies the connection; unique in this server
	Addr       string            // the peer's host without port, or "unix:uid=N"
	PID        int               // the process that has connected to a unix socket; 0 if this process cannot see it
	RemoteAddr net.Addr          //
	TLS        bool              // the connection is encrypted
	TLSName    string            // common name, else first DNS name, of the verified client certificate; else ""
	TLSCert    *x509.Certificate // the verified client certificate, or nil
	Listener   string            // network and address of the listener that accepted it; "" for ServeConn
	Since      time.Time         // when it connected

	conn *conn
}

// Gone reports whether the peer has closed the connection. It makes one system call, and detects the close even behind
// unread requests. A program that assigns sequence numbers to writes must call Gone before it numbers each write,
// because a departed client's writes must not run.
func (c *Client) Gone() bool {
	if c.conn == nil {
		return false
	}
	return c.conn.ctx.Err() != nil || (c.conn.raw != nil && peerGone(c.conn.raw))
}

// Abort closes the connection at once: nothing more is read and no reply is sent, not even a queued one. A program
// calls it to fence a client, or when a newer connection replaces this one. It may be called from any goroutine, any
// number of times; the first reason is logged.
func (c *Client) Abort(reason error) {
	if c.conn != nil {
		c.conn.abort(reason)
	}
}

// conn is one NBD connection, from accept to the last use of its disk.
//
// Its goroutines are the one that runs serve (first the handshake, then the reader of requests), a writer, and as many
// workers as the connection has had requests waiting at once. All end before serve returns.
type conn struct {
	server *Server
	client *Client
	log    *slog.Logger

	sock net.Conn        // the socket as accepted, without TLS
	raw  syscall.RawConn // access to sock's file descriptor; nil for a pipe
	in   input
	out  outbox

	ctx    context.Context // ends with the connection; its cause says why the connection ended
	cancel context.CancelCauseFunc

	handshake
	session // the export and the features that the handshake has negotiated
	disk    Disk
	now     NowReader   // the disk as a NowReader, or nil
	starter ReadStarter // the disk as a ReadStarter, or nil
	batcher ReadBatcher // the disk as a ReadBatcher, or nil
	grower  Grower      // the disk as a Grower, or nil

	sendReplies func() // out.flush, bound once so that a queued read allocates nothing
	readsQueued bool   // the batcher may hold reads back; owned by the reader

	// missed holds the small reads that ReadNow has refused, until the reader runs out of buffered requests. The quota
	// bounds it, and the reader owns it.
	missed []*request

	quota *memory.Quota
	// batch gathers the replies of the requests that the reader answers by itself, until it runs out of buffered
	// requests. It is empty while its buf is nil. Owned by the reader.
	batch piece

	work    chan *request
	pending atomic.Int32 // requests that were dispatched to workers and are not finished
	workers int32        // the number of worker goroutines started; owned by the reader
	wg      sync.WaitGroup

	draining   atomic.Bool
	suspension suspension
	stats      counters
}

func newConn(s *Server, sock net.Conn, listener string) *conn {
	c := &conn{server: s, sock: sock, raw: rawConn(sock), quota: memory.NewQuota(s.limits.MaxRequests, s.limits.MaxConnBytes)}
	c.client = &Client{
		ID: s.nextID.Add(1), Addr: peerAddr(sock, c.raw), PID: peerPID(sock, c.raw), RemoteAddr: sock.RemoteAddr(),
		Listener: listener, Since: time.Now(), conn: c,
	}
	c.log = s.log.With("client", c.client.ID, "addr", c.client.Addr)
	c.in.conn = sock
	c.in.buf = make([]byte, inputBytes)
	c.suspension.ended = make(chan struct{})
	c.ctx, c.cancel = context.WithCancelCause(s.ctx)
	return c
}

// abort ends the connection without a further reply.
func (c *conn) abort(reason error) {
	c.cancel(reason)
	c.out.kill()
	_ = c.sock.Close() // unblocks reader and writer; a second close is harmless
}

// serve runs the connection to its end.
func (c *conn) serve() {
	defer close(c.suspension.ended)
	defer c.sock.Close()
	defer c.cancel(net.ErrClosed)
	begin := c.negotiate
	if c.suspension.from != nil {
		begin = c.resume
		c.attached = true
	}
	if err := begin(); err != nil {
		c.logEnd("nbd negotiation ended", err)
		return
	}
	defer c.server.leave(c)
	c.quota.Open(c.server.budget, c.info.Name)
	defer c.quota.Close()
	if skipped, ok := c.server.attachLogLimit.allow(); ok {
		c.log.Info("nbd client attached", "export", c.info.Name, "size", c.info.Size, "readonly", c.info.ReadOnly,
			"tls", c.client.TLS, "unlogged", skipped)
	}

	if c.client.TLS {
		c.out.conn = c.in.conn
		c.out.raw = nil
	}
	c.work = make(chan *request, c.server.limits.MaxRequests)
	c.wg.Go(c.out.runWriter)
	err := c.transmit()
	if errors.Is(err, errDisconnect) || errors.Is(err, errDraining) {
		c.flush()
		// Wait until all requests in flight are answered. Only an abort, as when Shutdown runs out of time, ends this
		// wait early.
		if e := c.quota.Idle(c.ctx); e == nil && c.client.TLS {
			_ = c.out.conn.Close() // sends TLS close_notify; the client may already be gone
		} else if e == nil && errors.Is(err, errDraining) {
			c.suspend()
		}
	}
	err = c.ended(err)
	c.abort(err)
	c.finish()
	c.logEnd("nbd client left", err)
}

// finish waits until the disk has ended every request, stops the connection's goroutines, and closes the disk.
func (c *conn) finish() {
	c.pushBatch()                          // the outbox is already dead, so this only frees the batch's buffer
	_ = c.quota.Idle(context.Background()) // needs no timeout, because the disk must end its requests soon after c.ctx ends
	close(c.work)
	close(c.out.stop)
	c.wg.Wait()
	if err := c.disk.Close(); err != nil {
		c.log.Warn("close export", "export", c.info.Name, "err", err)
	}
}

// logEnd logs the end of a connection, as a warning if it was abnormal.
func (c *conn) logEnd(msg string, err error) {
	level := slog.LevelInfo
	limit := &c.server.attachLogLimit
	switch {
	case errors.Is(err, errDisconnect), errors.Is(err, errDraining), errors.Is(err, io.EOF), errors.Is(err, ErrServerClosed):
		if !c.attached {
			level = slog.LevelDebug
		}
	default:
		level = slog.LevelWarn
		limit = &c.server.logLimit
	}
	if !c.log.Enabled(context.Background(), level) { // a line below the log level must not use up the rate limit
		return
	}
	if skipped, ok := limit.allow(); ok {
		c.log.Log(context.Background(), level, msg, "reason", err, "export", c.info.Name, "requests", c.stats.requests.Load(),
			"took", time.Since(c.client.Since).Round(time.Millisecond), "unlogged", skipped)
	}
}

// logRefused logs the full error of a failed request, because the client gets only an errno.
func (c *conn) logRefused(h *header, errno uint32, err error) {
	if skipped, ok := c.server.logLimit.allow(); ok {
		c.log.Warn("nbd request refused", "export", c.info.Name, "cmd", cmdName(h.cmd), "flags", h.flags, "off", h.off,
			"len", h.length, "errno", errnoNames[errno], "err", err, "unlogged", skipped)
	}
}

// drain stops reading requests; those already read are still answered.
func (c *conn) drain() {
	c.draining.Store(true)
	// A past deadline wakes the reader; an error means that the socket is closed, which also wakes it.
	_ = c.sock.SetReadDeadline(time.Unix(1, 0))
}
