package nbd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"

	"golang.org/x/sys/unix"
)

// Comes from: a program that is about to restart. Does: stops connections between two requests, and continues
// them in the next process. The client notices a pause. Goes to: the program, which carries sockets and state
// across.

// Suspender is an optional interface of Disk for a connection that can outlast the process.
type Suspender interface {
	// Suspendable reports whether Server.Suspend should save this connection for the next process.
	Suspendable() bool
	// State returns the argument for Resumer.Resume. It is called after all suspended disks are closed.
	State() []byte
}

// Hurrier is an optional interface of Suspender for a disk that holds requests back on purpose.
type Hurrier interface {
	// Hurry asks the disk to answer the requests in flight soon, because Suspend waits for them. It may block until
	// ctx ends, and may run during Close.
	Hurry(ctx context.Context)
}

// Resumer is an optional interface of Exports.
type Resumer interface {
	// Resume reopens the export of a suspended connection. It may block until ctx ends. An error closes the
	// connection without a reply.
	Resume(ctx context.Context, c *Client, state []byte) (Disk, error)
}

// Suspended is a saved connection with no request in flight. It may be resumed only once, because it describes one
// position in the socket's stream. All fields but Socket can be stored as JSON.
type Suspended struct {
	Socket     *os.File `json:"-"`
	Info       Info     // the export's description, as it was sent to the client in the handshake
	Structured bool
	Contexts   []string
	Input      []byte // read from the socket, and not yet parsed
	Disk       []byte // the disk's own saved state, from Suspender.State
}

// suspension holds a connection's state for Server.Suspend and Server.Resume.
type suspension struct {
	from   *Suspended    // the saved connection that this one resumes; nil for a new connection
	disk   Suspender     // nil if the connection cannot be suspended
	ended  chan struct{} // closed once the disk is closed
	result *Suspended    // the saved connection; nil if the connection had to be closed instead
}

// Suspend stops accepting connections, and saves each suspendable connection without TLS once its requests are
// answered. A connection that is still busy when ctx ends is closed without a reply. The other attached connections
// continue until Shutdown or Close. The caller owns the returned sockets.
func (s *Server) Suspend(ctx context.Context) (list []Suspended) {
	var conns []*conn
	var hurried sync.WaitGroup
	defer hurried.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.mu.Lock()
	s.closing = true
	for c, st := range s.conns {
		if c.suspension.from != nil || st.attached && c.suspension.disk != nil {
			conns = append(conns, c)
			c.in.suspending.Store(true)
		}
		if !st.attached {
			continue
		}
		if h, ok := c.suspension.disk.(Hurrier); ok {
			hurried.Go(func() { h.Hurry(ctx) })
		}
	}
	s.mu.Unlock()
	for _, c := range s.stop() {
		if c.in.suspending.Load() {
			c.drain()
		}
	}
	for _, c := range conns {
		select {
		case <-c.suspension.ended:
		case <-ctx.Done(): // stop waiting, because the connection's disk may hang
		}
	}
	for _, c := range conns {
		select {
		case <-c.suspension.ended:
		default:
			c.abort(ErrServerClosed)
			continue
		}
		if r := c.suspension.result; r != nil {
			if r != c.suspension.from {
				r.Disk = c.suspension.disk.State()
			}
			list = append(list, *r)
		}
	}
	return list
}

// suspend saves a drained connection in c.suspension.result, with a duplicate of its socket. It saves nothing if the
// connection was aborted, because the abort may have dropped replies.
func (c *conn) suspend() {
	if !c.in.suspending.Load() || c.suspension.disk == nil || c.ctx.Err() != nil {
		return
	}
	fd := -1
	err := error(nil)
	if e := c.raw.Control(func(own uintptr) { fd, err = unix.FcntlInt(own, unix.F_DUPFD_CLOEXEC, 0) }); e != nil || err != nil {
		c.log.Warn("nbd connection cannot be suspended", "err", errors.Join(e, err))
		return
	}
	c.suspension.result = &Suspended{Socket: os.NewFile(uintptr(fd), "nbd client"), Info: c.info, Structured: c.structured,
		Contexts: c.contexts, Input: slices.Clone(c.in.take(c.in.buffered()))}
}

// Resume continues a suspended connection in the background, until ctx ends at the latest. It takes ownership of
// from.Socket.
func (s *Server) Resume(ctx context.Context, from Suspended) error {
	c, err := s.readmit(&from)
	if err != nil {
		_ = from.Socket.Close()
		return fmt.Errorf("resume a connection to %q: %w", from.Info.Name, err)
	}
	if err := s.enter(c); err != nil { // enter at once, or many resumed connections would evict each other from the list of handshakes
		c.abort(err)
	}
	go s.runConn(ctx, c) // register has already added the goroutine to s.wg
	return nil
}

func (s *Server) readmit(from *Suspended) (*conn, error) {
	switch _, ok := s.exports.(Resumer); {
	case !ok:
		return nil, errors.ErrUnsupported
	case s.tlsMode == TLSRequire:
		return nil, ErrTLSRequired
	case len(from.Input) > inputBytes || !from.Info.settle():
		return nil, errors.New("its state is damaged")
	}
	sock, err := net.FileConn(from.Socket)
	if err != nil {
		return nil, err
	}
	c, err := s.register(sock, "")
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	c.suspension.from = from
	return c, nil
}

// resume restores a suspended connection's session and reopens its disk, in place of a handshake. If the server is
// suspended again before that succeeds, the saved connection is passed on unchanged.
func (c *conn) resume() error {
	from := c.suspension.from
	c.session = session{info: from.Info, structured: from.Structured, contexts: from.Contexts}
	c.in.w = copy(c.in.buf, from.Input)
	disk, err := c.server.exports.(Resumer).Resume(c.ctx, c.client, from.Disk)
	if err == nil {
		c.use(disk)
		if err = context.Cause(c.ctx); err == nil {
			err = c.server.attach(c)
		}
	}
	if err != nil && c.in.suspending.Load() {
		c.suspension.result = from
	} else {
		_ = from.Socket.Close() // the connection has its own duplicate of the socket
	}
	if err != nil {
		c.unopen()
		return fmt.Errorf("resume: %w", c.ended(err))
	}
	return nil
}
