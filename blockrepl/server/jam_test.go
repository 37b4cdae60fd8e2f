package server_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// jam is a load that keeps heartbeats waiting for longer than peer_timeout.
type jam struct {
	at                  int   // the server of the client, whose link is the slow one
	rate                int64 // of that link, in bytes a second
	size, depth, rounds int
}

// takes returns how long the link needs to send every write to two servers.
func (j jam) takes() time.Duration {
	return 2 * time.Duration(j.size*j.depth*j.rounds) * time.Second / time.Duration(j.rate)
}

// run plays the load on a volume "big", and calls meanwhile again and again until the load has ended.
func (j jam) run(c *shapedCluster, meanwhile func()) {
	conn := c.ConnectTo(j.at, "big")
	conn.Write(0, []byte("attached"))
	host := c.net.Host(c.Addrs[j.at].Addr)
	host.SetRate(j.rate)
	defer host.SetRate(linkRate)
	data := c.noise(j.size)
	ctx, cancel := context.WithTimeout(c.T.Context(), 2*j.takes())
	defer cancel()
	var writers, others sync.WaitGroup
	for range j.depth {
		writers.Go(func() {
			for range j.rounds {
				select {
				case err := <-conn.Begin(volume.OpWrite, 0, data, 0):
					if err != nil {
						c.T.Error(err)
					}
				case <-ctx.Done():
					c.T.Errorf("the writes take more than %v", 2*j.takes())
					return
				}
			}
		})
	}
	others.Go(func() {
		for ctx.Err() == nil {
			meanwhile()
			time.Sleep(100 * time.Millisecond)
		}
	})
	writers.Wait()
	cancel()
	others.Wait()
}

func (c *shapedCluster) createBig() {
	c.Must(c.Operator(0).Create(c.T.Context(), "big", client.CreateRequest{SizeBytes: 32 << 20, Servers: []string{"a", "b", "c"}}))
}

func TestSlowLinkCausesNoFailover(t *testing.T) {
	for name, j := range map[string]jam{
		"the largest write":            {0, 10e6, 32 << 20, 1, 1},
		"a deep queue":                 {0, 2e6, 1 << 20, 16, 1},
		"the largest write at a slave": {1, 10e6, 32 << 20, 1, 1},
		"a deep queue at a slave":      {1, 2e6, 1 << 20, 16, 1},
	} {
		t.Run(name, func(t *testing.T) {
			onShapedLinks(t, 3, func(t *testing.T, c *shapedCluster) {
				c.createBig()
				// The first volume only shares the links.
				volumes := []*volume.Volume{c.Vol(0), c.Servers[0].Volume("big")}
				epochs := []string{servertest.StatusOf(volumes[0]).Epoch, servertest.StatusOf(volumes[1]).Epoch}
				j.run(c, func() {
					for i, v := range volumes {
						st := servertest.StatusOf(v)
						down := slices.ContainsFunc(st.Peers, func(p client.PeerStatus) bool { return p.State == "down" })
						if !t.Failed() && (st.Epoch != epochs[i] || st.Role != "master" || len(st.InSync) != 3 || down) {
							t.Errorf("%s: a is %s in epoch %s, and %v are in sync; a slave counts as down: %v", st.Name, st.Role, st.Epoch, st.InSync, down)
						}
					}
				})
			})
		})
	}
}

// A link whose write hangs is closed, but not one that needs 45 s for it.
func TestLargestWriteOutlastsTheTimeoutOfALink(t *testing.T) {
	onShapedLinks(t, 3, func(t *testing.T, c *shapedCluster) {
		c.createBig()
		jam{0, 15e5, 32 << 20, 1, 1}.run(c, func() {})
	})
}

// A round trip takes longer than a lease lasts, for as long as the writes go on.
func TestReadsGoOnBehindAStandingQueue(t *testing.T) {
	for name, at := range map[string]int{"master": 0, "slave": 1} {
		t.Run(name, func(t *testing.T) {
			onShapedLinks(t, 3, func(t *testing.T, c *shapedCluster) {
				c.createBig()
				reader := c.Connect(at, "reader")
				var slowest time.Duration
				j := jam{0, 1e6, 256 << 10, 8, 16}
				j.run(c, func() {
					began := time.Now()
					if err := reader.ReadAt(t.Context(), make([]byte, 8), 0); err != nil {
						t.Error(err)
					}
					slowest = max(slowest, time.Since(began))
				})
				if t.Logf("the slowest read took %v", slowest); slowest > j.takes()/4 {
					t.Errorf("a read has waited for %v, while the writes need at most %v", slowest, j.takes())
				}
			})
		})
	}
}
