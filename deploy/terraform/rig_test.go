package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/porttest"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
)

const patience = 2 * time.Minute // for anything that should take a moment

var program = os.Getenv("BLOCKREPL_TEST_PROGRAM")

func TestMain(m *testing.M) {
	if os.Getenv("TF_PLUGIN_MAGIC_COOKIE") != "" { // OpenTofu has started this binary as its provider
		main()
		return
	}
	m.Run()
}

// must fails the test if the call has failed: must(f())(t).
func must[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		check(t, err)
		return value
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// rig is the real servers a, b and c, a gateway on a, and OpenTofu, which talks to a with an admin's certificate.
type rig struct {
	t       *testing.T
	dir     string
	host    string // a's peer address
	servers map[string]*exec.Cmd
	admin   *client.Client // of a
}

// startRig starts a rig whose configuration is testdata/main.tf.
func startRig(t *testing.T) *rig {
	if _, err := exec.LookPath("tofu"); err != nil || program == "" {
		if os.Getenv("CI") != "" {
			t.Fatal("needs tofu and BLOCKREPL_TEST_PROGRAM")
		}
		t.Skip("needs tofu and BLOCKREPL_TEST_PROGRAM: make gate PARTS=terraform")
	}
	r := &rig{t: t, dir: must(os.MkdirTemp("", "tofu"))(t), servers: map[string]*exec.Cmd{}} // short, for unix sockets
	t.Cleanup(func() {
		for id := range r.servers {
			r.kill(id)
		}
		if log, _ := os.ReadFile(r.path("a.log")); t.Failed() {
			t.Logf("the end of a's log:\n%s", log[max(0, len(log)-2000):])
		}
		os.RemoveAll(r.dir)
	})
	r.configureServers("a", "b", "c")
	r.admin = client.New(client.Addr("unix:" + r.path("a.admin")))
	t.Cleanup(r.admin.Close)
	r.start("a", "b", "c")
	r.startGateway()
	r.installProvider()
	return r
}

func (r *rig) path(name string) string { return filepath.Join(r.dir, name) }

func (r *rig) write(name, content string) {
	check(r.t, os.WriteFile(r.path(name), []byte(content), 0o600))
}

func (r *rig) certify(holder ...string) {
	args := append([]string{"cert", "create", "--dir", r.path("certs"), "--cluster", "test"}, holder...)
	must(r.run(program, args...))(r.t)
}

func (r *rig) configureServers(ids ...string) {
	var members string
	for _, id := range ids {
		addr := porttest.Reserve(r.t)
		members += fmt.Sprintf("[[server]]\nid = %q\naddr = %q\n", id, addr)
		if id == "a" {
			r.host = addr
		}
	}
	for _, id := range ids {
		r.certify("--for-server", id+"=127.0.0.1")
		r.write(id+".toml", fmt.Sprintf(`cluster = "test"
			id = %[1]q
			data = %[2]q
			nbd = ["unix:%[2]s.nbd"]
			admin = "unix:%[2]s.admin"
			tags = ["ssd", "fast"]
			peer_timeout = "4s"
			[peer_tls]
			cert = "%[3]s/server-cert.pem"
			key = "%[3]s/server-key.pem"
			ca = "%[3]s/ca-cert.pem"
			%[4]s`, id, r.path(id), r.path("certs/server-"+id), members))
	}
	r.certify("--for-admin", "eve")
}

// start starts servers, and waits until the cluster is healthy.
func (r *rig) start(ids ...string) {
	for _, id := range ids {
		log := must(os.Create(r.path(id + ".log")))(r.t)
		defer log.Close()
		cmd := exec.Command(program, "serve", "--config", r.path(id+".toml"))
		cmd.Stdout, cmd.Stderr, cmd.Env = log, log, []string{}
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		check(r.t, cmd.Start())
		r.servers[id] = cmd
	}
	r.await("the cluster is healthy", func() bool {
		s, err := r.admin.ClusterStatus(r.t.Context(), "")
		for _, server := range s.Servers {
			if !server.Answers || slices.ContainsFunc(server.Links, func(l client.LinkStatus) bool { return !l.Up }) {
				return false
			}
		}
		return err == nil && !slices.ContainsFunc(s.ClusterVolumes, func(v client.ClusterVolume) bool { return v.State != client.StateHealthy })
	})
}

func (r *rig) kill(id string) {
	r.servers[id].Process.Kill()
	r.servers[id].Wait()
	delete(r.servers, id)
}

func (r *rig) await(what string, holds func() bool) {
	r.t.Helper()
	tick, late := time.Tick(100*time.Millisecond), time.After(patience)
	for !holds() {
		select {
		case <-tick:
		case <-late:
			r.t.Fatalf("waited %v until %s", patience, what)
		}
	}
}

func (r *rig) startGateway() {
	var running sync.WaitGroup
	r.t.Cleanup(running.Wait)
	ready := make(chan struct{}, 1)
	running.Go(func() {
		gateway.Run(r.t.Context(), gateway.Options{Host: hostWithoutKernel{r.path("a.nbd")}, Client: r.admin, Ready: func() { ready <- struct{}{} }})
	})
	r.await("the gateway is ready", func() bool { return len(ready) > 0 })
}

// installProvider puts the test binary into a mirror, which is the only place where OpenTofu may look for providers.
func (r *rig) installProvider() {
	dir := filepath.Join(r.path("mirror"), source, "0.7.0", runtime.GOOS+"_"+runtime.GOARCH)
	check(r.t, os.MkdirAll(dir, 0o700))
	script := fmt.Appendf(nil, "#!/bin/sh\nexec '%s'\n", must(os.Executable())(r.t))
	check(r.t, os.WriteFile(filepath.Join(dir, "terraform-provider-blockrepl"), script, 0o700))
	r.write("tofurc", fmt.Sprintf("provider_installation {\n filesystem_mirror { path = %q }\n}\n", r.path("mirror")))
	r.write("provider.tf", fmt.Sprintf("terraform {\n required_providers {\n blockrepl = { source = %q }\n}\n}\n", source))
	r.write("main.tf", string(must(os.ReadFile("testdata/main.tf"))(r.t)))
	r.tofu("init")
}

func (r *rig) run(name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(r.t.Context(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir, cmd.WaitDelay = r.dir, time.Second
	cmd.Env = []string{"HOME=" + r.dir, "TMPDIR=" + r.dir, "TF_CLI_CONFIG_FILE=" + r.path("tofurc"), "TF_INPUT=0", "TF_CLI_ARGS=-no-color",
		"BLOCKREPL_HOST=" + r.host, "BLOCKREPL_CERTIFICATES=" + r.path("certs/admin-eve")}
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s %q: %w\n%s", name, args, err, out)
	}
	return string(out), err
}

func (r *rig) blockrepl(args string) {
	r.t.Helper()
	must(r.run(program, strings.Fields(args)...))(r.t)
}

func (r *rig) tofu(args string) string {
	r.t.Helper()
	return must(r.run("tofu", strings.Fields(args)...))(r.t)
}

// fails runs OpenTofu, which must fail with all the given texts.
func (r *rig) fails(args string, wants ...string) {
	r.t.Helper()
	out, err := r.run("tofu", strings.Fields(args)...)
	for _, want := range wants {
		if err == nil || !strings.Contains(out, want) {
			r.t.Fatalf("tofu %s: want a failure with %q, got:\n%s", args, want, out)
		}
	}
}

// edit replaces a text of the configuration.
func (r *rig) edit(from, to string) {
	r.t.Helper()
	before, after, found := strings.Cut(string(must(os.ReadFile(r.path("main.tf")))(r.t)), from)
	if !found {
		r.t.Fatalf("the configuration lacks %q", from)
	}
	r.write("main.tf", before+to+after)
}

// apply applies the configuration. That must take exactly the given actions, such as "update volume.db", and leave an
// empty plan.
func (r *rig) apply(want ...string) {
	r.t.Helper()
	var got []string
	for line := range strings.Lines(r.tofu("apply -auto-approve -json")) {
		var event struct {
			Type   string
			Change struct {
				Action   string
				Resource struct{ Addr string }
			}
		}
		check(r.t, json.Unmarshal([]byte(line), &event))
		if event.Type == "planned_change" {
			got = append(got, event.Change.Action+" "+strings.TrimPrefix(event.Change.Resource.Addr, "blockrepl_"))
		}
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		r.t.Fatalf("got the actions %q, want %q", got, want)
	}
	r.tofu("plan -detailed-exitcode")
}

func (r *rig) volume(name string) client.VolumeResource {
	r.t.Helper()
	return must(r.admin.GetVolume(r.t.Context(), name))(r.t)
}

func (r *rig) share(volume string) client.ShareStatus {
	r.t.Helper()
	return must(r.admin.GetShare(r.t.Context(), volume))(r.t)
}

// equal compares values with their printed form.
func (r *rig) equal(want string, values ...any) {
	r.t.Helper()
	if got := strings.TrimSpace(fmt.Sprintln(values...)); got != want {
		r.t.Fatalf("got %s, want %s", got, want)
	}
}
