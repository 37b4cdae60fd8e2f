package server_test

import (
	"context"
	"net"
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
	conn, err := net.Dial("tcp", c.Addrs[i].Addr)
	if err != nil {
		c.T.Fatal(err)
	}
	c.T.Cleanup(func() { conn.Close() })
	if err := conn.SetDeadline(time.Now().Add(servertest.Timeout)); err != nil {
		c.T.Fatal(err)
	}
	side := wire.Side{Known: []record.ServerID{c.Addrs[i].ID}, Hello: wire.Hello{VersionMin: wire.OldestVersion, VersionMax: wire.Version,
		Server: record.MustServerID(id), Incarnation: record.Incarnation{1}, Nonce: wire.Nonce{1}, Cluster: "lab"}}
	if _, _, err := wire.Dial(conn, &side); err != nil {
		c.T.Fatal(err)
	}
	return conn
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
