package peertest

import (
	"bytes"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"
)

// congestionLeast is the bytes that a connection may send at once after a pause: ten packets.
const congestionLeast = 10 * packetBytes

// stream is one direction of a shaped connection. The network's mutex guards it.
type stream struct {
	from, to    *Host
	bufferBytes int       // of the sender, and of the receiver
	unsentMost  int       // see LimitUnsent
	changed     sync.Cond // the reader and the writer wait here

	// congestion is TCP's congestion window in a slow start. It doubles in each round trip in which it is used up, so a queue
	// in the network fills gradually.
	congestion int

	unsent     bytes.Buffer
	underWay   int      // bytes between unsent and received, which still take room in the send buffer
	between    [][]byte // segments that have passed the uplink, and wait for the downlink
	travelling [][]byte // segments that have passed both, and wait for their delay
	received   bytes.Buffer

	writing bool // a Write is under way, and others wait for its end
	closed  bool // by the writer; the reader gets io.EOF after the last byte
	reset   bool // the reader is gone, or a program was killed
}

func newStream(from, to *Host, bufferBytes int) *stream {
	s := &stream{from: from, to: to, bufferBytes: bufferBytes, unsentMost: bufferBytes, congestion: congestionLeast}
	s.changed.L = &from.s.mu
	return s
}

func (s *stream) pair() [2]string { return [2]string{s.from.name, s.to.name} }

// advanceLocked must follow each change that may allow the stream to send, or its ends to continue.
func (s *stream) advanceLocked() {
	s.changed.Broadcast()
	if s.unsent.Len() > 0 {
		s.from.up.offerLocked(atUplink{s})
	}
}

func (s *stream) resetLocked() {
	s.reset = true
	s.unsent.Reset()
	s.changed.Broadcast()
}

// isSilent reports whether the reader can learn nothing from the writer, not even the end of the connection.
func (s *stream) isSilent() bool { return s.from.paused || s.to.paused || s.from.s.cut[s.pair()] }

// atUplink is the feeder of the sender's uplink.
type atUplink struct{ *stream }

func (s atUplink) nextLocked() []byte {
	if s.from.paused || s.to.paused {
		return nil
	}
	if len(s.between) > 1 { // TCP sends no faster than the downlink carries
		return nil
	}
	turn := min(s.from.up.segmentBytes(), s.to.down.segmentBytes()) * (1 + s.from.s.extra[s.pair()])
	n := min(turn, s.unsent.Len(), s.bufferBytes-s.underWay-s.received.Len(), s.congestion-s.underWay)
	if n <= 0 {
		return nil
	}
	s.underWay += n
	return bytes.Clone(s.unsent.Next(n))
}

func (s atUplink) passedLocked(data []byte) {
	if s.from.s.cut[s.pair()] {
		s.underWay -= len(data)
		s.advanceLocked()
		return
	}
	s.between = append(s.between, data)
	s.to.down.offerLocked(atDownlink(s))
}

// atDownlink is the feeder of the receiver's downlink.
type atDownlink struct{ *stream }

func (s atDownlink) nextLocked() []byte {
	if len(s.between) == 0 {
		return nil
	}
	data := s.between[0]
	s.between = s.between[1:]
	return data
}

func (s atDownlink) passedLocked(data []byte) {
	s.travelling = append(s.travelling, data)
	delay := s.from.delay + s.to.delay
	if delay == 0 {
		s.arriveLocked()
		return
	}
	s.advanceLocked()
	time.AfterFunc(delay, func() {
		s.changed.L.Lock()
		defer s.changed.L.Unlock()
		s.arriveLocked()
	})
}

// arriveLocked delivers the oldest segment, so that the order holds even if timers fire together or the delay changes.
func (s *stream) arriveLocked() {
	data := s.travelling[0]
	s.travelling = s.travelling[1:]
	s.congestion = max(congestionLeast, min(s.congestion+len(data), 2*s.underWay))
	s.underWay -= len(data)
	if !s.reset {
		s.received.Write(data)
	}
	s.advanceLocked()
}

// shapedConn is one end of a connection. It is a peer.Backlogger and a peer.UnsentLimiter.
type shapedConn struct {
	of              *Connection
	in, out         *stream
	readBy, writeBy deadline
}

