package nbd

import (
	"cmp"
	"container/list"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/memory"
)

// Options configure a Server.
type Options struct {
	Exports Exports      // required
	Logger  *slog.Logger // nil = slog.Default()
	TLSMode TLSMode
	// TLS has the server's certificate and, with ClientAuth and ClientCAs, the requirements for clients' certificates. A MinVersion of 0 means
	// TLS 1.2.
	TLS    *tls.Config
	Limits Limits
}

// Server serves NBD connections. Close or Shutdown ends its goroutines.
type Server struct {
	exports        Exports
	log            *slog.Logger
	tlsMode        TLSMode
	tls            atomic.Pointer[tlsSetup] // the TLS configuration for new handshakes; nil if TLS is off
	limits         Limits
	budget         *memory.Pool
	logLimit       logLimit // limits the log lines about refusals and abnormal ends
	attachLogLimit logLimit // limits the log lines about clients that attach and leave

	ctx    context.Context // the parent of all connections' contexts
	cancel context.CancelCauseFunc
	wg     sync.WaitGroup // counts the connections' goroutines
	reaper sync.WaitGroup
	nextID atomic.Uint64

	accepted, refused atomic.Uint64

	mu         sync.Mutex
	closing    bool
	reaping    bool
	listeners  map[net.Listener]struct{}
	conns      map[*conn]*connState
	handshakes *list.List // the connections (*conn) that are still negotiating, the oldest first
	clients    int        // conns that are opening or attached
}

// connState is the server's state for a connection. Guarded by Server.mu.
type connState struct {
	waiting  *list.Element // the connection's element in handshakes; nil once it opens or has opened an export
	attached bool          // the connection is in the transmission phase
	sample   sample        // the reaper's last counts for the connection
}

// NewServer returns a server, or an error if the options are invalid. It starts no goroutine before the first
// connection.
func NewServer(o Options) (*Server, error) {
	if o.Exports == nil {
		return nil, errors.New("nbd: new server: no exports")
	}
	l, err := o.Limits.withDefaults()
	if err != nil {
		return nil, fmt.Errorf("nbd: new server: %w", err)
	}
	setup, err := serverTLS(o.TLSMode, o.TLS)
	if err != nil {
		return nil, fmt.Errorf("nbd: new server: %w", err)
	}
	s := &Server{
		exports: o.Exports, log: cmp.Or(o.Logger, slog.Default()), tlsMode: o.TLSMode, limits: l,
		listeners: map[net.Listener]struct{}{}, conns: map[*conn]*connState{}, handshakes: list.New(),
	}
	s.tls.Store(setup)
	s.budget = memory.NewPool(l.MaxBytes)
	s.logLimit.tokens = logBurst
	s.attachLogLimit.tokens = logBurst
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	return s, nil
}

// Serve accepts connections from ln until ctx ends or the server is shut down or closed; it always closes ln. When ctx
// ends, the connections that came through ln are closed without a reply; use Shutdown to let them finish. The error is
// ErrServerClosed, the cause of ctx, or the listener's error.
func (s *Server) Serve(ctx context.Context, ln net.Listener) error {
	if err := s.addListener(ln); err != nil {
		_ = ln.Close()
		return err
	}
	defer s.removeListener(ln)
	stop := context.AfterFunc(ctx, func() { _ = ln.Close() })
	defer stop()
	name := ln.Addr().Network() + ":" + ln.Addr().String()
	pause := time.Duration(0)
	for {
		sock, err := ln.Accept()
		switch {
		case err == nil:
			pause = 0
			tune(sock, s.limits.KeepAlive)
			if c, err := s.register(sock, name); err == nil {
				go s.runConn(ctx, c) // register has already added the goroutine to s.wg
			}
			continue
		case ctx.Err() != nil:
			return fmt.Errorf("serve %s: %w", name, context.Cause(ctx))
		case s.isClosing():
			return ErrServerClosed
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("serve %s: %w", name, err)
		}
		// Out of file descriptors or memory. Existing connections continue, and will free some.
		pause = backoff.Between(5*time.Millisecond, acceptRetryMax).Next(pause)
		s.log.Error("accept failed, retrying", "listener", name, "err", err, "pause", pause)
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		case <-s.ctx.Done():
		}
	}
}

// ServeConn serves one connection to its end and closes it. When ctx ends it is closed without a reply.
func (s *Server) ServeConn(ctx context.Context, sock net.Conn) error {
	c, err := s.register(sock, "")
	if err != nil {
		return err
	}
	s.runConn(ctx, c)
	return nil
}

// register adds a new connection to the server, or closes sock if the server is closing. If too many connections are
// negotiating, it evicts an old one, since a real client finishes within milliseconds.
func (s *Server) register(sock net.Conn, listener string) (*conn, error) {
	c := newConn(s, sock, listener)
	c.out.init(sock, c.raw, c.quota, c.abort)
	s.mu.Lock()
	if s.closing {
		s.mu.Unlock()
		c.cancel(ErrServerClosed)
		_ = sock.Close()
		return nil, ErrServerClosed
	}
	s.accepted.Add(1)
	var victim *conn
	if s.handshakes.Len() >= s.limits.MaxHandshakes {
		victim = s.handshakes.Remove(s.handshakeToEvictLocked()).(*conn)
		s.conns[victim].waiting = nil
	}
	s.conns[c] = &connState{waiting: s.handshakes.PushBack(c)}
	s.wg.Add(1)
	if !s.reaping {
		s.reaping = true
		s.reaper.Go(s.runReaper)
	}
	s.mu.Unlock()
	if victim != nil {
		s.refused.Add(1)
		victim.abort(fmt.Errorf("more than %d connections are negotiating: %w", s.limits.MaxHandshakes, ErrLimit))
	}
	return c, nil
}

