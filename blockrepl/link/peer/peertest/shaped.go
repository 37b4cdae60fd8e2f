package peertest

import (
	"context"
	"net"
	"sync"
	"time"
)

const (
	// socketBytes is how many bytes a shaped connection takes before Write waits.
	socketBytes = 4 << 20
	// segmentBytes is how many bytes a connection sends before the others of its host have their turn.
	segmentBytes = 16 << 10
)

// Shaped is a network in memory in which all connections of a host share an uplink of limited speed. A host's name is
// the address at which it listens. The zero value has no hosts.
type Shaped struct {
	net Net

	mu    sync.Mutex
	hosts map[string]*Host
	cut   map[[2]string]bool
	extra map[[2]string]int // segments that a connection sends in its turn, beyond the first
}

// Host is one host's peer.Net.
type Host struct {
	s    *Shaped
	name string
	turn chan struct{} // capacity 1; held while a segment leaves

	rate, sent int64 // guarded by s.mu
}

// Host returns a host, which is new unless it has been asked for before. A new one sends at any speed.
func (s *Shaped) Host(name string) *Host {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hosts == nil {
		s.hosts, s.cut, s.extra = map[string]*Host{}, map[[2]string]bool{}, map[[2]string]int{}
	}
	if s.hosts[name] == nil {
		s.hosts[name] = &Host{s: s, name: name, turn: make(chan struct{}, 1)}
	}
	return s.hosts[name]
}

// Cut loses all bytes from one host to another from now on, and neither host is told.
func (s *Shaped) Cut(from, to string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cut[[2]string{from, to}] = true
}

// Favour makes the connections from one host to another take times as much of its uplink as its others, as TCP may.
func (s *Shaped) Favour(from, to string, times int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.extra[[2]string{from, to}] = times - 1
}

// SetRate sets how many bytes the host sends in a second.
func (h *Host) SetRate(rate int64) {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	h.rate = rate
}

// Sent returns how many bytes have left the host.
func (h *Host) Sent() int64 {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	return h.sent
}

// Listen is part of peer.Net.
func (h *Host) Listen(ctx context.Context, addr string) (net.Listener, error) {
	return h.s.net.Listen(ctx, addr)
}

// Dial is part of peer.Net.
func (h *Host) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return h.s.net.dial(ctx, addr, func() (net.Conn, net.Conn) {
		ours, theirs := net.Pipe()
		return h.shape(ours, addr), h.s.Host(addr).shape(theirs, h.name)
	})
}

// shapedConn is one end of a connection. It is a peer.Backlogger.
type shapedConn struct {
	net.Conn
	host    *Host
	to      string
	ended   chan struct{} // closed when err is set
	changed sync.Cond     // on the network's mu, which guards the fields below

	unsent []byte
	err    error
}

func (h *Host) shape(end net.Conn, to string) net.Conn {
	c := &shapedConn{Conn: end, host: h, to: to, ended: make(chan struct{})}
	c.changed.L = &h.s.mu
	go c.runSender()
	return c
}

func (c *shapedConn) Write(p []byte) (int, error) {
	c.changed.L.Lock()
	defer c.changed.L.Unlock()
	for c.err == nil && len(c.unsent) >= socketBytes {
		c.changed.Wait()
	}
	if c.err != nil {
		return 0, c.err
	}
	c.unsent = append(c.unsent, p...)
	c.changed.Broadcast()
	return len(p), nil
}

func (c *shapedConn) Backlog() (unsent, rate int64) {
	c.changed.L.Lock()
	defer c.changed.L.Unlock()
	return int64(len(c.unsent)), c.host.rate
}

func (c *shapedConn) Close() error {
	c.fail(net.ErrClosed)
	return c.Conn.Close()
}

func (c *shapedConn) fail(err error) {
	c.changed.L.Lock()
	defer c.changed.L.Unlock()
	if c.err == nil {
		c.err = err
		close(c.ended)
	}
	c.changed.Broadcast()
}

// runSender moves the written bytes to the other end, until the connection fails or is closed.
func (c *shapedConn) runSender() {
	for {
		segment, takes, lost := c.nextSegment()
		if segment == nil {
			return
		}
		c.host.turn <- struct{}{}
		select {
		case <-time.After(takes):
		case <-c.ended:
		}
		<-c.host.turn
		if lost {
			continue
		}
		if _, err := c.Conn.Write(segment); err != nil {
			c.fail(err)
		}
	}
}

// nextSegment waits for bytes to send. It returns nil once the connection has ended.
func (c *shapedConn) nextSegment() (segment []byte, takes time.Duration, lost bool) {
	h := c.host
	c.changed.L.Lock()
	defer c.changed.L.Unlock()
	for c.err == nil && len(c.unsent) == 0 {
		c.changed.Wait()
	}
	if c.err != nil {
		return nil, 0, false
	}
	n := min(len(c.unsent), segmentBytes*(1+h.s.extra[[2]string{h.name, c.to}]))
	segment, c.unsent = c.unsent[:n], c.unsent[n:]
	c.changed.Broadcast()
	h.sent += int64(n)
	if h.rate > 0 {
		takes = time.Duration(n) * time.Second / time.Duration(h.rate)
	}
	return segment, takes, h.s.cut[[2]string{h.name, c.to}]
}
