package e2e

import (
	"slices"
	"syscall"
	"testing"
	"time"
)

// pauseMost is how long a write may take while a server is stopped gracefully, or started. With
// peer_timeout = 2s one that is waited for costs that; a busy machine alone costs some of this.
const pauseMost = 500 * time.Millisecond

// The servers restart gracefully one by one, the master last, as in an upgrade. A client of another server
// sees only short pauses.
func TestRollingRestartStopsNoWrite(t *testing.T) {
	for k, policy := range []string{"majority", "continue"} { // through the next master, and through a slave
		t.Run(policy, func(t *testing.T) {
			c := startCluster(t, setup{size: "16MiB", onDegraded: policy, peerTimeout: 2 * time.Second})
			master := c.master()
			turns := append(c.others(master), master)
			for i, s := range turns {
				door := turns[(i+1+k)%len(turns)]
				p := startPauses(t, door)
				calm := time.Duration(0)
				for range 200 {
					calm = max(calm, p.longest())
				}
				s.stop(syscall.SIGTERM)
				c.awaitVolumeWithout(door, s)
				stopped := p.longest()
				s.start()
				c.awaitHealthy()
				started := p.longest()
				n := p.end()
				t.Logf("%s, master %v: longest of %d writes: %v before, %v while it stops, %v while it comes back", s.id, s == master, n, calm, stopped, started)
				if max(stopped, started) > max(pauseMost, 2*calm) {
					t.Errorf("a write took %v while %s was restarted gracefully, want at most %v", max(stopped, started), s.id, pauseMost)
				}
			}
		})
	}
}

// awaitVolumeWithout waits until s knows that gone is out of the in-sync set.
func (c *cluster) awaitVolumeWithout(s, gone *server) {
	c.t.Helper()
	c.await(soon, s.id+" to continue without "+gone.id, func() (bool, string) {
		v, err := s.volume()
		if err != nil {
			return false, err.Error()
		}
		return !slices.Contains(v.InSync, gone.id), summary(v)
	})
}

// pauses writes one block after the other through a server, and notes how long each takes.
type pauses struct {
	took chan time.Duration // the longest since it was asked for last
	quit chan struct{}
	n    chan int
}

func startPauses(t *testing.T, s *server) *pauses { return startPausesAs(t, s, "") }

func startPausesAs(t *testing.T, s *server, query string) *pauses {
	p := &pauses{took: make(chan time.Duration), quit: make(chan struct{}), n: make(chan int, 1)}
	k, err := dial(s, query)
	if err != nil {
		t.Fatal(err)
	}
	go func() { // ends with quit, or a write that fails
		defer k.close()
		n, longest, block := 0, time.Duration(0), make([]byte, 4096)
		defer func() { p.n <- n }()
		for {
			began := time.Now()
			block[0]++
			if err := k.write(int64(n%1024)*4096, block); err != nil {
				t.Errorf("write %d through %s: %v", n, s.id, err)
				close(p.took)
				return
			}
			n++
			longest = max(longest, time.Since(began).Round(time.Millisecond))
			select {
			case p.took <- longest:
				longest = 0
			case <-p.quit:
				return
			default:
			}
		}
	}()
	return p
}

// longest is how long the longest write took since it was asked last.
func (p *pauses) longest() time.Duration { return <-p.took }

// end stops the writes and returns their count.
func (p *pauses) end() int {
	close(p.quit)
	return <-p.n
}
