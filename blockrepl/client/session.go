package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// Comes from: a Disk's calls, as requests. Does: keeps one connection to one server, sends and receives on
// it, and resends unanswered requests on the next. Goes to: failover.go, which picks the server, and
// flight.go, which picks the requests.

const (
	// requestsMax bounds a disk's outstanding requests; further ones wait. At pieceBytes each they total 64
	// MiB, the server's limit per connection.
	requestsMax = 128
	// disconnectTimeout bounds how long Close waits for a clean disconnect.
	disconnectTimeout = 200 * time.Millisecond
	// silenceMin is the minimum of Opener.Silence.
	silenceMin = 10 * time.Millisecond
	// checkEvery is the longest interval between checks for a silent server.
	checkEvery = 125 * time.Millisecond
)

// session is an open disk across reconnects. Its run goroutine ends on close or a final error; it starts two
// goroutines per connection and waits for them.
type session struct {
	as     Opener
	volume string
	given  []Addr
	known  ServerList

	ctx    context.Context // canceled by close
	stop   context.CancelFunc
	opened chan struct{} // closed after the first attach
	ended  chan struct{} // closed when run has returned and err is set
	slots  chan struct{} // semaphore: one slot per outstanding request
	wake   chan struct{} // wakes the sender

	tenure   *Tenure          // owned by run; unused if the disk is read-only
	resolved nbdclient.Export // owned by run: the state that the first server resolved Opener.At to
	lookout  Lookout          // owned by run

	mu       sync.Mutex // guards the fields below; never held while blocking
	flight   flight
	failover failover
	size     int64 // the largest size that a server has reported
	err      error // the error that ended the session; never cleared
}

func newSession(o Opener, volume string, addrs []Addr) *session {
	if o.Client == "" {
		o.Client = identity()
	}
	if o.Silence <= 0 {
		o.Silence = defaultSilence
	}
	o.Silence = max(o.Silence, silenceMin)
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	o.Log = o.Log.With("volume", volume)
	o.ReadOnly = o.ReadOnly || o.Stale || o.At != "" || o.Backup
	if m, err := ParseMoment(o.At, time.Now()); err == nil {
		o.At = m.String() // pin a relative time, so that reconnects see the same moment
	}
	s := &session{as: o, volume: volume, given: addrs, opened: make(chan struct{}), ended: make(chan struct{}), slots: make(chan struct{}, requestsMax),
		wake: make(chan struct{}, 1), failover: newFailover(addrs, 0, o.Silence)}
	s.tenure = NewTenure(o.Takeover)
	s.tenure.Warn = func(text string) { o.Log.Warn("volume is opened with a caveat", "client", o.Client, "reason", text) }
	s.lookout = Lookout{As: o, Volume: volume}
	s.ctx, s.stop = context.WithCancel(context.Background())
	go s.run()
	return s
}

// close ends the session; requests under way end with os.ErrClosed.
func (s *session) close() {
	s.stop()
	<-s.ended
}

// submit queues a request. It blocks while requestsMax are outstanding.
func (s *session) submit(ctx context.Context, r *request) error {
	select {
	case s.slots <- struct{}{}:
	case <-ctx.Done():
		return s.waitError(ctx)
	case <-s.ended:
		return s.err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		<-s.slots
		return s.err
	}
	s.flight.unsent = append(s.flight.unsent, r)
	s.awake()
	return nil
}

// wait returns a request's result. If ctx ends first, it abandons the request.
func (s *session) wait(ctx context.Context, r *request) error {
	select {
	case <-r.done:
		return r.Err
	case <-ctx.Done():
		s.leave(r)
		return s.waitError(ctx)
	}
}

func (s *session) leave(r *request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.flight.leave(r) {
		s.settle(r)
	}
}

// waitError wraps ctx.Err() with the reason for the wait.
func (s *session) waitError(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if why := s.failover.reason(); why != nil {
		return fmt.Errorf("%w; no server serves it (%w)", ctx.Err(), why)
	}
	return fmt.Errorf("%w; %s has not answered yet", ctx.Err(), s.failover.server())
}

// settle completes requests that were removed from the flight. The caller holds mu.
func (s *session) settle(list ...*request) {
	for _, r := range list {
		close(r.done)
		<-s.slots
	}
}

func (s *session) awake() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// run attaches the disk at one server after another.
func (s *session) run() {
	defer close(s.ended)
	logged := ""
	for {
		s.mu.Lock()
		server := s.failover.server()
		patience := s.failover.patience()
		s.mu.Unlock()
		why := s.serveAt(server, patience)
		if s.ctx.Err() != nil {
			s.end(os.ErrClosed)
			return
		}
		s.mu.Lock()
		s.failover.use(s.known.With(s.given))
		served := s.failover.serving
		wait, final := s.failover.lost(time.Now(), why, rand.Float64())
		reason := s.failover.reason().Error()
		s.mu.Unlock()
		switch {
		case final != nil:
			s.end(final)
			return
		case served:
			logged = ""
			s.as.Log.Info("connection lost; trying the next server", "addr", server, "reason", why)
		case wait > 0 && reason != logged: // all servers have failed in this round; log each new reason once
			logged = reason
			s.as.Log.Warn("no server serves the volume yet; the client keeps trying", "reason", reason)
		}
		pause(s.ctx, wait)
	}
}

