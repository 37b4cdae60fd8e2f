package e2e

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// A volume of the configuration loses a server for good, and is later drained back onto it, under load.
func TestVolumeHealsAndDrainsWhileAClientWrites(t *testing.T) {
	t.Parallel()
	c := newCluster(t, setup{servers: []string{"a", "b", "c", "d"}, size: "16MiB", onDegraded: "majority",
		top: func(s *server) string { return fmt.Sprintf("place = { zone = %q }\ntags = [\"ssd\"]\n", s.id) }})
	for _, s := range c.servers {
		if err := os.WriteFile(s.conf, []byte(strings.Replace(c.toml(s), `"c", "d"]`, `"c"]`, 1)), 0o644); err != nil {
			t.Fatal(err)
		}
		s.start()
	}
	b := c.server("b")
	awaitOn := func(ids ...string) {
		t.Helper()
		c.awaitVolume(b, 2*time.Minute, fmt.Sprint("in sync on ", ids), func(v *client.VolumeStatus) bool {
			return v.State == client.StateHealthy && slices.Equal(v.Members, ids) && slices.Equal(v.InSync, ids)
		})
	}
	awaitOn("a", "b", "c")
	c.awaitDirectories()
	rng := newRand(t)
	l := startLoad(t, newHistory(rng, killBlocks), rng, loadSetup{clients: 1, depth: 2, reads: 2, only: "db", wait: hungWait}, b)
	l.awaitWrites(c, 50, soon)
	wantExit(t, b.command("volume", "set", volumeName, "heal_after=3s", "tags=ssd", "apart=zone"), 0, "heal_after 3s, tags ssd, apart zone")
	c.server("c").kill()
	awaitOn("a", "b", "d")
	wantExit(t, b.command("volume", "set", volumeName, "heal_after=off"), 0, "heal_after off")
	wantExit(t, b.command("server", "drain", "a", "--dry-run"), 3)

	c.server("c").start()
	c.await(2*time.Minute, "c sets its copy aside", func() (bool, string) {
		list := b.command("volume", "list").String()
		return strings.Contains(list, "former copy"), list
	})
	wantExit(t, b.command("server", "drain", "a"), 0, "a holds nothing")
	awaitOn("b", "c", "d")
	l.awaitWrites(c, 50, soon)

	a := c.server("a") // its table must not create the volume again
	a.kill()
	a.start()
	c.await(soon, "a answers", func() (bool, string) {
		_, err := a.status()
		return err == nil, fmt.Sprint(err)
	})
	if st, err := a.status(); err != nil || len(st.Volumes) > 0 {
		t.Errorf("after a restart a has %+v; %v", st, err)
	}
	a.kill()
	c.servers = c.others(a)
	c.ended(l)
}
