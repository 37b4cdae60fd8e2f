package loopback

import (
	"context"
	"errors"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fair"
)

// Comes from: a TCP listener. Does: checks each connection before the server counts it. Goes to: the server's
// Accept, or a refusal.

const (
	// asideMax bounds the connections that are set aside for a slow check or a refusal, and asidePerUser those of one
	// user. Further ones are closed without an explanation. Connections that Rule.quickCheck admits never count.
	asideMax     = 128
	asidePerUser = 32
	// refusalWait bounds the time for telling a refused client why it is refused.
	refusalWait = 2 * time.Second
	// unknownUser is the uid under which connections are counted whose owner cannot be determined.
	unknownUser = -1
)

// listener filters the connections of a net.Listener by their user. It has one goroutine that accepts, and one for each
// connection that is set aside for a slow check or a refusal. All end with Close.
type listener struct {
	net.Listener
	rule   Rule
	refuse func(net.Conn, error)

	ctx      context.Context
	cancel   context.CancelFunc
	wg       sync.WaitGroup
	admitted chan accepted

	mu    sync.Mutex
	aside fair.Tally // counts the connections that are set aside, by uid
}

type accepted struct {
	conn net.Conn
	err  error
}

// Listen returns a listener that yields only the connections of ln that rule admits, without wrapping them. It calls
// refuse with every other connection and the error of Rule.Check, in a goroutine of its own and under a deadline.
func Listen(ln net.Listener, rule Rule, refuse func(net.Conn, error)) net.Listener {
	l := &listener{Listener: ln, rule: rule, refuse: refuse, admitted: make(chan accepted)}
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
		o, admitted, err := l.rule.quickCheck(conn)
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

// runAside runs the slow check of a connection's user, unless err already refuses the connection. It then passes the
// connection to Accept, or refuses it.
func (l *listener) runAside(conn net.Conn, o owner, err error) {
	defer l.count(o.uid, -1)
	if err == nil {
		err = l.rule.slowCheck(l.ctx, o)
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

// count adds n to the number of a user's connections that are set aside. If that would exceed asideMax or asidePerUser,
// it changes nothing and reports false.
func (l *listener) count(uid, n int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	user := strconv.Itoa(uid)
	if l.aside.All()+n > asideMax || l.aside.Of(user)+n > asidePerUser {
		return false
	}
	l.aside.Add(user, n)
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
