package iscsi

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/portal"
)

// farewellTime is how long a connection remains after one side has closed it, so that the other gets the last bytes.
const farewellTime = 5 * time.Second

var (
	errNotAdmitted = errors.New("a command has come before the login")
	errUnanswered  = errors.New("the kernel's iSCSI target does not finish a command for persistent reservations")
)

// connection joins an initiator to LIO. A reservation command takes the recorder's turn before it goes to LIO, and ends the
// turn before its status goes to the initiator.
type connection struct {
	relay          *relay
	initiator, lio *net.TCPConn
	session        session
	endLogin       func()
	hangUp         func() // ends the copying in both directions, but leaves the connection to LIO open

	mu      sync.Mutex
	command *reservationCommand // nil unless this connection has the turn
}

// reservationCommand is a command that LIO has not answered yet.
type reservationCommand struct {
	task    uint32
	overdue *time.Timer
}

// run copies in both directions, and returns when the connection has ended and no longer has the turn.
func (c *connection) run(ctx context.Context, first pdu) {
	copying, cancel := context.WithCancel(ctx)
	c.hangUp = sync.OnceFunc(func() {
		cancel()
		c.initiator.Close()
		_ = c.lio.SetDeadline(time.Now())
	})
	initiator := portal.SocketOf(copying, c.initiator)
	lio := portal.SocketOf(copying, c.lio)
	requests := stream{from: io.MultiReader(bytes.NewReader(first), initiator), to: lio, session: &c.session,
		stops:  func(p pdu) bool { return p.isLogin() || p.isReservationCommand() },
		handle: func(p pdu) error { return c.handleRequest(copying, p) }}
	replies := stream{from: lio, to: initiator, session: &c.session,
		stops:  func(p pdu) bool { return p.isLogin() || c.isAnswer(p) },
		handle: func(p pdu) error { return c.handleReply(ctx, p) }}

	var directions sync.WaitGroup
	directions.Go(func() { c.copyUntilEnd(requests, c.lio) })
	directions.Go(func() { c.copyUntilEnd(replies, c.initiator) })
	directions.Wait()
	c.hangUp()
	if c.command != nil {
		c.abandonCommand(ctx)
	}
}

// copyUntilEnd tells the receiver when the stream has ended, and bounds the time that the opposite direction may then take.
func (c *connection) copyUntilEnd(s stream, receiver *net.TCPConn) {
	_ = s.run()               // the initiator and LIO report the end of a connection themselves
	_ = receiver.CloseWrite() // fails only for a connection that has ended
	time.AfterFunc(farewellTime, c.hangUp)
}

func (c *connection) handleRequest(ctx context.Context, p pdu) error {
	if p.isLogin() {
		c.session.learn(p)
		return nil
	}
	if !c.session.isAdmitted() { // a stranger must not hold the turn
		return errNotAdmitted
	}
	ctx, cancel := context.WithTimeout(ctx, c.relay.limits.turn)
	defer cancel()
	if err := c.relay.recorder.takeTurn(ctx); err != nil {
		if errors.Is(err, context.DeadlineExceeded) {
			c.warn("an earlier command for persistent reservations has not finished")
		}
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.command = &reservationCommand{task: p.task(), overdue: time.AfterFunc(c.relay.limits.answer, func() {
		c.warn("its command for persistent reservations has got no answer")
		c.hangUp()
	})}
	return nil
}

func (c *connection) warn(reason string) {
	c.relay.log.Warn("closing an initiator's connection", "initiator", c.initiator.RemoteAddr(), "reason", reason)
}

// isAnswer reports whether the PDU ends the command that has the turn.
func (c *connection) isAnswer(p pdu) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.command != nil && p.hasStatus() && p.task() == c.command.task
}

func (c *connection) handleReply(ctx context.Context, p pdu) error {
	if !p.isLogin() {
		return c.endTurn(ctx)
	}
	c.session.learn(p)
	if c.session.isAdmitted() {
		c.endLogin()
		return c.initiator.SetDeadline(time.Time{})
	}
	return nil
}

// endTurn ends the export after an error, because LIO then knows of reservations that the State may lack.
func (c *connection) endTurn(ctx context.Context) error {
	c.mu.Lock()
	c.command.overdue.Stop()
	c.command = nil
	c.mu.Unlock()
	err := c.relay.recorder.endTurn(ctx, "")
	if err != nil {
		c.relay.fail(err)
	}
	return err
}

// abandonCommand ends the turn of a command whose answer has not come. That command may still change the reservations until
// LIO closes the connection, which LIO does only after all the connection's commands have ended.
func (c *connection) abandonCommand(ctx context.Context) {
	c.command.overdue.Stop()
	_ = c.lio.SetDeadline(time.Now().Add(c.relay.limits.closing))
	_, err := io.Copy(io.Discard, c.lio)
	switch {
	case ctx.Err() != nil: // the export has ended, and no command may follow
	case errors.Is(err, os.ErrDeadlineExceeded):
		c.relay.fail(errUnanswered)
	default:
		_ = c.endTurn(ctx) // an error has ended the export
	}
}