// handshakeToEvictLocked returns the oldest handshake of the address that has the most, so that one host's flood ends
// only its own connections.
func (s *Server) handshakeToEvictLocked() *list.Element {
	addr := func(e *list.Element) string { return e.Value.(*conn).client.Addr }
	counts := map[string]int{}
	victim, most := s.handshakes.Front(), 0
	for e := s.handshakes.Back(); e != nil; e = e.Prev() {
		counts[addr(e)]++
		if counts[addr(e)] >= most {
			victim, most = e, counts[addr(e)]
		}
	}
	return victim
}

// runConn serves a registered connection until it ends, and then removes it from the server.
func (s *Server) runConn(ctx context.Context, c *conn) {
	defer s.wg.Done()
	stop := context.AfterFunc(ctx, func() { c.abort(context.Cause(ctx)) })
	defer stop()
	c.serve()
	s.mu.Lock()
	defer s.mu.Unlock()
	if w := s.conns[c].waiting; w != nil {
		s.handshakes.Remove(w)
	}
	delete(s.conns, c)
}

// enter counts a connection as a client before it opens an export, or returns ErrLimit if there are too many. The
// connection leaves the list of handshakes, so it is not evicted during a slow open.
func (s *Server) enter(c *conn) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.conns[c]
	switch {
	case s.closing:
		return ErrServerClosed
	case st.waiting == nil:
		return fmt.Errorf("open: %w", ErrLimit) // register has just evicted this connection
	case s.clients >= s.limits.MaxClients:
		s.refused.Add(1)
		return fmt.Errorf("%d clients have an export open: %w", s.clients, ErrLimit)
	}
	s.handshakes.Remove(st.waiting)
	st.waiting = nil
	s.clients++
	return nil
}

// attach marks a connection as being in the transmission phase, so that Shutdown lets it finish its requests.
func (s *Server) attach(c *conn) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing {
		return ErrServerClosed
	}
	s.conns[c].attached = true
	return nil
}

// leave stops counting a connection as a client, and puts it back in the list of handshakes, because it may continue
// negotiating.
func (s *Server) leave(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.conns[c]
	if st.waiting != nil {
		return // the connection is still in its handshake, and was not counted as a client
	}
	s.clients--
	st.attached = false
	st.waiting = s.handshakes.PushBack(c)
}

// Shutdown ends the server gracefully. It stops accepting connections and reading requests, answers the requests that
// were read, and then closes the connections. If ctx ends first, Shutdown drops the remaining requests without a reply
// and returns the error of ctx; clients resend the unanswered requests.
func (s *Server) Shutdown(ctx context.Context) error {
	for _, c := range s.stop() {
		c.drain()
	}
	done := make(chan struct{})
	go func() { s.wg.Wait(); close(done) }()
	select {
	case <-done:
		s.cancel(ErrServerClosed)
		s.reaper.Wait()
		return nil
	case <-ctx.Done():
	}
	s.abortAll()
	<-done
	s.reaper.Wait()
	return fmt.Errorf("shut down nbd server: %w", ctx.Err())
}

// Close ends the server at once: every connection is closed without a reply. It returns when their goroutines have ended.
// Idempotent.
func (s *Server) Close() error {
	s.stop()
	s.abortAll()
	s.wg.Wait()
	s.reaper.Wait()
	return nil
}

// stop closes the listeners and the connections that are not in transmission, and returns the others.
func (s *Server) stop() []*conn {
	s.mu.Lock()
	s.closing = true
	var attached, rest []*conn
	for c, st := range s.conns {
		if st.attached {
			attached = append(attached, c)
		} else {
			rest = append(rest, c)
		}
	}
	for ln := range s.listeners {
		_ = ln.Close() // Serve notices the closed listener, and returns ErrServerClosed
	}
	s.mu.Unlock()
	for _, c := range rest {
		c.abort(ErrServerClosed)
	}
	return attached
}

func (s *Server) abortAll() {
	s.cancel(ErrServerClosed)
	s.mu.Lock()
	all := slices.Collect(maps.Keys(s.conns))
	s.mu.Unlock()
	for _, c := range all {
		c.abort(ErrServerClosed)
	}
}

func (s *Server) isClosing() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.closing
}

func (s *Server) addListener(ln net.Listener) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing {
		return ErrServerClosed
	}
	s.listeners[ln] = struct{}{}
	return nil
}

func (s *Server) removeListener(ln net.Listener) {
	_ = ln.Close() // already closed in most cases
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.listeners, ln)
}

// Stats returns the server's current counters, and those of each connection that has an export open.
func (s *Server) Stats() Stats {
	s.mu.Lock()
	st := Stats{Handshakes: s.handshakes.Len(), Accepted: s.accepted.Load(), Refused: s.refused.Load()}
	for c, cs := range s.conns {
		if cs.attached {
			st.Conns = append(st.Conns, c.snapshot())
		}
	}
	s.mu.Unlock()
	st.BudgetBytes = s.budget.Free()
	slices.SortFunc(st.Conns, func(a, b ConnStats) int { return cmp.Compare(a.ID, b.ID) })
	return st
}
