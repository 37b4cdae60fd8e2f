package attach

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/daemon"
	"github.com/rogpeppe/go-internal/testscript"
	"github.com/urfave/cli/v2"
)

// TestMain installs the test binary as "serve", so that tests can run servers as processes and signal them.
func TestMain(m *testing.M) {
	testscript.Main(m, map[string]func(){"serve": func() {
		app := &cli.App{Flags: config.Flags(), Action: func(c *cli.Context) error {
			return daemon.Run(c.Context, daemon.Options{Load: func() (*config.Config, error) { return config.Load(c) }, Log: os.Stderr})
		}}
		if err := app.Run(os.Args); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	}})
}

// testServer is a server process with one volume, vol0.
type testServer struct {
	t      *testing.T
	addr   client.Addr
	server *cmdtest.Child
}

func startServer(t *testing.T, flags ...string) *testServer {
	dir := t.TempDir()
	notify, next := cmdtest.NotifySocket(t)
	r := &testServer{t: t, addr: client.Addr("unix:" + filepath.Join(dir, "nbd.sock"))}
	r.server = cmdtest.Start(t, []string{"NOTIFY_SOCKET=" + notify}, append([]string{"serve", "--cluster", "lab", "--id", "a", "--data", filepath.Join(dir, "data"),
		"--nbd", string(r.addr), "--peers", "127.0.0.1:0", "--admin", "unix:" + filepath.Join(dir, "admin.sock"), "--volume", "vol0 size=1MiB"}, flags...)...)
	if got := next(); got != "READY=1" {
		t.Fatalf("message %q", got)
	}
	t.Cleanup(func() { r.server.Stop(t, syscall.SIGTERM) })
	return r
}

// admin returns a client for the server's admin socket.
func (r *testServer) admin() *client.Client {
	return client.New(client.Addr("unix:" + filepath.Join(filepath.Dir(r.addr.Target()), "admin.sock")))
}

// resizeTo grows vol0.
func (r *testServer) resizeTo(size int64) {
	r.t.Helper()
	if _, err := r.admin().Resize(r.t.Context(), "vol0", client.ResizeRequest{SizeBytes: size}); err != nil {
		r.t.Fatal(err)
	}
}