// end fails all current and future requests with err.
func (s *session) end(err error) {
	s.stop()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = err
	all := s.flight.end()
	for _, r := range all {
		r.Err = err
	}
	s.settle(all...)
}

// serveAt attaches to a server and runs requests there until the connection is lost. It returns the cause.
func (s *session) serveAt(server Addr, patience time.Duration) error {
	conn, err := s.as.dial(s.ctx, server, patience, s.attach)
	if err != nil {
		return err
	}
	s.mu.Lock()
	first := !s.failover.open
	s.failover.attached()
	s.size = max(s.size, conn.Export.Size)
	s.mu.Unlock()
	if first {
		close(s.opened)
	}
	s.as.Log.Info("volume is attached", "addr", server, "client", s.as.Client)
	if s.as.Backup {
		s.lookout.As.At = s.moment()
	} else {
		s.known.Follow(&s.as, s.volume, server)
	}
	defer s.known.Close()

	quit := make(chan struct{})
	ends := make(chan error, 2)
	var both sync.WaitGroup
	both.Go(func() { ends <- s.send(conn, quit) })
	both.Go(func() { ends <- s.receive(conn) })
	err = s.watch(server, ends)
	close(quit)
	if s.ctx.Err() != nil { // the disk is closing: wait briefly for the server to finish its requests and hang up
		cutOff := time.AfterFunc(disconnectTimeout, func() { conn.Close() })
		both.Wait()
		cutOff.Stop()
	}
	conn.Close()
	both.Wait()

	s.mu.Lock()
	defer s.mu.Unlock()
	s.settle(s.flight.cut()...)
	return err
}

// watch waits until sender or receiver ends, the server is silent, or the disk is closed.
func (s *session) watch(server Addr, ends <-chan error) error {
	tick := time.NewTicker(min(s.as.Silence/8, checkEvery))
	defer tick.Stop()
	defer s.lookout.Close()
	s.lookout.Token = s.tenure.Token()
	for {
		var now time.Time
		select {
		case err := <-ends:
			return err
		case <-s.ctx.Done():
			return s.ctx.Err()
		case <-s.lookout.Answered():
			now = time.Now()
		case now = <-tick.C:
		}
		s.mu.Lock()
		silent := s.flight.overdue(now, s.as.Silence)
		waits := len(s.flight.out) > 0
		served := s.flight.served
		s.mu.Unlock()
		if silent {
			return fmt.Errorf("%w to a request", errSilent)
		}
		s.lookout.Servers = s.known.With(s.given)
		if next := s.lookout.Look(now, server, waits, served); next != "" && next != server {
			s.mu.Lock()
			s.failover.prefer = next
			s.mu.Unlock()
			return fmt.Errorf("%w, while %s serves the volume", errSilent, next)
		}
	}
}

// send sends requests until quit is closed.
func (s *session) send(conn *nbdclient.Conn, quit <-chan struct{}) error {
	for {
		s.mu.Lock()
		r := s.flight.next(time.Now())
		s.mu.Unlock()
		if r != nil {
			if err := conn.Send(&r.Request); err != nil {
				return err
			}
			continue
		}
		if err := conn.Flush(); err != nil {
			return err
		}
		select {
		case <-s.wake:
		case <-quit:
			if s.ctx.Err() == nil {
				return nil
			}
			return conn.Disconnect()
		}
	}
}

// receive reads replies until the connection ends.
func (s *session) receive(conn *nbdclient.Conn) error {
	for {
		answer, err := conn.Recv()
		if err != nil {
			return err
		}
		s.mu.Lock()
		if err = s.retryReason(answer, conn.Export.Size); err == nil {
			s.failover.answered()
			s.answer(answer)
		}
		s.mu.Unlock()
		if err != nil {
			return err
		}
	}
}

// retryReason returns an error if the reply must be ignored and the request resent on another connection.
func (s *session) retryReason(r *nbdclient.Request, size int64) error {
	switch {
	case errors.Is(r.Err, syscall.ESHUTDOWN):
		return r.Err
	case r.Err != nil && r.Off+r.Len > size && r.Off+r.Len <= s.size:
		return fmt.Errorf("still has the volume's old size (%w)", r.Err)
	}
	return nil
}

// answer completes the request that a reply belongs to. The caller holds mu.
func (s *session) answer(answer *nbdclient.Request) {
	for _, r := range s.flight.out {
		if &r.Request == answer {
			s.flight.answered(r)
			s.settle(r)
			if len(s.flight.unsent) > 0 {
				s.awake() // a write that overlaps the answered one may be waiting to be sent
			}
			return
		}
	}
}

// pause waits for d, or until ctx ends.
func pause(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
}
