package attach

import (
	"net"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// entrance is a socket that leads to a server, and so stands in for one of the servers of a cluster.
type entrance struct {
	addr  client.Addr
	hangs atomic.Bool // nothing passes any more, but the connections stay open
}

// twoServers returns two addresses that serve the same vol0.
func twoServers(t *testing.T) (a, b *entrance) {
	r := startServer(t)
	return entranceOf(t, r), entranceOf(t, r)
}

func entranceOf(t *testing.T, r *testServer) *entrance {
	e := &entrance{addr: client.Addr("unix:" + filepath.Join(t.TempDir(), "nbd.sock"))}
	l, err := net.Listen("unix", e.addr.Target())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			far, err := net.Dial("unix", r.addr.Target())
			if err != nil {
				near.Close()
				continue
			}
			go e.pass(t, near, far)
			go e.pass(t, far, near)
		}
	}()
	return e
}

func (e *entrance) pass(t *testing.T, from, to net.Conn) {
	defer to.Close()
	buffer := make([]byte, 64<<10)
	for {
		n, err := from.Read(buffer)
		if e.hangs.Load() {
			<-t.Context().Done()
			return
		}
		if err != nil {
			return
		}
		if _, err := to.Write(buffer[:n]); err != nil {
			return
		}
	}
}
