package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

func TestReloadAppliesOnlySafeAddressChanges(t *testing.T) {
	for _, tt := range []struct{ running, next, fixed, servers string }{
		{"a=h:1 b=h:2", "a=h:1 b=h:2", "[]", "[]"},
		{"a=h:1 b=h:2", "a=h:1 b=h:2 c=h:3", "[]", "[{c h:3 false}]"},
		{"a=h:1 b=h:2", "a=h:4 b=h:5", "[]", "[{a h:4 false} {b h:5 false}]"},
		{"a=h:1", "a=h:1 b=h:2", "[]", "[{b h:2 false}]"},
		{"a=h:1 b=h:2", "a=h:4", "[]", "[{a h:4 false}]"}, // b stays in the directory,
		{"a=h:1", "a=h:1 tls", "[]", "[]"},
		{"a=h:1", "a=n:1 tls", "[nbd peers server]", ""}, // a network is open with TLS only
	} {
		makeConfig := func(text string) *config.Config {
			c := &config.Config{ID: "a"}
			for _, s := range strings.Fields(text) {
				id, addr, ok := strings.Cut(s, "=")
				if !ok {
					c.PeerTLS.Cert, c.NBDTLS.Mode = "cert", "require"
					continue
				}
				c.Servers = append(c.Servers, config.Server{ID: id, Addr: client.Addr(addr)})
			}
			c.Peers, c.NBD = c.Servers[0].Addr, []client.Addr{c.Servers[0].Addr[:1]}
			return c
		}
		running, next := makeConfig(tt.running), makeConfig(tt.next)
		if got := fmt.Sprint(fixedAddresses(running, next)); got != tt.fixed {
			t.Errorf("%s, then %s: %s need a restart, want %s", tt.running, tt.next, got, tt.fixed)
		}
		if got := fmt.Sprint(newServers(running, next)); tt.servers != "" && got != tt.servers {
			t.Errorf("%s, then %s: takes in %s, want %s", tt.running, tt.next, got, tt.servers)
		}
	}
}

func TestNewClusterNameNeedsARestart(t *testing.T) {
	pki := cmdtest.PKI(t, "lab", "server-a", "server-b")
	foreign := cmdtest.PKI(t, "lib", "server-a", "server-b")
	makeConfig := func(cluster, pki string) (*config.Config, error) {
		certFile, key, ca := cert.ServerFiles(filepath.Join(pki, "server-a"))
		cfg := config.Default()
		cfg.Cluster, cfg.ID, cfg.Data, cfg.PeerTLS = cluster, "a", t.TempDir(), config.PeerTLS{Cert: certFile, Key: key, CA: ca}
		return cfg, nil
	}
	cfg, _ := makeConfig("lab", pki)
	log := slog.New(slog.DiscardHandler)
	r, err := newReloader(cfg, log, new(slog.LevelVar), func() (*config.Config, error) { return makeConfig("lib", pki) }, func(string) {})
	if err != nil {
		t.Fatal(err)
	}
	r.server = singleServer(t)
	r.open = &listeners{list: []listener{{nil, "admin", cfg.Admin}}}
	r.reload(t.Context())
	if r.cfg.Load().Cluster != "lab" {
		t.Errorf("cluster %s is in force, want that of the start", r.cfg.Load().Cluster)
	}
	if s, c := cmdtest.Handshake(t, r.keys.peerTLS(), cmdtest.PeerTLS(t, pki, client.HolderServer, "b", "lab")); s != nil || c != nil {
		t.Errorf("a server of the cluster of the start: %v, %v", s, c)
	}
	if s, c := cmdtest.Handshake(t, r.keys.peerTLS(), cmdtest.PeerTLS(t, foreign, client.HolderServer, "b", "lib")); s == nil || c == nil {
		t.Errorf("a server of the cluster to come: %v, %v, want both to refuse", s, c)
	}
}

// TestSignalsDuringAReloadCoalesce: signals come as signal.Notify sends them, into
// a channel with space for one.
func TestSignalsDuringAReloadCoalesce(t *testing.T) {
	hups := make(chan os.Signal, 1)
	hup := func() {
		select {
		case hups <- syscall.SIGHUP:
		default:
		}
	}
	begun, proceed := make(chan int), make(chan struct{})
	n := 0
	load := func() (*config.Config, error) {
		n++
		begun <- n
		<-proceed
		return nil, errors.New("nothing new")
	}
	r, err := newReloader(config.Default(), slog.New(slog.DiscardHandler), new(slog.LevelVar), load, func(string) {})
	if err != nil {
		t.Fatal(err)
	}
	r.server = singleServer(t)
	ctx, cancel := context.WithCancel(t.Context())
	r.start(ctx, hups)
	hup()
	<-begun
	for range 5 {
		hup()
	}
	proceed <- struct{}{}
	if got := <-begun; got != 2 {
		t.Errorf("reload %d, want the second", got)
	}
	cancel()
	proceed <- struct{}{}
	<-r.done
	if n != 2 || len(hups) != 0 {
		t.Errorf("%d reloads and %d signals left, want 2 and none", n, len(hups))
	}
}

// With peer_timeout in its file, every check asked to restart the server for a key called "-".
func TestPreviewAsksForARestartOnlyAfterAChange(t *testing.T) {
	parse := func(text string) *config.Config {
		c := config.Default()
		if err := c.Parse(text); err != nil {
			t.Fatal(err)
		}
		return c
	}
	restarts := func(was, now string) []string {
		var shown strings.Builder
		if err := encodeRunning(&shown, parse(was)); err != nil {
			t.Fatal(err)
		}
		running, err := decodeRunning(shown.String())
		if err != nil {
			t.Fatal(err)
		}
		return findUnapplied(t.Context(), running, parse(now), func(context.Context, string) *client.VolumeStatus { return nil }).restart
	}
	files := []string{`peer_timeout = "2s"`}
	examples, _ := filepath.Glob("../../../deploy/examples/*.toml")
	for _, path := range examples {
		text, err := config.ReadText(path)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, text, regexp.MustCompile(`(?m)^# ?(\w+ += .*|\[+\w+\]+)$`).ReplaceAllString(text, "$1"))
	}
	for _, text := range files {
		if config.Default().Parse(text) != nil { // with all its commented keys, an example may repeat one
			continue
		}
		if got := restarts(text, text); len(got) > 0 {
			t.Errorf("a restart for %v, although this file is unchanged:\n%s", got, text)
		}
	}
	fixed := fmt.Sprintf("peer_timeout = %q", config.Default().PeerTimeout)
	if got := restarts("", fixed); !slices.Equal(got, []string{"peer_timeout"}) || len(examples) == 0 {
		t.Errorf("after adding %s: got %v, want a restart for that key", fixed, got)
	}
}
