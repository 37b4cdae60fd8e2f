package attach

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd"
	"github.com/blockrepl/blockrepl/nbd/nbdtest"
)

// older are the exports of a server of the version before, which knows no option "grows".
type older struct{ *nbdtest.MemDisk }

func (older) List(context.Context, *nbd.Client) ([]string, error) { return nil, nil }

func (o older) Describe(_ context.Context, _ *nbd.Client, name string) (nbd.Info, error) {
	if strings.Contains(name, "grows") {
		return nbd.Info{}, fmt.Errorf("%w: export name %q: unknown option \"grows\"", nbd.ErrNotPermitted, name)
	}
	return o.Info(), nil
}

func (o older) Open(ctx context.Context, c *nbd.Client, name string) (nbd.Disk, nbd.Info, error) {
	info, err := o.Describe(ctx, c, name)
	return o, info, err
}

func olderServer(t *testing.T, size int64) client.Addr {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server, err := nbd.NewServer(nbd.Options{Exports: older{nbdtest.NewMemDisk(nbd.Info{Size: size})}, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- server.Serve(t.Context(), listener) }()
	t.Cleanup(func() { server.Close(); <-served })
	return client.Addr(listener.Addr().String())
}

// A server before 0.2.0 answers requests beyond the size that was negotiated with an error, which the
// file system would not survive.
func TestDeviceDoesNotGrowWhileAnOlderServerMayServeIt(t *testing.T) {
	older := olderServer(t, 2<<20)
	r := startServer(t)
	r.resizeTo(2 << 20)
	k := newFakeKernel(t)
	k.put("sys/nbd0/size", "2048")
	a := &attachment{device: k.device(), Options: Options{Volume: "vol0", Client: "db1", Out: io.Discard}}
	for _, tt := range []struct {
		servers []client.Addr
		want    sizeOffer
	}{
		{[]client.Addr{r.addr}, sizeOffer{size: 2 << 20}},
		{[]client.Addr{r.addr, "127.0.0.1:1"}, sizeOffer{size: 2 << 20}},
		{[]client.Addr{r.addr, older}, sizeOffer{size: 2 << 20, older: older}},
		{[]client.Addr{older, r.addr}, sizeOffer{size: 2 << 20, older: older}},
	} {
		a.Servers = tt.servers
		if got, larger := a.askSize(t.Context(), 0); got != tt.want || !larger {
			t.Errorf("%v: %+v, %v, want %+v", tt.servers, got, larger, tt.want)
		}
	}
	k.put("sys/nbd0/size", "4096")
	if got, larger := a.askSize(t.Context(), 0); larger {
		t.Errorf("offered %+v to a device that has it", got)
	}
}
