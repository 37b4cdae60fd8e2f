package admin

import (
	"net"
	"slices"
	"sync"
)

// Comes from: an address that anybody may reach. Does: keeps the number of its
// connections bounded. Goes to: the HTTP server behind it.

// boundedListener keeps at most max connections open and closes the oldest to admit another. A scrape takes
// milliseconds, and idle connections must not lock others out. Unbounded, they could use up the file
// descriptors, and the journal fails if it cannot create a file.
type boundedListener struct {
	net.Listener
	max int

	mu   sync.Mutex
	open []*boundedConn // the open connections, oldest first
}

// boundedConn is a connection of a boundedListener.
type boundedConn struct {
	net.Conn
	of *boundedListener
}

// Accept implements net.Listener.
func (l *boundedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &boundedConn{conn, l}
	var oldest *boundedConn
	l.mu.Lock()
	if len(l.open) == l.max {
		oldest = l.open[0]
	}
	l.open = append(l.open, c)
	l.mu.Unlock()
	if oldest != nil {
		_ = oldest.Close() // an error only means that the connection is closed already
	}
	return c, nil
}

// NetConn returns the connection that c wraps.
func (c *boundedConn) NetConn() net.Conn { return c.Conn }

// Close implements net.Conn.
func (c *boundedConn) Close() error {
	c.of.mu.Lock()
	c.of.open = slices.DeleteFunc(c.of.open, func(o *boundedConn) bool { return o == c })
	c.of.mu.Unlock()
	return c.Conn.Close()
}
