package commands

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/porttest"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"github.com/urfave/cli/v2"
)

// commandServer runs a single server and returns its peer address, where it accepts remote commands.
func commandServer(t *testing.T, pki, cluster string) string {
	t.Helper()
	peers, _ := commandServerWithSocket(t, pki, cluster)
	return peers
}

// commandServerWithSocket is like commandServer, and also returns the path of the server's socket for commands.
func commandServerWithSocket(t *testing.T, pki, cluster string) (peers, socket string) {
	t.Helper()
	peers, dir := porttest.Reserve(t), t.TempDir()
	admin := "unix:" + filepath.Join(dir, "admin")
	ended := make(chan int)
	go func() { // exits when the test's context is cancelled
		ended <- run(t.Context(), []string{"blockrepl", "serve", "--cluster", cluster, "--id", "a", "--data", filepath.Join(dir, "data"), "--nbd", "unix:" + filepath.Join(dir, "nbd"),
			"--admin", admin, "--peers", peers, "--volume", "vol0 size=1MiB", "--peer-tls-certificates", filepath.Join(pki, "server-a")}, io.Discard, io.Discard)
	}()
	t.Cleanup(func() {
		if code := <-ended; code != term.ExitOK {
			t.Errorf("serve: exit %d", code)
		}
	})
	awaitAdmin(t, admin)
	runUntil(t, "healthy", "status", "--admin", admin)
	return peers, strings.TrimPrefix(admin, "unix:")
}

