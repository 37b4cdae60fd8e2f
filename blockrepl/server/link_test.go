package server_test

import (
	"context"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// dialAs opens a link to server i as server id would.
func (c *cluster) dialAs(i int, id string) net.Conn {
	c.T.Helper()
	conn, err := c.dialAsRelease(i, id, wire.Version, "test")
	c.Must(nil, err)
	return conn
}

// dialAsRelease is dialAs for a program of another version. It returns the handshake's error.
func (c *cluster) dialAsRelease(i int, id string, protocol uint16, version string) (net.Conn, error) {
	c.T.Helper()
	conn, err := net.Dial("tcp", c.Addrs[i].Addr)
	if err != nil {
		c.T.Fatal(err)
	}
	c.T.Cleanup(func() { conn.Close() })
	if err := conn.SetDeadline(time.Now().Add(servertest.Timeout)); err != nil {
		c.T.Fatal(err)
	}
	side := wire.Side{Known: []record.ServerID{c.Addrs[i].ID}, Hello: wire.Hello{VersionMin: protocol - 1, VersionMax: protocol, Software: "blockrepl " + version,
		Server: record.MustServerID(id), Incarnation: record.Incarnation{1}, Nonce: wire.Nonce{1}, Cluster: "lab"}}
	_, _, err = wire.Dial(conn, &side)
	return conn, err
}

func TestServerOfAnOlderReleaseThanThePreviousIsRefused(t *testing.T) {
	c := newCluster(t, 2, nil)
	c.Start(1)
	const way = "upgrade all servers to " + wire.PreviousRelease + " first, or stop all servers once"
	if _, err := c.dialAsRelease(1, "a", wire.OldestVersion-1, "0.6.0"); err == nil || !strings.Contains(err.Error(), "upgrade") {
		t.Fatalf("got %v, want a refusal that advises an upgrade", err)
	}
	c.Await(1, "the refusal in the status", func(VolumeStatus) bool {
		trouble, _ := c.Servers[1].Host().Links.Status(c.Addrs[0].ID)
		return strings.Contains(trouble, way)
	})
}

func TestGateOpensWhenTheLastServerIsUpgraded(t *testing.T) {
	c := newCluster(t, 2, nil)
	c.Start(1)
	a, b := c.Addrs[0].ID, c.Servers[1]
	await := func(what string, behind ...record.ServerID) {
		t.Helper()
		c.Await(1, what, func(VolumeStatus) bool { return slices.Equal(b.Directory().View().Behind(), behind) })
	}
	conn, err := c.dialAsRelease(1, "a", wire.OldestVersion, wire.PreviousRelease)
	c.Must(nil, err)
	await("a is behind, by its link", a)
	conn.Close()
	await("a has announced nothing")
	entry := b.Membership().Entry(a)
	entry.Version, entry.Wire = 1, wire.OldestVersion
	c.Must(nil, b.Directory().Put(entry.Entry()))
	await("a is behind, by its announcement", a)
	if b.Directory().View().Upgraded() {
		t.Error("the gate is open although a is behind")
	}
	if err := b.Lifecycle().CheckGroup(t.Context(), record.VolumeID{}, "vm1"); err == nil {
		t.Error("a volume may join a group although a is behind")
	}
	c.Start(0)
	c.Await(1, "a has announced its upgrade", func(VolumeStatus) bool {
		return b.Membership().Entry(a).Wire == wire.Version && b.Directory().View().Upgraded()
	})
	c.Stop(0, false)
	await("a is down, but upgraded")
	if _, err := c.dialAsRelease(1, "a", wire.OldestVersion, wire.PreviousRelease); err == nil || !strings.Contains(err.Error(), "upgrade the older one") {
		t.Errorf("a goes back behind the open gate, and gets %v", err)
	}
}

type flakyConn struct {
	net.Conn
	left int
}

func (c *flakyConn) Write(p []byte) (int, error) {
	if c.left -= len(p); c.left < 0 {
		c.Conn.Close()
	}
	return c.Conn.Write(p)
}

func TestBrokenLinksLoseNothing(t *testing.T) {
	r := servertest.Seeded(t)
	c := newCluster(t, 3, nil)
	c.Change = func(o *Options) { o.Net = &breaking{} }
	c.Start(0, 1, 2)
	cl := c.Connect(1, "client")
	want := make([]byte, 1<<20)
	for range 300 {
		p := servertest.Noise(r, 512*(1+r.IntN(16)))
		off := r.IntN(len(want) - len(p))
		cl.Write(int64(off), p)
		copy(want[off:], p)
	}
	cl.WantRead(0, want)
	c.EqualImages(0, 1, 2)
}

// breaking closes each dialled connection after 300 KiB were written to it.
type breaking struct{ TCPNet }

func (b *breaking) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := b.TCPNet.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return &flakyConn{conn, 300 << 10}, nil
}
