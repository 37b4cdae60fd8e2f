package loopback

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"
)

// Comes from: a TCP listener. Does: checks each connection before the server counts it. Goes to: the server's
// Accept, or a refusal.

const (
	// asideMax bounds the connections that are being examined or refused, and asidePerUser those of one user.
	// Further ones are closed without an explanation. Users that glance admits never count.
	asideMax     = 128
	asidePerUser = 32
	// refusalWait bounds the explanation.
	refusalWait = 2 * time.Second
	// unknownUser stands for the owner of all connections that have none.
	unknownUser = -1
)

// listener has one goroutine that accepts, and one for each connection that is set aside. All end with Close.
type listener struct {
	net.Listener
	rule   Rule
	refuse func(net.Conn, error)

	ctx      context.Context
	cancel   context.CancelFunc
	wg       sync.WaitGroup
	admitted chan accepted

	mu    sync.Mutex
	aside map[int]int // connections, by user
	total int
}

type accepted struct {
	conn net.Conn
	err  error
}

// Listen returns a listener that yields only the connections of ln that rule admits, unwrapped. refuse explains
// the error of Rule.Check to any other; it runs in a goroutine of its own and under a deadline.
func Listen(ln net.Listener, rule Rule, refuse func(net.Conn, error)) net.Listener {
	l := &listener{Listener: ln, rule: rule, refuse: refuse, admitted: make(chan accepted), aside: map[int]int{}}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	l.wg.Go(l.runAccept)
	return l
}

func (l *listener) runAccept() {
	for l.ctx.Err() == nil {
		conn, err := l.Listener.Accept()
		if err != nil {
			l.deliver(accepted{err: err}) // the caller of Accept paces the retries
			continue
		}
		o, admitted, err := l.rule.glance(conn)
		if err != nil {
			o.uid = unknownUser
		}
		switch {
		case admitted:
			l.deliver(accepted{conn: conn})
		case l.count(o.uid, 1):
			l.wg.Go(func() { l.runAside(conn, o, err) })
		default:
			conn.Close()
		}
	}
}

// runAside examines a connection, unless err already refuses it.
func (l *listener) runAside(conn net.Conn, o owner, err error) {
	defer l.count(o.uid, -1)
	if err == nil {
		err = l.rule.examine(l.ctx, o)
	}
	if err == nil {
		l.deliver(accepted{conn: conn})
		return
	}
	defer conn.Close()
	defer context.AfterFunc(l.ctx, func() { conn.Close() })()
	if conn.SetDeadline(time.Now().Add(refusalWait)) == nil {
		l.refuse(conn, err)
	}
}

// count adds n to a user's connections, and reports false if that would exceed a bound.
func (l *listener) count(uid, n int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.total+n > asideMax || l.aside[uid]+n > asidePerUser {
		return false
	}
	l.total += n
	l.aside[uid] += n
	if l.aside[uid] == 0 {
		delete(l.aside, uid)
	}
	return true
}

func (l *listener) deliver(a accepted) {
	select {
	case l.admitted <- a:
	case <-l.ctx.Done():
		if a.conn != nil {
			a.conn.Close()
		}
	}
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	select {
	case a := <-l.admitted:
		return a.conn, a.err
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. It is idempotent.
func (l *listener) Close() error {
	l.cancel()
	err := l.Listener.Close()
	l.wg.Wait()
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}
