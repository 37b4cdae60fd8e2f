package server_test

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// reconnectGrace is how long a volume waits for a client that may reconnect.
const reconnectGrace = 15 * time.Second

// Bug: a client that ended while its server was dead stood in the way of every rollback.
func TestClientOfADeadServerIsNotAttached(t *testing.T) {
	inBubble(t, 3, nil, func(t *testing.T, c *cluster) {
		c.Start(0, 1, 2)
		c.Connect(1, "db1").Write(0, []byte("old"))
		c.Snapshot(0, "old")
		restart := func() {
			for i := range 3 {
				c.Kill(i)
			}
			c.Start(0, 1, 2)
			c.Await(0, "master", func(s VolumeStatus) bool { return s.Master == "a" && s.State == StateHealthy })
		}
		restart()
		lifecycle := make(chan *servertest.Conn)
		go func() { // it takes some time to come back, and writes nothing
			time.Sleep(reconnectGrace / 2)
			lifecycle <- c.Connect(2, "db1")
		}()
		if _, err := c.rollback(0, `{"to":"old"}`); err == nil || !strings.Contains(err.Error(), "db1") {
			t.Errorf("a rollback below a client that comes back: %v", err)
		}
		conn := <-lifecycle
		conn.Leave()
		conn.Close()
		restart()
		began := time.Now()
		if r, err := c.rollback(0, `{"to":"old"}`); err != nil || !r.Done {
			t.Errorf("a rollback after the client ended: %+v, %v", r, err)
		}
		if took := time.Since(began); took > 2*reconnectGrace {
			t.Errorf("it took %v", took)
		}
	})
}
