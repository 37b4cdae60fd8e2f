package docker

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/daemon"
	"github.com/docker/go-plugins-helpers/volume"
	"github.com/urfave/cli/v2"
)

// These tests need no kernel. TestKernelClient in package e2e mounts volumes.

// startServer returns the options of a plugin in a new cluster. TestPluginOnATeamsDoor replaces it.
var startServer = startLoneServer

// startLoneServer runs a server in this process, and returns the options of a plugin beside it. The lines of
// more end its configuration.
func startLoneServer(t *testing.T, more ...string) Options {
	t.Helper()
	s := newServer(t, "a", "127.0.0.1:0", more...)
	s.start()
	return s.Options
}

// testServer is a server that can be stopped and started again.
type testServer struct {
	Options
	t    *testing.T
	file string
	stop func()
}

func newServer(t *testing.T, id, peers string, more ...string) *testServer {
	t.Helper()
	if _, err := exec.LookPath("mkfs.ext4"); err != nil && os.Getenv("CI") == "" {
		t.Skip("needs mkfs.ext4")
	}
	dir, err := os.MkdirTemp("", "docker") // the path of t.TempDir may be too long for a socket
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	admin, nbd := "unix:"+filepath.Join(dir, "admin"), "unix:"+filepath.Join(dir, "nbd")
	file := filepath.Join(dir, id+".toml")
	text := fmt.Sprintf("cluster = \"test\"\nid = %q\ndata = %q\nnbd = [%q]\nadmin = %q\npeers = %q\nlog_level = \"warn\"\n",
		id, filepath.Join(dir, "data"), nbd, admin, peers)
	must(t, os.WriteFile(file, []byte(text+strings.Join(more, "\n")), 0o600))
	return &testServer{t: t, file: file,
		Options: Options{Admin: client.New(client.Addr(admin)), NBD: client.Addr(nbd), Log: slog.New(slog.NewTextHandler(t.Output(), nil))}}
}

func (s *testServer) start() {
	t := s.t
	notify, next := cmdtest.NotifySocket(t)
	t.Setenv("NOTIFY_SOCKET", notify)
	app := &cli.App{Flags: config.Flags(), Action: func(c *cli.Context) error {
		return daemon.Run(c.Context, daemon.Options{Load: func() (*config.Config, error) { return config.Load(c) }, Log: t.Output()})
	}}
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := app.RunContext(ctx, []string{"serve", "--config", s.file}); err != nil {
			t.Error(err)
		}
	})
	s.stop = func() { cancel(); wg.Wait() }
	t.Cleanup(s.stop)
	for !strings.Contains(next(), "READY=1") {
	}
	t.Setenv("NOTIFY_SOCKET", "")
}

// newHost returns a plugin without a socket or a sweep. All have the same host name.
func newHost(t *testing.T, o Options) *plugin {
	t.Helper()
	return hostIn(t, o, t.TempDir())
}

func hostIn(t *testing.T, o Options, dir string) *plugin {
	t.Helper()
	st, err := openState(dir)
	must(t, err)
	t.Cleanup(st.close)
	known, err := openSeen(st, o.Log)
	must(t, err)
	p := &plugin{Options: o, ctx: t.Context(), state: st, seen: known, host: "docker@host/" + st.id, slots: map[string]*slot{}}
	t.Cleanup(p.tasks.Wait)
	return p
}

func create(p *plugin, name string, options ...string) error {
	r := &volume.CreateRequest{Name: name, Options: map[string]string{}}
	for _, o := range options {
		key, value, _ := strings.Cut(o, "=")
		r.Options[key] = value
	}
	return p.Create(p.ctx, r)
}

// newTarget creates a volume.
func newTarget(t *testing.T, p *plugin, name string) target {
	t.Helper()
	must(t, create(p, name, "size=16MiB"))
	v, err := lookUp(t.Context(), p.Admin, name)
	must(t, err)
	return target{p.NBD, name, v.UUID}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, says string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), says) {
		t.Errorf("got %v, want an error with %q", err, says)
	}
}

func content(t *testing.T, o Options, volume string) []byte {
	t.Helper()
	disk, err := (&client.Opener{ReadOnly: true}).Open(t.Context(), volume, o.NBD)
	must(t, err)
	defer disk.Close()
	size, err := disk.Size()
	must(t, err)
	data := make([]byte, size)
	_, err = disk.ReadAt(data, 0)
	must(t, err)
	return data
}

