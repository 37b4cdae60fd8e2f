package server_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer/peertest"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// These tests count the bytes on links of a limited speed, in virtual time. Server a is the master.

// linkRate is the speed of each server's link, in bytes a second.
const linkRate = 30 << 20

type shapedCluster struct {
	*cluster
	net  *peertest.Shaped
	conn *servertest.Conn
}

func onShapedLinks(t *testing.T, servers int, f func(t *testing.T, c *shapedCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &shapedCluster{net: new(peertest.Shaped)}
		c.cluster = newMemCluster(t, servers, func(o *Options) {
			host := c.net.Host(o.ID.String())
			host.SetRate(linkRate)
			o.Net = host
			o.PeerTimeout = 2 * time.Second
		})
		all := []int{0, 1, 2, 3, 4}[:servers]
		c.Start(all...)
		c.AwaitHealthy(all...)
		c.AwaitLinks(all...)
		c.conn = c.Connect(0, "client")
		c.conn.Write(0, []byte("attached"))
		f(t, c)
		c.AwaitHealthy(0)
	})
}

// traffic is the result of a load.
type traffic struct {
	sent    map[string]float64 // the bytes that each server has sent for a byte of the client
	speed   float64            // the client's bytes a second, as a part of linkRate
	slowest time.Duration
}

// load writes data again and again, with depth writes in flight, until total bytes are written.
func (c *shapedCluster) load(data []byte, depth, total int) traffic {
	got := traffic{sent: map[string]float64{}}
	for _, s := range c.Addrs {
		got.sent[s.Addr] = -float64(c.net.Host(s.Addr).Sent())
	}
	var all sync.WaitGroup
	var mu sync.Mutex
	var begun atomic.Int64
	start := time.Now()
	for range depth {
		all.Go(func() {
			for begun.Add(int64(len(data))) <= int64(total) {
				at := time.Now()
				if err := <-c.conn.Begin(volume.OpWrite, 0, data, 0); err != nil {
					c.T.Error(err)
				}
				mu.Lock()
				got.slowest = max(got.slowest, time.Since(at))
				mu.Unlock()
			}
		})
	}
	all.Wait()
	got.speed = float64(total) / time.Since(start).Seconds() / linkRate
	for host, before := range got.sent {
		got.sent[host] = (before + float64(c.net.Host(host).Sent())) / float64(total)
	}
	c.T.Logf("%+v", got)
	return got
}

func (c *shapedCluster) noise(n int) []byte { return servertest.Noise(servertest.Seeded(c.T), n) }

func TestEachRecordLeavesTheMasterOnce(t *testing.T) {
	for name, job := range map[string]struct {
		servers, size, depth, total int
		sentMost, speedLeast        float64
	}{
		"4 KiB":       {3, 4 << 10, 32, 4 << 20, 1.06, 0.85},
		"64 KiB":      {3, 64 << 10, 8, 8 << 20, 1.02, 0.85},
		"1 MiB":       {3, 1 << 20, 4, 24 << 20, 1.02, 0.85},
		"five copies": {5, 64 << 10, 16, 8 << 20, 1.02, 0.8},
	} {
		t.Run(name, func(t *testing.T) {
			onShapedLinks(t, job.servers, func(t *testing.T, c *shapedCluster) {
				data := c.noise(job.size)
				c.load(c.noise(1<<20), 4, 8<<20) // more than a frame is in flight, so the links are sure to have a queue
				c.load(data, job.depth, 4<<20)   // the slaves that have passed on one large record less make up for it
				got := c.load(data, job.depth, job.total)
				if got.sent["a"] > job.sentMost || got.speed < job.speedLeast {
					t.Errorf("the master sends %.3f bytes for a byte, want at most %v; the speed is %.2f, want %v", got.sent["a"], job.sentMost, got.speed, job.speedLeast)
				}
				if share := float64(job.servers-2) / float64(job.servers-1); got.sent["b"] > 1.2*share || got.sent["c"] > 1.2*share {
					t.Errorf("the slaves do not share the work: %v", got.sent)
				}
				c.conn.WantRead(0, data)
				c.Connect(job.servers-1, "client").WantRead(0, data)
			})
		})
	}
}

// TCP shares a link unevenly, so a target may hear of records long before they leave the master for the relay.
func TestDeepQueueOnASlowLinkSendsNothingTwice(t *testing.T) {
	onShapedLinks(t, 3, func(t *testing.T, c *shapedCluster) {
		c.net.Host("a").SetRate(10e6)
		data := c.noise(512 << 10) // what is left of 1 MiB of real data
		c.load(data, 12, 12<<20)   // the links get a queue
		c.net.Favour("a", "c", 4)
		if got := c.load(data, 12, 24<<20).sent["a"]; got > 1.02 {
			t.Errorf("the master sends %.3f bytes for a byte", got)
		}
	})
}

