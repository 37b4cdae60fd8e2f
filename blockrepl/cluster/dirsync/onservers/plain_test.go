package dirsync_test

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// farNet makes connections in memory look as if they came from another host.
type farNet struct{ peer.Net }

type farListener struct{ net.Listener }

type farConn struct{ net.Conn }

func (n farNet) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := n.Net.Dial(ctx, addr)
	return farConn{c}, err
}

func (n farNet) Listen(ctx context.Context, addr string) (net.Listener, error) {
	l, err := n.Net.Listen(ctx, addr)
	return farListener{l}, err
}

func (l farListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return farConn{c}, err
}

func (farConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)} }

func TestLinksWithoutTLSCarryTheDirectoryButNoCommands(t *testing.T) {
	plain := func(o *server.Options) { o.Net, o.Insecure = farNet{o.Net}, true }
	servertest.InBubble(t, 3, plain, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		create := func(at int, name string, on ...string) error {
			_, err := c.Operator(at).Create(t.Context(), name, client.CreateRequest{SizeBytes: 1 << 20, Servers: on})
			return err
		}
		want := func(err error, text string) {
			t.Helper()
			if err == nil || !strings.Contains(err.Error(), text) {
				t.Errorf("got %v, want a refusal with %q", err, text)
			}
		}
		c.Must(nil, create(0, "own", "a"))
		time.Sleep(time.Second) // virtual time, in which the entry spreads
		want(create(1, "own", "b"), "server a has own")
		want(create(0, "shared", "a", "b"), "only over TLS")
		list, err := c.Operator(1).Volumes(t.Context())
		if err != nil || len(list.Volumes) != 1 {
			t.Errorf("b lists %+v, %v; want no volume that it calls unreachable", list.Volumes, err)
		}

		c.Must(c.Operator(1).Remove(t.Context(), "vol0", client.RemoveRequest{Disconnect: true, NoMajority: true}))
		time.Sleep(time.Minute) // virtual time
		for _, s := range c.Servers {
			if s.Volume("vol0") != nil {
				t.Errorf("server %s has missed the removal", s.ID())
			}
		}
		_, err = c.Operator(1).Retire(t.Context(), client.RetireRequest{Server: "a"}) // it has the volume "own"
		want(err, "may have volumes")
	})
}

// Bug: without TLS a resynced copy got no snapshot, and the last holder of one was resynced at once.
func TestLinksWithoutTLSCarrySnapshots(t *testing.T) {
	plain := func(o *server.Options) { o.Net, o.Insecure = farNet{o.Net}, true }
	servertest.InBubble(t, 2, plain, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		c.Snapshot(0, "old")
		c.Await(1, "with the snapshot", func(client.VolumeStatus) bool { return len(c.Vol(1).PointInTime().Snapshots()) == 1 })
		c.Vol(1).SnapshotStore.Drop("a test wants it")
		c.Vol(1).SnapshotTransfer().NoteReset()
		c.Await(1, "with the snapshot again", func(client.VolumeStatus) bool { return len(c.Vol(1).PointInTime().Snapshots()) == 1 })
	})
}

func TestMasterAwaitsTheSnapshotsOfASlaveWithoutTLS(t *testing.T) {
	plain := func(o *server.Options) { o.Net, o.Insecure = farNet{o.Net}, true }
	servertest.InBubble(t, 2, plain, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		c.Snapshot(0, "old")
		c.Hide(1, "inventory")
		c.Must(nil, c.Forget(0, "b", true))
		time.Sleep(10 * time.Minute) // virtual time, in which b gets in sync again
		if st := c.Status(0); len(st.InSync) != 2 || st.State != client.StateDegraded {
			t.Errorf("the master is %s with %v in sync, want degraded with both: %s", st.State, st.InSync, st.Reason)
		}
	})
}
