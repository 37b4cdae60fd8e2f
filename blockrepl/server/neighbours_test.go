package server_test

import (
	"context"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// narrowNet carries one write at a time for the whole cluster, at 250 MB/s.
type narrowNet struct {
	peer.Net
	cable chan struct{}
}

type narrowListener struct {
	net.Listener
	cable chan struct{}
}

type narrowConn struct {
	net.Conn
	cable chan struct{}
}

func (n narrowNet) Listen(ctx context.Context, addr string) (net.Listener, error) {
	ln, err := n.Net.Listen(ctx, addr)
	return narrowListener{ln, n.cable}, err
}

func (n narrowNet) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := n.Net.Dial(ctx, addr)
	return narrowConn{conn, n.cable}, err
}

func (l narrowListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return narrowConn{conn, l.cable}, err
}

func (c narrowConn) Write(p []byte) (int, error) {
	c.cable <- struct{}{}
	time.Sleep(200*time.Microsecond + 4*time.Duration(len(p)))
	<-c.cable
	return c.Conn.Write(p)
}

// keepWriting writes from depth goroutines until stop is called, and counts the writes.
func keepWriting(tc *servertest.Conn, data []byte, depth int) (count *atomic.Int64, stop func()) {
	var all sync.WaitGroup
	var over atomic.Bool
	count = new(atomic.Int64)
	for range depth {
		all.Go(func() {
			for !over.Load() {
				if err := <-tc.Begin(volume.OpWrite, 0, data, 0); err != nil {
					tc.Cluster.T.Error(err)
					return
				}
				count.Add(1)
			}
		})
	}
	return count, func() { over.Store(true); all.Wait() }
}

func TestBusyVolumeDoesNotStarveAQuietOne(t *testing.T) {
	for name, c := range map[string]struct {
		quietServers    string // the busy volume is on a, b and c
		busyAt, quietAt int
	}{
		"at one master":                    {"abc", 0, 0},
		"at slaves of different masters":   {"cab", 1, 0},
		"where the master does not see it": {"bc", 0, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cable := make(chan struct{}, 1)
				cl := newMemCluster(t, 3, func(o *Options) {
					o.Net = narrowNet{o.Net, cable}
					quiet := o.Volumes[0]
					quiet.Name, quiet.Servers = "quiet", nil
					for _, id := range c.quietServers {
						quiet.Servers = append(quiet.Servers, record.MustServerID(string(id)))
					}
					if slices.Contains(quiet.Servers, o.ID) {
						o.Volumes = append(o.Volumes, quiet)
					}
				})
				cl.Start(0, 1, 2)
				cl.AwaitHealthy(0, 1, 2)
				r, busy, quiet := servertest.Seeded(t), cl.Connect(c.busyAt, "client"), cl.ConnectTo(c.quietAt, "quiet")
				rate := func(count *atomic.Int64) int64 {
					before := count.Load()
					time.Sleep(150 * time.Millisecond)
					return count.Load() - before
				}
				quiet.Write(0, []byte("attached"))
				small, stop := keepWriting(quiet, servertest.Noise(r, 4096), 1)
				quietAlone := rate(small)
				large, stopBusy := keepWriting(busy, servertest.Noise(r, 1<<20), 4)
				defer stopBusy()
				rate(small)
				before := large.Load()
				quietBeside, busyBeside := rate(small), large.Load()-before
				stop()
				// The cable carries 17 such writes to two slaves in that time, or 11 if they are forwarded.
				if quietBeside < quietAlone/4 || busyBeside < 4 {
					t.Errorf("the quiet volume makes %d writes, and %d alone; the busy one makes %d", quietBeside, quietAlone, busyBeside)
				}
			})
		})
	}
}

func TestBackgroundWorkDoesNotMakeAVolumeItsOwnNeighbour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newMemCluster(t, 3, nil)
		cl.Start(0, 1, 2)
		cl.AwaitHealthy(0, 1, 2)
		cl.Connect(0, "client").Write(0, []byte("quiet"))
		synctest.Wait()
		if !cl.Vol(1).Share.NewGate(pacer.Heal).Crowded() {
			t.Error("background work does not yield to the volume's own client")
		}
		if err := cl.Vol(1).Share.NewGate(pacer.Heal).Serve(t.Context(), 1, func() error { return nil }); err != nil {
			t.Fatal(err)
		}
		if time.Sleep(50 * time.Millisecond); cl.Vol(0).Share.Clients.Crowded() {
			t.Error("a burst of the only client would have to take turns")
		}
	})
}