func TestLoneWritesTakeNoDetour(t *testing.T) {
	onShapedLinks(t, 3, func(t *testing.T, c *shapedCluster) {
		data := c.noise(64 << 10)
		c.load(data, 8, 1<<20)
		c.load(data, 1, len(data))
		if got := c.load(data, 1, 1<<20); got.sent["b"]+got.sent["c"] > 0.02 {
			t.Errorf("the slaves pass records on: %v", got.sent)
		}
	})
}

func TestBadRelayCostsOnlyAShortDelay(t *testing.T) {
	for name, c := range map[string]struct {
		harm       func(*peertest.Shaped)
		speedLeast float64
	}{
		"slow":              {func(n *peertest.Shaped) { n.Host("b").SetRate(linkRate / 10) }, 0.7},
		"cut off":           {func(n *peertest.Shaped) { n.Cut("b", "c") }, 0.4},
		"both are slow":     {func(n *peertest.Shaped) { n.Host("b").SetRate(linkRate / 10); n.Host("c").SetRate(linkRate / 10) }, 0.4},
		"cut off both ways": {func(n *peertest.Shaped) { n.Cut("b", "c"); n.Cut("c", "b") }, 0.2},
	} {
		t.Run(name, func(t *testing.T) {
			onShapedLinks(t, 3, func(t *testing.T, cl *shapedCluster) {
				data := cl.noise(64 << 10)
				cl.load(data, 8, 1<<20)
				c.harm(cl.net)
				if got := cl.load(data, 8, 24<<20); got.slowest > 600*time.Millisecond || got.speed < c.speedLeast {
					t.Errorf("a write takes up to %v, and the speed is %.2f, want %v", got.slowest, got.speed, c.speedLeast)
				}
			})
		})
	}
}

// table returns n bytes that s2 compresses a little, and zstd much more.
func (c *shapedCluster) table(n int) (b []byte) {
	for r := servertest.Seeded(c.T); len(b) < n; {
		b = fmt.Appendf(b, "the next row has the number %d\n", r.Int64())
	}
	return b[:n]
}

// packed returns the bytes that a codec makes of one byte of data.
func packed(data []byte, codec record.Codec) float64 {
	_, stored := record.PackUpTo(data, codec)
	return float64(len(stored)) / float64(len(data))
}

func TestCodecFollowsTheLink(t *testing.T) {
	onShapedLinks(t, 3, func(t *testing.T, c *shapedCluster) {
		data := c.table(256 << 10)
		c.load(data, 16, 8<<20) // more than a frame is in flight, so the links are sure to have a queue
		if got, want := c.load(data, 8, 8<<20).sent["a"], 1.05*packed(data, record.CodecZstd); got > want {
			t.Errorf("a busy link carries %.2f bytes for a byte, want at most %.2f", got, want)
		}
		c.Connect(2, "client").WantRead(0, data)
		for _, s := range c.Addrs {
			c.net.Host(s.Addr).SetRate(0)
		}
		time.Sleep(3 * time.Second)
		if got, want := c.load(data, 8, 2<<20).sent["a"], 2*packed(data, record.CodecS2); got < want {
			t.Errorf("a fast link carries %.2f bytes for a byte, want the %.2f of s2 without detours", got, want)
		}
	})
}

func TestCloneToAnotherServerIsCompressed(t *testing.T) {
	onShapedLinks(t, 3, func(t *testing.T, c *shapedCluster) {
		data := c.table(4 << 20)
		c.Must(c.Operator(0).Create(t.Context(), "source", client.CreateRequest{SizeBytes: int64(len(data)), Servers: []string{"a"}}))
		c.ConnectTo(0, "source").Write(0, data)
		c.Must(c.Operator(0).Snapshot(t.Context(), "source", client.SnapshotRequest{Name: "full"}))
		before := c.net.Host("a").Sent()
		c.Must(c.Operator(0).Clone(t.Context(), "source", client.CloneRequest{At: "full", To: "clone", Servers: []string{"b"}}, nil))
		if got, want := float64(c.net.Host("a").Sent()-before)/float64(len(data)), 1.1*packed(data, record.CodecS2); got > want {
			t.Errorf("the link carries %.2f bytes for a byte, want at most %.2f", got, want)
		}
		c.ConnectTo(1, "clone").WantRead(0, data)
	})
}

