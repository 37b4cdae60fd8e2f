package peertest

import (
	"cmp"
	"context"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"
)

// socketBytes is the default of Shaped.SocketBytes, and the most that Linux gives a connection's sender.
const socketBytes = 4 << 20

// Shaped is a network in memory in which all connections of a host share an uplink and a downlink of limited speed. A
// host's name is the address at which it listens. The zero value has no hosts.
//
// Bytes go this way, in segments of a few milliseconds:
//
//	Write → send buffer → the sender's uplink → the receiver's downlink → delay → receive buffer → Read
//
// Nothing is lost or sent twice, except by Cut, so the bytes that a host counts are those that its programs have written.
type Shaped struct {
	// SocketBytes is the size of each connection's send buffer, and of its receive buffer. Write waits while the send
	// buffer is full. 0 means 4 MiB. It must be set before the first connection.
	SocketBytes int

	net Net

	mu    sync.Mutex // guards the fields below, and all hosts, shapers and streams
	hosts map[string]*Host
	conns []*Connection // that at least one end has open
	cut   map[[2]string]bool
	extra map[[2]string]int // segments that a connection sends in its turn, beyond the first
}

// Host is one host's peer.Net.
type Host struct {
	s        *Shaped
	name     string
	up, down shaper
	delay    time.Duration
	paused   bool
	killed   bool
}

// Connection is a connection between two hosts, as an observer of the network sees it.
type Connection struct {
	From, To string // From has dialled
	ends     [2]*shapedConn
}

// Host returns a host, which is new unless it has been asked for before. A new one sends and receives at any speed.
func (s *Shaped) Host(name string) *Host {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hosts == nil {
		s.hosts, s.cut, s.extra = map[string]*Host{}, map[[2]string]bool{}, map[[2]string]int{}
	}
	if s.hosts[name] == nil {
		s.hosts[name] = &Host{s: s, name: name, up: shaper{mu: &s.mu}, down: shaper{mu: &s.mu}}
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

// Connections returns the connections that neither end has closed.
func (s *Shaped) Connections() []*Connection {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.conns), func(c *Connection) bool { return c.ends[0].out.closed || c.ends[1].out.closed })
}

// SetRate sets how many bytes the host sends in a second. 0 means any number.
func (h *Host) SetRate(rate int64) {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	h.up.rate = rate
}

// SetRates sets how many bytes the host sends, and how many it receives, in a second. 0 means any number.
func (h *Host) SetRates(up, down int64) {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	h.up.rate, h.down.rate = up, down
}

// SetQueue gives the host's uplink and its downlink each a queue that holds the bytes of that much time, as a modem has.
// The bytes of all connections wait there in the order of their arrival, so a busy connection delays a quiet one.
func (h *Host) SetQueue(d time.Duration) {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	h.up.holds, h.down.holds = d, d
}

// SetDelay sets how long bytes travel between the host and the middle of the network, each way.
func (h *Host) SetDelay(d time.Duration) {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	h.delay = d
}

// Pause holds back the bytes to and from the host until Resume, as if the host hung or had lost its power. Nobody is
// told, and send buffers fill up. Bytes that have left their send buffer still arrive.
func (h *Host) Pause() {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	h.paused = true
}

// Resume ends a Pause.
func (h *Host) Resume() {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	h.paused = false
	for _, c := range h.s.conns {
		c.ends[0].out.advanceLocked()
		c.ends[1].out.advanceLocked()
	}
}

// Kill resets the host's connections and refuses new ones, as its kernel does once the program has been killed.
func (h *Host) Kill() {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	h.killed = true
	for _, c := range h.s.conns {
		if c.From == h.name || c.To == h.name {
			c.ends[0].out.resetLocked()
			c.ends[1].out.resetLocked()
		}
	}
}

// Sent returns how many bytes have left the host.
func (h *Host) Sent() int64 {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	return h.up.passed
}

// Received returns how many bytes have reached the host.
func (h *Host) Received() int64 {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	return h.down.passed
}

// Listen is part of peer.Net.
func (h *Host) Listen(ctx context.Context, addr string) (net.Listener, error) {
	return h.s.net.Listen(ctx, addr)
}

// Dial is part of peer.Net. It takes a round trip, and gets no answer if it begins while either host is paused.
func (h *Host) Dial(ctx context.Context, addr string) (net.Conn, error) {
	to := h.s.Host(addr)
	h.s.mu.Lock()
	roundTrip, silent, refused := 2*(h.delay+to.delay), h.paused || to.paused, h.killed || to.killed
	h.s.mu.Unlock()
	if silent || roundTrip > 0 {
		var answer <-chan time.Time
		if !silent {
			answer = time.After(roundTrip)
		}
		select {
		case <-answer:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	if refused {
		return nil, &net.OpError{Op: "dial", Net: "memory", Err: syscall.ECONNREFUSED}
	}
	return h.s.net.dial(ctx, addr, func() (net.Conn, net.Conn) { return h.s.connect(h, to) })
}

// connect returns the two ends of a new connection.
func (s *Shaped) connect(from, to *Host) (net.Conn, net.Conn) {
	size := cmp.Or(s.SocketBytes, socketBytes)
	there, back := newStream(from, to, size), newStream(to, from, size)
	c := &Connection{From: from.name, To: to.name}
	c.ends = [2]*shapedConn{{of: c, in: back, out: there}, {of: c, in: there, out: back}}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conns = append(s.conns, c)
	return c.ends[0], c.ends[1]
}
