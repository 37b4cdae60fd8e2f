package peer

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer/peertest"
)

func TestSilentLinkIsClosed(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		b := newSide(t, n, "b", nil).start()
		if _, _, err := dialAs(t, n, "a", wire.OldestVersion, wire.Version); err != nil {
			t.Fatal(err)
		}
		time.Sleep(deadAfter * time.Second)
		if got := b.volumes[0].down(); got != "" {
			t.Errorf("the link ended within %d timeouts: %s", deadAfter, got)
		}
		time.Sleep(2 * time.Second)
		if got := b.volumes[0].down(); !strings.Contains(got, "nothing was heard") {
			t.Errorf("the link ended for %q", got)
		}
	})
}

// Heartbeats keep an idle link from looking dead.
func TestIdleLinkStaysOpen(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		a, _, l := pair(t, n)
		time.Sleep(time.Hour)
		if a.To(mustID("b")) != l {
			t.Error("the link was replaced within an idle hour")
		}
	})
}

// To a server that wakes from a pause, the clock has jumped, and it has heard nothing meanwhile.
func TestPausedServerKeepsItsLinks(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		var paused atomic.Int64
		b := newSide(t, n, "b", func(c *Config) {
			running := c.Clock
			c.Clock = func() replica.Time { return running().Add(time.Duration(paused.Load())) }
		}).start()
		if _, _, err := dialAs(t, n, "a", wire.OldestVersion, wire.Version); err != nil {
			t.Fatal(err)
		}
		b.await("a")
		paused.Store(int64(time.Minute))
		time.Sleep(2 * time.Second)
		if got := b.volumes[0].down(); got != "" {
			t.Errorf("the link ended for %q", got)
		}
	})
}

// The peer keeps sending but reads nothing.
func TestHungWriteClosesTheLink(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		b := newSide(t, n, "b", nil).start()
		conn, _, err := dialAs(t, n, "a", wire.OldestVersion, wire.Version)
		if err != nil {
			t.Fatal(err)
		}
		b.await("a").Send(1, &wire.Ask{Body: make([]byte, 256<<10)})
		w := wire.Writer{}
		if err := w.Add(0, &wire.Heartbeat{}); err != nil {
			t.Fatal(err)
		}
		began, got := time.Now(), ""
		for ; got == "" && time.Since(began) < 2*writeTimeout; got = b.volumes[0].down() {
			_, _ = conn.Write(w.AppendTo(nil)) // fails once the link is closed
			time.Sleep(time.Second)
		}
		if took := time.Since(began); !strings.Contains(got, "has hung") || took < writeTimeout || took > writeTimeout+3*time.Second {
			t.Errorf("after %v the link ended for %q", took, got)
		}
	})
}