func (c *shapedConn) Read(p []byte) (int, error) {
	s := c.in
	s.changed.L.Lock()
	defer s.changed.L.Unlock()
	for {
		switch {
		case c.out.closed:
			return 0, net.ErrClosed
		case c.readBy.hasPassed():
			return 0, os.ErrDeadlineExceeded
		case s.received.Len() > 0:
			defer s.advanceLocked()
			return s.received.Read(p)
		case s.isSilent():
		case s.reset:
			return 0, &net.OpError{Op: "read", Net: "memory", Err: syscall.ECONNRESET}
		case s.closed && s.unsent.Len()+s.underWay == 0:
			return 0, io.EOF
		}
		s.changed.Wait()
	}
}

func (c *shapedConn) Write(p []byte) (written int, err error) {
	s := c.out
	s.changed.L.Lock()
	defer s.changed.L.Unlock()
	for s.writing {
		s.changed.Wait()
	}
	s.writing = true
	defer s.changed.Broadcast()
	defer func() { s.writing = false }()
	for written < len(p) {
		room := min(s.bufferBytes-s.underWay, s.unsentMost) - s.unsent.Len()
		switch {
		case s.closed:
			return written, net.ErrClosed
		case c.writeBy.hasPassed():
			return written, os.ErrDeadlineExceeded
		case s.reset && !c.in.isSilent():
			return written, &net.OpError{Op: "write", Net: "memory", Err: syscall.EPIPE}
		case room < min(len(p)-written, min(s.bufferBytes, s.unsentMost)/16): // like a kernel, it does not wake the writer for each segment
			s.changed.Wait()
			continue
		}
		n := min(room, len(p)-written)
		s.unsent.Write(p[written : written+n])
		written += n
		s.advanceLocked()
	}
	return written, nil
}

// LimitUnsent does what TCP_NOTSENT_LOWAT does to a socket.
func (c *shapedConn) LimitUnsent(bytes int) {
	c.out.changed.L.Lock()
	defer c.out.changed.L.Unlock()
	c.out.unsentMost = bytes
	c.out.changed.Broadcast()
}

// Backlog returns the speed of the slower of the two links as its rate, whatever other connections take of it.
func (c *shapedConn) Backlog() (unsent, rate int64) {
	s := c.out
	s.changed.L.Lock()
	defer s.changed.L.Unlock()
	rate = s.from.up.rate
	if down := s.to.down.rate; rate == 0 || down != 0 && down < rate {
		rate = down
	}
	return int64(s.unsent.Len()), rate
}

// Close still sends the bytes that have been written, unless the other end is closed too.
func (c *shapedConn) Close() error {
	network := c.out.from.s
	network.mu.Lock()
	defer network.mu.Unlock()
	c.out.closed = true
	c.out.changed.Broadcast()
	c.in.resetLocked()
	c.in.received = bytes.Buffer{}
	if c.in.closed {
		network.conns = slices.DeleteFunc(network.conns, func(other *Connection) bool { return other == c.of })
	}
	return nil
}

func (c *shapedConn) LocalAddr() net.Addr  { return hostAddr(c.out.from.name) }
func (c *shapedConn) RemoteAddr() net.Addr { return hostAddr(c.out.to.name) }

func (c *shapedConn) SetDeadline(t time.Time) error {
	c.readBy.set(t, c.in)
	c.writeBy.set(t, c.out)
	return nil
}

func (c *shapedConn) SetReadDeadline(t time.Time) error {
	c.readBy.set(t, c.in)
	return nil
}

func (c *shapedConn) SetWriteDeadline(t time.Time) error {
	c.writeBy.set(t, c.out)
	return nil
}

type hostAddr string

func (hostAddr) Network() string  { return "memory" }
func (a hostAddr) String() string { return string(a) }

// deadline ends the waits of one end of a stream.
type deadline struct {
	at    time.Time // zero: none
	timer *time.Timer
}

func (d *deadline) hasPassed() bool { return !d.at.IsZero() && !time.Now().Before(d.at) }

func (d *deadline) set(at time.Time, s *stream) {
	s.changed.L.Lock()
	defer s.changed.L.Unlock()
	d.at = at
	if d.timer != nil {
		d.timer.Stop()
	}
	if at.IsZero() {
		return
	}
	d.timer = time.AfterFunc(time.Until(at), func() {
		s.changed.L.Lock()
		defer s.changed.L.Unlock()
		s.changed.Broadcast()
	})
}
