// Package peertest has a network in memory for tests of links, alone or of whole servers. It works in a
// testing/synctest bubble.
package peertest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
)

// Net is a peer.Net. The zero value has no listeners.
type Net struct {
	mu        sync.Mutex
	listeners map[string]*listener
}

type listener struct {
	n     *Net
	addr  string
	conns chan net.Conn
	done  chan struct{}
	once  sync.Once
}

// Listen takes connections to addr, which may be any text.
func (n *Net) Listen(_ context.Context, addr string) (net.Listener, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := &listener{n: n, addr: addr, conns: make(chan net.Conn), done: make(chan struct{})}
	if n.listeners == nil {
		n.listeners = map[string]*listener{}
	}
	n.listeners[addr] = l
	return l, nil
}

// Dial waits until the connection is accepted.
func (n *Net) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return n.dial(ctx, addr, net.Pipe)
}

// dial is Dial with the ends that pipe makes: the dialler's, and the listener's.
func (n *Net) dial(ctx context.Context, addr string, pipe func() (net.Conn, net.Conn)) (net.Conn, error) {
	n.mu.Lock()
	l := n.listeners[addr]
	n.mu.Unlock()
	if l == nil {
		// The same error type as a TCP dial returns.
		return nil, &net.OpError{Op: "dial", Net: "memory", Err: fmt.Errorf("nobody listens at %s", addr)}
	}
	ours, theirs := pipe()
	select {
	case l.conns <- theirs:
		return ours, nil
	case <-l.done:
	case <-ctx.Done():
	}
	return nil, errors.Join(ours.Close(), theirs.Close(), errors.New("nobody accepts"))
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.once.Do(func() {
		close(l.done)
		l.n.mu.Lock()
		defer l.n.mu.Unlock()
		if l.n.listeners[l.addr] == l {
			delete(l.n.listeners, l.addr)
		}
	})
	return nil
}

func (l *listener) Addr() net.Addr { return &net.UnixAddr{Name: l.addr} }
