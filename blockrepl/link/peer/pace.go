package peer

import (
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
)

// When a large cluster starts, every server dials all others. If all those handshakes ran at once they would time out
// together and be repeated, and no link would come up. So a server of a large cluster has only a few handshake slots:
// it starts a handshake when an earlier one has ended, at whatever rate the processors allow.

// handshakeSlots limits the concurrent handshakes that this server starts.
type handshakeSlots chan struct{}

func newHandshakeSlots() handshakeSlots { return make(handshakeSlots, handshakeSlotsMax) }

// try takes a handshake slot if one is free, and reports whether it did.
func (t handshakeSlots) try() bool {
	select {
	case t <- struct{}{}:
		return true
	default:
		return false
	}
}

// occupy keeps a slot that was just taken until end is called, or for at most handshakeSlotLife.
func (t handshakeSlots) occupy() (end func()) {
	free := sync.OnceFunc(func() { <-t })
	timer := time.AfterFunc(handshakeSlotLife, free)
	return func() {
		timer.Stop()
		free()
	}
}

// errNeedless means that the peer linked, or left the cluster, while this server waited for a handshake slot.
var errNeedless = errors.New("no dial is needed")

// connectInSlot connects to p and, in a large cluster, takes a handshake slot. The caller calls end after the handshake
// to free the slot.
func (ls *Links) connectInSlot(p *server, addr string) (_ net.Conn, end func(), _ error) {
	// Connect before taking a slot, so that hosts that are down occupy none.
	conn, err := ls.connect(addr)
	if err != nil || len(ls.others()) <= unpacedPeers {
		return conn, func() {}, err
	}
	t := ls.slots
	if p.stalled.Load() { // peers whose last handshake timed out have separate slots, so that they delay no others
		t = ls.stalledSlots
	}
	if t.try() {
		return conn, t.occupy(), nil
	}
	conn.Close() // the peer would time this connection out during the wait for a slot
	if clock.Take(ls.ctx, t) != nil {
		return nil, nil, errNeedless
	}
	end = t.occupy()
	err = errNeedless
	if p.link.Load() == nil && p.gone.Err() == nil {
		conn, err = ls.connect(addr)
	}
	if err != nil {
		end()
		return nil, nil, err
	}
	return conn, end, nil
}

func (ls *Links) connect(addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ls.ctx, dialTimeout)
	defer cancel()
	return ls.cfg.Net.Dial(ctx, addr)
}

func timedOut(err error) bool {
	return errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded)
}
