package e2e

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

// A takeover waits while the volume has no master. If its client gives up meanwhile, the takeover must not happen once
// a master is back. This needs real processes, because a server notices a client's hang-up only on a real socket.
func TestAbandonedTakeoverDisplacesNobody(t *testing.T) {
	t.Parallel()
	c := startCluster(t, setup{size: "1MiB"})
	master := c.master()
	slaves := c.others(master)
	block := make([]byte, blockBytes)
	holder, err := dial(slaves[0], "client=holder")
	if err != nil {
		t.Fatal(err)
	}
	defer holder.close()
	holder.deadline(soon)
	if err := holder.write(0, block); err != nil {
		t.Fatal(err)
	}

	master.kill()
	if _, err := dialWithin(slaves[1], "client=impatient&takeover", 2*time.Second); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("a takeover without a master: %v, want it to wait", err)
	}
	master.start()
	c.awaitHealthy()
	for range 100 {
		holder.deadline(soon)
		if err := holder.write(0, block); err != nil {
			t.Fatalf("the holder's write: %v", err)
		}
	}
	for _, s := range c.servers {
		if log := s.tail(500); strings.Contains(log, string(replica.NoteClientTakesOver)) {
			t.Errorf("server %s has carried the takeover out:\n%s", s.id, log)
		}
	}
}
