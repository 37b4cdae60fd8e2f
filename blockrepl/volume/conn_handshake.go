package volume

import (
	"context"
	"fmt"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
)

// Comes from: a new connection, and its first request to attach. Does: notes when the connection was opened, and refuses
// its first write or its takeover if a later connection has attached meanwhile. Goes to: conn_attach.go.

// First describes a connection that has never attached.
type First struct {
	// Takeover is set if the connection attaches during its handshake. Took is then at least the time from the server's
	// greeting until Connect returned.
	Takeover bool          `json:",omitempty"`
	Took     time.Duration `json:",omitempty"`
	// Greeted is the time of the greeting by the wall clock of the server that greeted, in ns since 1970, or 0.
	Greeted int64 `json:",omitempty"`
}

// FirstTakeover describes a connection that takes the volume over. Call it after Connect has returned.
func FirstTakeover(greeted time.Time) First {
	return First{Takeover: true, Took: time.Since(greeted), Greeted: greeted.UnixNano()}
}

// greetingSlack bounds how far a door's wall clock can move the moment of a greeting. So a clock that is ahead lets a
// delayed takeover win only against a connection that was opened within this time after it.
const greetingSlack = 250 * time.Millisecond

// greeting returns the moment at which the client was greeted. Connect has returned at connected, and wall is this
// server's wall clock at now.
//
// Took needs no common clock, but gives too early a moment, because it includes the way of the answer to a door. A
// connection that attached just before the greeting would count as a later one. So the wall clocks refine that moment.
func (f *First) greeting(connected, now replica.Time, wall time.Time) replica.Time {
	earliest := connected.Add(-f.Took)
	byWall := now.Add(-wall.Sub(time.Unix(0, f.Greeted)))
	if byWall < earliest || byWall > min(connected, earliest.Add(greetingSlack)) {
		return earliest
	}
	return byWall
}

// hangUpWait is how long the first write of an overtaken connection waits for a hang-up that may follow it in the
// network. It is shorter than the stall after which a door looks for another member.
const hangUpWait = 500 * time.Millisecond

// clockRoute reads a server's wall clock, in ns since 1970. Unlike the route by which `status` compares clocks, it also
// works without TLS, as the fence must.
var clockRoute = relay.Route[struct{}, int64]{Path: "/peer/handshake-clock", Plain: true}

func (h *Host) serveClock(context.Context, struct{}) (int64, error) { return h.Wall().UnixNano(), nil }

// masterTime reads the master's clock. It reads this server's clock if the master is silent.
func (v *Volume) masterTime(ctx context.Context) int64 {
	if master := v.State().Epoch.Server; master != v.host.ID {
		ctx, cancel := context.WithTimeout(ctx, v.host.PeerTimeout/4)
		defer cancel()
		if now, err := clockRoute.Call(ctx, v.host.Relay, master, struct{}{}); err == nil {
			return now
		}
	}
	return v.host.Wall().UnixNano()
}

// noteHandshake records when a writable connection was opened, unless the connection continues an earlier one.
func (c *Conn) noteHandshake(ctx context.Context) {
	v := c.v
	switch {
	case c.info.Addr == ownAddr || c.info.Since != 0:
	case c.settled && !c.info.Continues:
		c.handshake = writers.Handshake{Seq: v.Position().Seq, Time: v.masterTime(ctx)}
	case !c.info.Continues:
		c.handshake = writers.Handshake{Time: v.host.Wall().UnixNano()}
	}
	c.connected = v.host.Clock()
}

// Handshake returns the moment at which the connection was opened, for Trail.Handshake.
func (c *Conn) Handshake() writers.Handshake { return c.handshake }

// isOvertaken reports whether t is for a connection's first write, and a later connection has attached. rival is the
// newest competing attachment. It runs in the loop.
func (c *Conn) isOvertaken(t *Trail, rival writers.Entry) bool {
	info := &c.info
	hasTenure := info.Begin || info.Since != 0 // replica/tenure.go fences such a client
	return t.First != nil && !t.First.Takeover && !hasTenure && !t.owns(info.Identity, rival) &&
		c.v.rep.Overtaken(writers.Tenure{Identity: info.Identity, Token: info.Token}, t.Handshake)
}

// mayBePathBeside reports whether the client and rival may be two paths of one multipath device. Such a device may fail
// over to the path that it opened first, and cannot reopen a closed path. Without a name, each path may have its own
// address.
func (info *ClientInfo) mayBePathBeside(rival writers.Entry) bool {
	sameClient := info.Unnamed || rival.Identity == writers.Identity(info.Identity)
	return sameClient && !info.Resends && (info.Token == 0 || info.Token == rival.Token)
}

// awaitHangUp delays the first write of an overtaken connection that may be a path of a multipath device. Only a hang-up
// shows that the client has abandoned the connection instead.
func (c *Conn) awaitHangUp(ctx context.Context, t *Trail) error {
	if t.First == nil {
		return nil
	}
	doubtful, err := askLoop(ctx, c.v, func() bool {
		rival := c.v.rep.Rival(c.info.Identity)
		return c.isOvertaken(t, rival) && c.info.mayBePathBeside(rival)
	})
	if err == nil && doubtful && (!clock.Sleep(ctx, hangUpWait) || c.info.Gone()) {
		return fmt.Errorf("%w: the connection has ended before its first write", ErrAborted)
	}
	return err
}

// checkFirstWrite refuses a connection's first write if a later connection has attached. It runs in the loop.
func (c *Conn) checkFirstWrite(t *Trail, rival writers.Entry) error {
	switch {
	case !c.isOvertaken(t, rival), c.info.mayBePathBeside(rival):
		return nil
	case rival.Identity == writers.Identity(c.info.Identity):
		return fmt.Errorf("%w: a later connection of client %q has attached, through server %s", ErrSuperseded, rival.Identity, rival.Server)
	}
	// Answer with an error, because after a hang-up the client would reconnect and resend the write.
	return fmt.Errorf("%w: client %q has attached since this connection was opened: %w", replica.ErrHeld, rival.Identity, syscall.EPERM)
}

// checkTakeover refuses a takeover if a connection that was opened after the server's greeting has attached. The request
// may have been delayed, and its client may have given up unnoticed. A repeated request succeeds.
func (c *Conn) checkTakeover(ctx context.Context, f *First) error {
	if f == nil || !f.Takeover {
		return nil
	}
	v := c.v
	greeted := f.greeting(c.connected, v.host.Clock(), v.host.Wall())
	rival, err := askLoop(ctx, v, func() writers.Handshake {
		if v.rep.Generation(c.id) != 0 { // another connection of the same attachment has taken the volume
			return writers.Handshake{}
		}
		return v.rep.HandshakeSeenAfter(c.info.Identity, greeted, v.host.Clock())
	})
	if err != nil || rival.IsZero() {
		return err
	}
	if rivalAge := time.Duration(v.masterTime(ctx) - rival.Time); rivalAge < v.host.Clock().Sub(greeted) {
		return fmt.Errorf("%w: a later connection has attached while this takeover was under way", ErrAborted)
	}
	return nil
}
