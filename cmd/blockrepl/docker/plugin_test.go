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

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/daemon"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/internal/cmdtest"
	"github.com/docker/go-plugins-helpers/volume"
	"github.com/urfave/cli/v2"
)

// These tests need no kernel. TestKernelClient in package e2e mounts volumes.

// startServer runs a server in this process, and returns the options of a plugin beside it. The lines of
// more end its configuration.
func startServer(t *testing.T, more ...string) Options {
	t.Helper()
	if _, err := exec.LookPath("mkfs.ext4"); err != nil && os.Getenv("CI") == "" {
		t.Skip("needs mkfs.ext4")
	}
	dir := t.TempDir()
	admin, nbd := "unix:"+filepath.Join(dir, "admin"), "unix:"+filepath.Join(dir, "nbd")
	file := filepath.Join(dir, "a.toml")
	text := fmt.Sprintf("cluster = \"test\"\nid = \"a\"\ndata = %q\nnbd = [%q]\nadmin = %q\npeers = \"127.0.0.1:0\"\nlog_level = \"warn\"\n",
		filepath.Join(dir, "data"), nbd, admin)
	if err := os.WriteFile(file, []byte(text+strings.Join(more, "\n")), 0o600); err != nil {
		t.Fatal(err)
	}
	notify, next := cmdtest.NotifySocket(t)
	t.Setenv("NOTIFY_SOCKET", notify)
	app := &cli.App{Flags: config.Flags(), Action: func(c *cli.Context) error {
		return daemon.Run(c.Context, daemon.Options{Load: func() (*config.Config, error) { return config.Load(c) }, Log: t.Output()})
	}}
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := app.RunContext(t.Context(), []string{"serve", "--config", file}); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(wg.Wait)
	for !strings.Contains(next(), "READY=1") {
	}
	t.Setenv("NOTIFY_SOCKET", "")
	return Options{Admin: client.New(client.Addr(admin)), NBD: client.Addr(nbd), Log: slog.New(slog.NewTextHandler(t.Output(), nil))}
}

// newHost returns a plugin without a socket or a sweep. All have the same host name.
func newHost(t *testing.T, o Options) *plugin {
	t.Helper()
	st, err := openState(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(st.close)
	return &plugin{Options: o, ctx: t.Context(), state: st, host: "docker@host/" + st.id, slots: map[string]*slot{}}
}

func create(p *plugin, name string, options ...string) error {
	r := &volume.CreateRequest{Name: name, Options: map[string]string{}}
	for _, o := range options {
		key, value, _ := strings.Cut(o, "=")
		r.Options[key] = value
	}
	return p.Create(r)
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

func TestHostsThatCreateAtOnceGetOneSoundVolume(t *testing.T) {
	o := startServer(t)
	hosts := []*plugin{newHost(t, o), newHost(t, o), newHost(t, o)}
	_, err := o.Admin.Create(t.Context(), "docker-"+hosts[0].state.id+".data", client.CreateRequest{SizeBytes: 1 << 20}) // left by a crash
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
	wantError(t, create(hosts[0], "data", "size=1GiB"), "blockrepl resize docker.data 1GiB")
	if string(content(t, o, "docker.data")) != string(before) {
		t.Error("a repeated create changed the volume")
	}
	if list, err := hosts[2].List(); err != nil || len(list.Volumes) != 1 || list.Volumes[0].Name != "data" {
		t.Errorf("got %+v, %v, want the volume data", list, err)
	}
	for _, p := range hosts {
		must(t, p.Remove(&volume.RemoveRequest{Name: "data"}))
	}
	_, err = hosts[0].Get(&volume.GetRequest{Name: "data"})
	wantError(t, err, "no running server has the volume")
	must(t, create(hosts[0], "data", "size=16MiB"))
}

func TestBadRequestsLeaveNothingBehind(t *testing.T) {
	o := startServer(t)
	p := newHost(t, o)
	for says, options := range map[string][]string{
		"needs a size":         nil,
		"option size=ten":      {"size=ten"},
		"at least 16MiB":       {"size=1MiB"},
		`unknown option "szie`: {"szie=1GiB"},
		"option copies=0":      {"size=16MiB", "copies=0"},
		"option history=long":  {"size=16MiB", "history=long"},
		"ssd":                  {"size=16MiB", "tags=ssd"},
	} {
		wantError(t, create(p, "data", options...), says)
	}
	for _, name := range []string{"", "../data", strings.Repeat("x", nameMax+1)} {
		wantError(t, create(p, name, "size=16MiB"), "want a name")
	}
	_, err := p.Mount(&volume.MountRequest{Name: "data"})
	wantError(t, err, "no running server has the volume")
	t.Setenv("PATH", "")
	wantError(t, create(p, strings.Repeat("x", nameMax), "size=16MiB"), "install e2fsprogs")
	if list, err := o.Admin.Volumes(t.Context()); err != nil || len(list.Volumes)+len(p.slots) != 0 {
		t.Errorf("got %+v, %v and %d slots, want none", list.Volumes, err, len(p.slots))
	}
	p.Admin = client.New("unix:" + client.Addr(filepath.Join(t.TempDir(), "none")))
	wantError(t, create(p, "data", "size=16MiB"), "systemctl status blockrepl")
}

func TestVolumeThatADeadServerMayHaveIsNotCreatedAgain(t *testing.T) {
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

func TestVolumeWithOtherContentIsNeitherFormattedNorTaken(t *testing.T) {
	o := startServer(t)
	p := newHost(t, o)
	_, err := o.Admin.Create(t.Context(), "docker.data", client.CreateRequest{SizeBytes: sizeMin})
	must(t, err)
	must(t, create(p, "data", "size=16MiB"))
	_, err = p.Mount(&volume.MountRequest{Name: "data"})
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
	o := Options{Socket: filepath.Join(dir, "sock"), StateDir: dir, Log: slog.New(slog.DiscardHandler)}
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