func TestRestoreLeavesItsServerOnce(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	data := servertest.Noise(servertest.Seeded(t), 32<<20)
	servertest.InBubble(t, 1, func(o *Options) { o.Archive, o.Rand = &uploader.Options{Store: store}, rand.Uint64 }, func(t *testing.T, c *servertest.Cluster) {
		c.Volume.Size = int64(len(data))
		c.Start(0)
		conn := c.Connect(0, "client")
		for off := 0; off < len(data); off += 4 << 20 {
			conn.Write(int64(off), data[off:][:4<<20])
		}
		c.AwaitArchive(0)
	})
	for name, job := range map[string]struct {
		harm                 func(*peertest.Shaped)
		sentMost, speedLeast float64
	}{
		"sound":   {func(*peertest.Shaped) {}, 1.08, 0.6}, // the last batch goes directly
		"slow":    {func(n *peertest.Shaped) { n.Host("b").SetRate(linkRate / 10); n.Host("c").SetRate(linkRate / 10) }, 2.02, 0.2},
		"cut off": {func(n *peertest.Shaped) { n.Cut("b", "c") }, 3.02, 0},
	} {
		t.Run(name, func(t *testing.T) {
			onShapedLinks(t, 3, func(t *testing.T, c *shapedCluster) {
				c.Must(c.Operator(0).Create(t.Context(), "new.partial", client.CreateRequest{SizeBytes: int64(len(data)), Servers: []string{"a", "b", "c"}}))
				c.load(c.noise(1<<20), 4, 8<<20) // so that the first batches find a queue too
				job.harm(c.net)
				before, start := c.net.Host("a").Sent(), time.Now()
				r, err := c.Operator(0).FromArchive(t.Context(), "new.partial",
					client.FromArchiveRequest{URL: store.String(), Volume: "vol0", As: &client.FinalVolume{Name: "new"}})
				sent, speed := float64(c.net.Host("a").Sent()-before)/float64(len(data)), float64(len(data))/time.Since(start).Seconds()/linkRate
				t.Logf("the server sends %.3f bytes for a byte, at a speed of %.2f", sent, speed)
				if err != nil || r.State != client.StateHealthy || sent > job.sentMost || speed < job.speedLeast {
					t.Fatalf("the volume is %s (%v), want at most %v bytes for a byte, and a speed of %v", r.State, err, job.sentMost, job.speedLeast)
				}
				for _, slave := range []int{1, 2} {
					c.ConnectTo(slave, "new").WantRead(0, data)
				}
			})
		})
	}
}

func TestCatchUpGetsZstd(t *testing.T) {
	onShapedLinks(t, 3, func(t *testing.T, c *shapedCluster) {
		data := c.table(16 << 20)
		c.Must(servertest.Command[client.SetReport](t.Context(), c.Vol(0), "set", `{"on_degraded":"continue"}`))
		c.Stop(2, true)
		for off := 0; off < len(data); off += 8 << 10 {
			c.conn.Write(int64(off), data[off:][:8<<10])
		}
		before := c.net.Host("a").Sent()
		c.Start(2)
		c.AwaitHealthy(0, 2)
		if got := float64(c.net.Host("a").Sent()-before) / float64(len(data)) / packed(data[:8<<10], record.CodecS2); got > 0.85 {
			t.Errorf("the link carries %.2f bytes for a stored byte", got)
		}
		c.Connect(2, "client").WantRead(0, data)
	})
}

// A large write is compressed aside, and a later small write or zero of the same connection must not overtake it.
func TestWritesOfAConnectionKeepTheirOrder(t *testing.T) {
	onShapedLinks(t, 3, func(t *testing.T, c *shapedCluster) {
		for round := range byte(8) {
			want := c.table(512 << 10)
			small := bytes.Repeat([]byte{1 + round}, 4096)
			var results []<-chan error
			for range 3 {
				want[8192]++
				results = append(results, c.conn.Begin(volume.OpWrite, 0, want, 0))
			}
			if round%2 == 0 {
				results = append(results, c.conn.Begin(volume.OpWrite, 0, small, 0))
			} else {
				clear(small)
				results = append(results, c.conn.Begin(volume.OpHole, 0, nil, 4096))
			}
			copy(want, small)
			for _, done := range results {
				if err := <-done; err != nil {
					t.Fatal(err)
				}
			}
			c.conn.WantRead(0, want)
		}
	})
}
