package peer

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer/peertest"
)

// busyNet is a network whose hosts share one processor. Each handshake takes its share of it, even one that has
// timed out by then.
type busyNet struct {
	Net
	cost time.Duration

	mu   sync.Mutex
	idle time.Time // when the processor has done the handshakes so far
}

type busyConn struct {
	net.Conn
	n    *busyNet
	paid bool
}

func (n *busyNet) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := n.Net.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return &busyConn{Conn: conn, n: n}, nil
}

func (c *busyConn) Write(p []byte) (int, error) {
	if !c.paid {
		c.paid = true
		c.n.mu.Lock()
		wait := max(0, time.Until(c.n.idle)) + c.n.cost
		c.n.idle = time.Now().Add(wait)
		c.n.mu.Unlock()
		time.Sleep(wait)
	}
	return c.Conn.Write(p)
}

// numbered returns the servers s00, s01 and so on, each of which listens at its id.
func numbered(n int) (list []ServerAddr) {
	for i := range n {
		id := fmt.Sprintf("s%02d", i)
		list = append(list, ServerAddr{mustID(id), id})
	}
	return list
}

func among(list []ServerAddr) func(*Config) {
	return func(c *Config) {
		var calls atomic.Uint64
		self := wire.Tag(c.Listen)
		c.Servers, c.Timeout, c.Rand = list, time.Minute, func() uint64 { return self * calls.Add(1) }
	}
}

func TestLargeClusterLinksUpOnABusyProcessor(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		list, busy := numbered(30), &busyNet{Net: n, cost: 15 * time.Millisecond}
		var sides []*side
		for _, s := range list {
			sides = append(sides, newSide(t, busy, s.Addr, among(list)).start())
		}
		time.Sleep(2 * time.Duration(len(list)*(len(list)-1)/2) * busy.cost) // two handshakes for each pair
		if i := slices.IndexFunc(sides, func(s *side) bool { return len(s.Up()) < len(list)-1 }); i >= 0 {
			t.Errorf("%s has %d links, want %d", list[i].Addr, len(sides[i].Up()), len(list)-1)
		}
		if i := slices.IndexFunc(sides, func(s *side) bool { return s.log.count("timeout") > 0 }); i >= 0 {
			t.Errorf("handshakes of %s timed out", list[i].Addr)
		}
	})
}

// absentNet has hosts that are off, and frozen ones, which accept connections and never answer.
type absentNet struct {
	Net
	frozen bool
	up     string // the addresses of the other hosts
}

func (n absentNet) Dial(ctx context.Context, addr string) (net.Conn, error) {
	switch {
	case strings.Contains(n.up, addr):
		return n.Net.Dial(ctx, addr)
	case n.frozen:
		conn, _ := net.Pipe()
		return conn, nil
	}
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestAbsentPeersDoNotDelayTheLinkToOneThatReturns(t *testing.T) {
	for _, c := range []struct {
		name    string
		servers int
		frozen  bool
		after   time.Duration
	}{
		{"frozen peers of a small cluster", unpacedPeers + 1, true, time.Second},
		{"hosts of a large cluster that are off", 60, false, time.Second},
		{"frozen peers of a large cluster", 60, true, time.Minute},
	} {
		t.Run(c.name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, n *peertest.Net) {
				list := numbered(c.servers)
				first := newSide(t, absentNet{n, c.frozen, "s01"}, "s00", among(list)).start()
				time.Sleep(c.after)
				newSide(t, deafNet{n}, "s01", among(list)).start()
				time.Sleep(backoffMax)
				if first.To(mustID("s01")) == nil {
					t.Errorf("no link after %v", backoffMax)
				}
			})
		})
	}
}