func TestConcurrentCreationsYieldOneIntactVolume(t *testing.T) {
	o := startServer(t)
	hosts := []*plugin{newHost(t, o), newHost(t, o), newHost(t, o)}
	list, err := o.Admin.Projects(t.Context())
	must(t, err)
	_, err = o.Admin.Create(t.Context(), scratchName(hosts[0].state.id, "data", list.Projects), client.CreateRequest{SizeBytes: 1 << 20}) // left by a crash
	must(t, err)
	var wg sync.WaitGroup
	for _, p := range hosts {
		wg.Go(func() {
			if err := create(p, "data", "size=16MiB", "history=1h"); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if list, err := o.Admin.Volumes(t.Context()); err != nil || len(list.Volumes) != 1 || list.Volumes[0].Name != "docker.data" {
		t.Fatalf("got %+v, %v, want only docker.data", list.Volumes, err)
	}
	before := content(t, o, "docker.data")
	image := filepath.Join(t.TempDir(), "image")
	must(t, os.WriteFile(image, before, 0o600))
	must(t, runTool(exec.Command("e2fsck", "-fn", image)))

	must(t, create(hosts[0], "data"))
	must(t, create(hosts[1], "data", "size=16MiB"))
	wantError(t, create(hosts[0], "data", "size=1GiB"), "blockrepl volume resize docker.data 1GiB")
	if string(content(t, o, "docker.data")) != string(before) {
		t.Error("a repeated create changed the volume")
	}
	if list, err := hosts[2].List(t.Context(), nil); err != nil || len(list.Volumes) != 1 || list.Volumes[0].Name != "data" {
		t.Errorf("got %+v, %v, want the volume data", list, err)
	}
	for _, p := range hosts {
		must(t, p.Remove(t.Context(), &volume.RemoveRequest{Name: "data"}))
	}
	_, err = hosts[0].Get(t.Context(), &volume.GetRequest{Name: "data"})
	wantError(t, err, "no running server has the volume")
	must(t, create(hosts[0], "data", "size=16MiB"))
}

func TestNewVolumeHasItsOptions(t *testing.T) {
	o := startServer(t)
	must(t, create(newHost(t, o), "data", "size=16MiB", "iops=10", "bandwidth=1MiB", "history=1w", "snapshots=hourly:24, daily:7", "scrub_every=1d12h", "label=db", "follow=OFF"))
	r, err := o.Admin.Set(t.Context(), "docker.data", client.SetRequest{KeepBytes: 1 << 30})
	const want = "keep 1GiB, history 7d, snapshots hourly:24,daily:7, group off, scrub_every 36h, follow off, iops 10, bandwidth 1MiB/s, heal_after 1h, tags off, apart off, backup yes, label db"
	if got := option.OfReport(&r).String(); err != nil || !strings.HasSuffix(got, want) {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
}

func TestBadRequestsLeaveNothingBehind(t *testing.T) {
	o := startServer(t)
	p := newHost(t, o)
	for says, options := range map[string][]string{
		"needs a size":          nil,
		`option size "ten"`:     {"size=ten"},
		"at least 16MiB":        {"size=1MiB"},
		`unknown option "szie`:  {"szie=1GiB"},
		`option copies "0"`:     {"size=16MiB", "copies=0"},
		`option history "long"`: {"size=16MiB", "history=long"},
		"shared does not apply": {"size=16MiB", "shared=yes"},
		`option iops "1"`:       {"size=16MiB", "iops=1"},
		"ssd":                   {"size=16MiB", "tags=ssd"},
	} {
		wantError(t, create(p, "data", options...), says)
	}
	for _, name := range []string{"", "../data", strings.Repeat("x", nameMax+1)} {
		wantError(t, create(p, name, "size=16MiB"), "want a name")
	}
	_, err := p.Mount(t.Context(), &volume.MountRequest{Name: "data"})
	wantError(t, err, "no running server has the volume")
	t.Setenv("PATH", "")
	wantError(t, create(p, strings.Repeat("x", nameMax), "size=16MiB"), "install e2fsprogs")
	if list, err := o.Admin.Volumes(t.Context()); err != nil || len(list.Volumes)+len(p.slots) != 0 {
		t.Errorf("got %+v, %v and %d slots, want none", list.Volumes, err, len(p.slots))
	}
	p.Admin = client.New("unix:" + client.Addr(filepath.Join(t.TempDir(), "none")))
	wantError(t, create(p, "data", "size=16MiB"), "systemctl status blockrepl")
}

func TestVolumePossiblyOnADeadServerIsNotRecreated(t *testing.T) {
	var servers []string
	for _, id := range []string{"a", "b", "c"} {
		mute, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		defer mute.Close()
		servers = append(servers, fmt.Sprintf("[[server]]\nid = %q\naddr = %q", id, mute.Addr()))
	}
	p := newHost(t, startServer(t, servers...))
	wantError(t, create(p, "data", "size=16MiB", "copies=1"), "start or retire these: b, c")
}

func TestForeignVolumeIsNeitherFormattedNorClaimed(t *testing.T) {
	o := startServer(t)
	p := newHost(t, o)
	_, err := o.Admin.Create(t.Context(), "docker.data", client.CreateRequest{SizeBytes: sizeMin})
	must(t, err)
	must(t, create(p, "data", "size=16MiB"))
	_, err = p.Mount(t.Context(), &volume.MountRequest{Name: "data"})
	wantError(t, err, "was not created by")
	if strings.Trim(string(content(t, o, "docker.data")), "\x00") != "" {
		t.Error("the volume was written to")
	}
	if names, err := p.state.names(); err != nil || len(names) != 0 {
		t.Errorf("got the records %q, %v, want none", names, err)
	}
}

func TestRebootedHostReleasesItsVolumes(t *testing.T) {
	o := startServer(t)
	p := newHost(t, o)
	v := newTarget(t, p, "data")
	rec, err := p.own(t.Context(), new(slot), "data", nil)
	must(t, err)
	rec.Users["db"] = 1
	must(t, p.state.save("data", rec))
	must(t, p.sweep(new(slot), "data"))
	if by, err := v.owner(t.Context()); by != "" || err != nil {
		t.Errorf("got the owner %q, %v, want none", by, err)
	}
}

func TestSecondPluginIsRefused(t *testing.T) {
	dir := t.TempDir()
	o := withoutServer(t)
	o.Socket, o.StateDir = filepath.Join(dir, "sock"), dir
	notify, next := cmdtest.NotifySocket(t)
	t.Setenv("NOTIFY_SOCKET", notify)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- Serve(ctx, o) }()
	next()
	second := o
	wantError(t, Serve(ctx, second), "another plugin uses")
	second.StateDir = t.TempDir()
	wantError(t, Serve(ctx, second), "another plugin listens")
	stop()
	must(t, <-ended)
}
