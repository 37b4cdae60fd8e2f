package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"
)

// move changes a server's ports in its own file only, and reloads it.
func (c *cluster) move(s *server) {
	c.t.Helper()
	text, err := os.ReadFile(s.conf)
	if err != nil {
		c.t.Fatal(err)
	}
	was := []string{s.nbd, s.peers, s.admin}
	at := func() string { return fmt.Sprintf("127.0.0.1:%d", freePort(c.t)) }
	s.nbd, s.peers, s.admin = at(), at(), at()
	conf := strings.NewReplacer(was[0], s.nbd, was[1], s.peers, was[2], s.admin).Replace(string(text))
	if err := os.WriteFile(s.conf, []byte(conf), 0o644); err != nil {
		c.t.Fatal(err)
	}
	c.reload(s)
}

// TestServersMoveToOtherPortsUnderLoad: all addresses change, one server after the other, and no client, link or
// restart notices.
func TestServersMoveToOtherPortsUnderLoad(t *testing.T) {
	t.Parallel()
	c := startCluster(t, setup{size: "16MiB", onDegraded: "majority", shared: true})
	var writing []*pauses
	for _, s := range c.servers {
		writing = append(writing, startPausesAs(t, s, "client="+s.id))
	}
	links := func() (n int) {
		for _, s := range c.servers {
			n += linksUp(s)
		}
		return n
	}
	before, slowest := links(), time.Duration(0)
	for _, s := range c.servers {
		c.move(s)
		for _, p := range writing {
			for range 20 {
				slowest = max(slowest, p.longest())
			}
		}
	}
	for i, p := range writing {
		t.Logf("%d writes through %s; the slowest of all took %v", p.end(), c.servers[i].id, slowest)
	}
	if n := links() - before; n != 0 {
		t.Errorf("%d links were made anew", n)
	}
	c.awaitHealthy()
	// The files now have outdated addresses. The servers must find each other in any start order.
	for _, s := range c.servers {
		s.kill()
		s.start()
		c.awaitHealthy()
	}
	for _, s := range c.servers {
		s.kill()
	}
	for _, s := range c.servers {
		s.start()
	}
	c.awaitHealthy()
}