// awaitAdmin waits until a server in this process answers. A command must not start earlier: both would parse their
// arguments at once, and package cli keeps its help flag in a global.
func awaitAdmin(t *testing.T, admin string) {
	t.Helper()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(cmdtest.Timeout); ; <-tick.C {
		_, err := client.New(client.Addr(admin)).Volumes(t.Context())
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
}

func TestCommandsFromAnotherHost(t *testing.T) {
	pki := makePKI(t, "lab", "--for-server", "a=h", "--for-client", "db1", "--for-admin", "eve", "--for-viewer", "wall")
	foreign := makePKI(t, "lab", "--for-server", "a=h", "--for-admin", "eve")
	other := makePKI(t, "other", "--for-server", "a=h")
	addr := commandServer(t, pki, "lab")
	nbd, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer nbd.Close()
	go func() { // ends with nbd
		for {
			conn, err := nbd.Accept()
			if err != nil {
				return
			}
			fmt.Fprint(conn, "NBDMAGICIHAVEOPT")
		}
	}()
	for _, tt := range []struct {
		name, host, certificate, command string
		code                             int
		want                             string
	}{
		{"an admin looks", addr, pki + "/admin-eve", "status", term.ExitOK, "vol0"},
		{"an admin acts", addr, pki + "/admin-eve", "volume set vol0 keep=2GiB", term.ExitOK, "keep 2GiB"},
		{"a viewer looks", addr, pki + "/view-wall", "status", term.ExitOK, "vol0"},
		{"a viewer acts", addr, pki + "/view-wall", "volume member exclude vol0 b", term.ExitRefused, "is for viewing only; use an admin"},
		{"a client of exports", addr, pki + "/client-db1", "status", term.ExitUsage, "is for a client, and not for commands"},
		{"another CA", addr, foreign + "/admin-eve", "status", term.ExitUnreachable, "unknown authority"},
		{"another cluster", commandServer(t, other, "other"), pki + "/admin-eve", "status", term.ExitUnreachable, "name a server of cluster lab"},
		{"no server", nbd.Addr().String(), pki + "/admin-eve", "status", term.ExitUnreachable, "name the port at which it listens for other servers"},
		{"nobody there", "127.0.0.1:1", pki + "/admin-eve", "status", term.ExitUnreachable, "connection refused"},
		{"no certificate", addr, pki, "status", term.ExitUsage, "there is no certificate in"},
		{"no address", "10.0.0.1:x", pki + "/admin-eve", "status", term.ExitUsage, "--host"},
	} {
		args := append(strings.Fields(tt.command), "--host", tt.host, "--certificates", tt.certificate, "--timeout", "20s")
		code, out, errs := runHere(t, args...)
		if code != tt.code || !strings.Contains(out+errs, tt.want) {
			t.Errorf("%s: exit %d, want %d with %q: %s%s", tt.name, code, tt.code, tt.want, out, errs)
		}
	}
}

// A server that trusts another CA says so only after the handshake.
func TestServerThatRefusesACertificateIsNamed(t *testing.T) {
	pki, foreign := makePKI(t, "lab", "--for-server", "a=h", "--for-admin", "eve"), makePKI(t, "lab", "--for-admin", "eve")
	ca, err := os.ReadFile(filepath.Join(pki, "ca", "ca-cert.pem"))
	if err != nil {
		t.Fatal(err)
	}
	mixed := filepath.Join(foreign, "admin-eve")
	if err := os.WriteFile(filepath.Join(mixed, "ca-cert.pem"), ca, 0o600); err != nil {
		t.Fatal(err)
	}
	code, _, errs := runHere(t, "status", "--host", commandServer(t, pki, "lab"), "--certificates", mixed)
	if code != term.ExitRefused || !strings.Contains(errs, "does not accept this certificate") {
		t.Errorf("exit %d, %s", code, errs)
	}
}

func TestExpiredCertificateIsReportedBeforeConnecting(t *testing.T) {
	pki := makePKI(t, "lab", "--for-server", "a=h")
	ca, err := cert.OpenCA(filepath.Join(pki, "ca", "ca-cert.pem"), filepath.Join(pki, "ca", "ca-key.pem"))
	if err != nil {
		t.Fatal(err)
	}
	old := filepath.Join(pki, "admin-old")
	if err := ca.Issue(old, "lab", cert.Request{Role: client.HolderAdmin, Name: "old"}, -time.Minute); err != nil {
		t.Fatal(err)
	}
	code, _, errs := runHere(t, "status", "--host", "127.0.0.1:1", "--certificates", old)
	if code != term.ExitUsage || !strings.Contains(errs, "expired") || !strings.Contains(errs, "`blockrepl cert create --for-admin old`") {
		t.Errorf("exit %d, %s", code, errs)
	}
}

func TestCommandTargetPrecedence(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "w.toml")
	if err := os.WriteFile(file, []byte("host = \"10.0.0.9\"\ncertificates = \"/c\"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ env, args, want string }{
		{"", "--admin 127.0.0.1:1", "127.0.0.1:1  "},
		{"", "--host h --certificates /d", " h /d"},
		{"", "--config " + file, "127.0.0.1:10811 10.0.0.9 /c"},
		{"", "--host h --config " + file, " h /c"},
		{"HOST=e", "--certificates /d", " e /d"},
		{"HOST=e", "--admin 127.0.0.1:1", "127.0.0.1:1  "},
		{"ADMIN=127.0.0.1:2", "--host h --certificates /d", " h /d"},
		{"", "--host h --admin 127.0.0.1:1", "--admin and --host: name one server"},
	} {
		t.Setenv("BLOCKREPL_HOST", "")
		t.Setenv("BLOCKREPL_ADMIN", "")
		if name, value, ok := strings.Cut(tt.env, "="); ok {
			t.Setenv("BLOCKREPL_"+name, value)
		}
		got := ""
		app := &cli.App{Flags: adminFlags(), Action: func(c *cli.Context) error {
			w, err := targetOf(c)
			got = fmt.Sprintf("%s %s %s", w.Admin, w.Host, w.Certificates)
			return err
		}}
		if err := app.Run(append([]string{"x"}, strings.Fields(tt.args)...)); err != nil {
			got = err.Error()
		}
		if got != tt.want {
			t.Errorf("%s %s: %q, want %q", tt.env, tt.args, got, tt.want)
		}
	}
}
