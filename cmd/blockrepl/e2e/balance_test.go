package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// One server starts as master of all volumes. The balance command moves two away, and after a crash a server
// gets one back automatically. A client writes throughout without errors.
func TestMastersAreSpreadWhileClientsWrite(t *testing.T) {
	t.Parallel()
	c := startCluster(t, setup{size: "16MiB", onDegraded: "majority", peerTimeout: 500 * time.Millisecond,
		top: func(*server) string { return "balance = \"auto\"\n" },
		tables: func(*server) string {
			var b strings.Builder
			for _, name := range []string{"vol1", "vol2"} {
				fmt.Fprintf(&b, "\n[[volume]]\nname = %q\nsize = \"1MiB\"\non_degraded = \"majority\"\n", name)
			}
			return b.String()
		}})
	rng := newRand(t)
	l := startLoad(t, newHistory(rng, killBlocks), rng, loadSetup{clients: 1, depth: 8, reads: 2, only: "db", wait: hungWait}, c.servers...)
	l.awaitWrites(c, 50, soon)
	spread := func() {
		t.Helper()
		c.await(2*soon, "each server leads a volume", func() (bool, string) {
			leads := map[string]bool{}
			var last string
			for _, volume := range []string{volumeName, "vol1", "vol2"} {
				for _, s := range c.servers {
					if v, err := s.volumeNamed(volume); err == nil && v.Role == "master" {
						leads[s.id] = true
						last += volume + " " + s.id + "; "
					}
				}
			}
			return len(leads) == len(c.servers), last
		})
	}
	wantExit(t, c.servers[1].command("server", "balance"), 0) // a second return within minutes is waited for longer
	spread()
	old := c.leads("vol1")
	old.kill()
	l.awaitWrites(c, 100, soon)
	old.start()
	spread()
	wantExit(t, c.servers[1].command("server", "balance"), 0, "nothing to move", "a 1, b 1, c 1")
	l.awaitWrites(c, 50, soon)
	c.ended(l)
}
