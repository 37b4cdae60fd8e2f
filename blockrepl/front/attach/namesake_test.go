package attach

import (
	"context"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd"
)

// withNamesake is a server at which the client debian is connected from another host. A test's real server would see all
// its clients on one host.
type withNamesake struct{ nbd.Exports }

func (withNamesake) Describe(_ context.Context, _ *nbd.Client, name string) (nbd.Info, error) {
	if !strings.Contains(name, "client=debian") {
		return nbd.Info{}, nbd.ErrUnknownExport
	}
	return nbd.Info{Size: 1 << 20, Description: `{"namesake":"192.0.2.1"}`}, nil
}

func (withNamesake) Open(context.Context, *nbd.Client, string) (nbd.Disk, nbd.Info, error) {
	return nil, nbd.Info{}, nbd.ErrUnknownExport
}

// Bug: a clone of a host took that host's mounted volume, without --takeover.
func TestHostWithTheSameNameIsRefused(t *testing.T) {
	server, err := nbd.NewServer(nbd.Options{Exports: withNamesake{}, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go server.Serve(t.Context(), ln)
	a := &attachment{mayHaveNamesake: true, Options: Options{Volume: "vol0", Client: "debian", Servers: []client.Addr{client.Addr(ln.Addr().String())}, Out: io.Discard}}
	a.setTenure(client.NewTenure(false))
	_, err = a.dialAny(t.Context(), true)
	if f, ok := err.(*term.Failure); !ok || f.Code != term.ExitRefused || !strings.Contains(err.Error(), "192.0.2.1") {
		t.Errorf("got %v, want a refusal that names the other host", err)
	}
}
