package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/porttest"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
)

const (
	// driverVariable makes the test binary run as the driver.
	driverVariable = "BLOCKREPL_TEST_DRIVER"
	// programVariable names a blockrepl that is built already.
	programVariable = "BLOCKREPL_TEST_PROGRAM"
	patience        = 2 * time.Minute // for anything that should take a moment
	pollEvery       = 50 * time.Millisecond
)

var buildDir string

func TestMain(m *testing.M) {
	switch {
	case os.Getenv(driverVariable) != "":
		main()
	case os.Getenv("BLOCKREPL_GUEST") != "":
		fmt.Println(guestMain())
	default:
		code := m.Run()
		os.RemoveAll(buildDir)
		os.Exit(code)
	}
}

// program returns the path of blockrepl, built from this tree.
var program = sync.OnceValues(func() (path string, err error) {
	if path = os.Getenv(programVariable); path != "" {
		return path, nil
	}
	if buildDir, err = os.MkdirTemp("", "blockrepl-csi-"); err != nil {
		return "", err
	}
	path = filepath.Join(buildDir, "blockrepl")
	cmd := exec.Command("go", "build", "-ldflags=-s -w", "-o", path, "./cmd/blockrepl")
	cmd.Dir = "../.."
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build blockrepl: %w\n%s", err, out)
	}
	return path, nil
})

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

// await polls until try succeeds.
func await(t *testing.T, what string, try func() error) {
	t.Helper()
	tick, late := time.Tick(pollEvery), time.After(patience)
	for err := try(); err != nil; err = try() {
		select {
		case <-tick:
		case <-late:
			t.Fatalf("waited %v until %s: %v", patience, what, err)
		}
	}
}

// process is a program that a test starts, kills and freezes.
type process struct {
	t    *testing.T
	args []string
	env  []string
	log  string
	cmd  *exec.Cmd
}

func newProcess(t *testing.T, log string, args ...string) *process {
	p := &process{t: t, args: args, log: log}
	t.Cleanup(func() {
		p.kill()
		logEnd(t, log, p.output())
	})
	return p
}

// logEnd logs the end of a text if the test has failed.
func logEnd(t *testing.T, name string, text []byte) {
	if t.Failed() {
		t.Logf("the end of %s:\n%s", name, text[max(0, len(text)-3000):])
	}
}

func launch(log string, args []string, env ...string) (*exec.Cmd, error) {
	out, err := os.OpenFile(log, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	defer out.Close()
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdout, cmd.Stderr, cmd.Env = out, out, append(os.Environ(), env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd, cmd.Start()
}

func (p *process) start() { p.cmd = must(launch(p.log, p.args, p.env...))(p.t) }

func (p *process) kill() { p.end(syscall.SIGKILL) }

func (p *process) end(s syscall.Signal) {
	if p.cmd != nil {
		p.cmd.Process.Signal(s)
		p.cmd.Wait()
		p.cmd = nil
	}
}

func (p *process) signal(s syscall.Signal) { check(p.t, p.cmd.Process.Signal(s)) }

func (p *process) output() []byte {
	text, _ := os.ReadFile(p.log)
	return text
}

// rig is real servers a, b and c, each in a zone of its name, and optionally door d.
type rig struct {
	t       *testing.T
	dir     string
	servers map[string]*process
	admin   *client.Client // of c

	cluster, tables string   // its name, and more of each server's configuration
	driverEnv       []string // of the drivers that start from now on
}

// startRig starts the servers that ids lists, such as "abcd". A test that kills none sets a long peerTimeout, so that
// a loaded host causes no failover.
func startRig(t *testing.T, ids string, peerTimeout time.Duration) *rig {
	t.Helper()
	return startRigIn(t, "", ids, peerTimeout)
}

// startRigIn is startRig below parent, unless that is "". Each server gets the given disks, whose names are their tags.
func startRigIn(t *testing.T, parent, ids string, peerTimeout time.Duration, disks ...string) *rig {
	t.Helper()
	return (&rig{t: t, cluster: "test"}).start(parent, ids, peerTimeout, disks...)
}

func (r *rig) start(parent, ids string, peerTimeout time.Duration, disks ...string) *rig {
	t := r.t
	t.Helper()
	r.dir, r.servers = must(os.MkdirTemp(parent, "csi"))(t), map[string]*process{} // short, for unix sockets
	t.Cleanup(func() { os.RemoveAll(r.dir) })
	var members bytes.Buffer
	for _, id := range ids {
		fmt.Fprintf(&members, "[[server]]\nid = \"%c\"\naddr = %q\n", id, porttest.Reserve(t))
	}
	for id := range strings.SplitSeq(ids, "") {
		conf, tables := r.path(id+".toml"), members.String()+r.tables
		for _, disk := range disks {
			check(t, os.Mkdir(r.path(id+"-"+disk), 0o700))
			tables += fmt.Sprintf("[[disk]]\nname = %q\npath = %q\ntags = [%[1]q]\n", disk, r.path(id+"-"+disk))
		}
		check(t, os.WriteFile(conf, fmt.Appendf(nil, `cluster = %[6]q
			id = %[1]q
			data = %[2]q
			nbd = ["unix:%[2]s.nbd"]
			admin = "unix:%[2]s.admin"
			door = %[3]t
			place = { zone = %[1]q }
			tags = ["ssd"]
			peer_timeout = "%[4]v"
			%[5]s`, id, r.path(id), id == "d", peerTimeout, tables, r.cluster), 0o600))
		r.servers[id] = newProcess(t, r.path(id+".log"), must(program())(t), "serve", "--config", conf)
	}
	for _, p := range r.servers {
		p.start()
	}
	r.admin = client.New(client.Addr("unix:" + r.path("c.admin")))
	t.Cleanup(r.admin.Close)
	r.awaitHealthy()
	r.awaitDirectories()
	return r
}

// awaitDirectories waits until each server but the door counts toward the majority that a change of the cluster's
// directory needs (rule N2). The links of a new cluster are up before its servers count. If a test killed a server in
// between, another server might never count, and no volume could be created.
func (r *rig) awaitDirectories() {
	r.t.Helper()
	for id := range r.servers {
		if id == "d" {
			continue
		}
		await(r.t, "the directory of "+id+" counts toward a majority", func() error {
			text, err := os.ReadFile(filepath.Join(r.path(id), "directory"))
			if err == nil && !bytes.Contains(text, []byte(`{"merged":true}`)) {
				err = fmt.Errorf("its file is %q", text)
			}
			return err
		})
	}
}

func (r *rig) path(name string) string { return filepath.Join(r.dir, name) }

func (r *rig) nbd(server string) client.Addr { return client.Addr("unix:" + r.path(server+".nbd")) }

// awaitHealthy waits until all servers are linked and all volumes are healthy.
func (r *rig) awaitHealthy() {
	r.t.Helper()
	await(r.t, "the cluster is healthy", func() error {
		s, err := r.admin.ClusterStatus(r.t.Context(), "")
		for _, server := range s.Servers {
			for _, l := range server.Links {
				if !l.Up {
					return fmt.Errorf("%s has no link to %s", server.Server, l.Server)
				}
			}
			if !server.Answers {
				return fmt.Errorf("%s: %s", server.Server, server.Reason)
			}
		}
		for _, v := range s.ClusterVolumes {
			if v.State != client.StateHealthy {
				return fmt.Errorf("%s: %s", v.Name, v.Reason)
			}
		}
		return err
	})
}

// status returns the master's view of the volume that the driver made for a name.
func (r *rig) status(name string) *client.VolumeStatus {
	r.t.Helper()
	s := must(r.admin.ClusterStatus(r.t.Context(), volumeName(name)))(r.t)
	v := s.ClusterVolume(volumeName(name))
	if v == nil || v.Detail == nil {
		r.t.Fatalf("no status of %s in %+v", name, s.ClusterVolumes)
	}
	return v.Detail
}

// driver is a running blockrepl-csi, and clients of its services.
type driver struct {
	csi.ControllerClient
	csi.GroupControllerClient
	csi.NodeClient
	csi.SnapshotMetadataClient
	t              *testing.T
	rig            *rig
	machine        *machine // nil for a controller
	args           []string
	socket, nodeID string
	start, kill    func()
	stop           func() // by SIGTERM; nil for a controller
	output         func() []byte
}

func (r *rig) newDriver(server, node string, flags ...string) *driver {
	d := &driver{t: r.t, rig: r, socket: r.path("driver-" + server + node + ".sock"), nodeID: nodeID(server, node)}
	d.args = append([]string{must(os.Executable())(r.t), "--endpoint", "unix://" + d.socket,
		"--node", node, "--admin", "unix:" + r.path(server+".admin"), "--nbd", string(r.nbd(server))}, flags...)
	return d
}

// startController starts a driver without a node service beside a server.
func (r *rig) startController(server string, flags ...string) *driver {
	r.t.Helper()
	d := r.newDriver(server, "", flags...)
	p := newProcess(r.t, d.socket+".log", d.args...)
	p.env = append([]string{driverVariable + "=1"}, r.driverEnv...)
	d.start, d.kill, d.output = p.start, p.kill, p.output
	d.start()
	d.connect()
	return d
}

func (d *driver) connect() {
	d.t.Helper()
	conn := must(grpc.NewClient("unix://"+d.socket, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true)),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: pollEvery, MaxDelay: pollEvery}, MinConnectTimeout: patience})))(d.t)
	d.t.Cleanup(func() { conn.Close() })
	d.ControllerClient, d.GroupControllerClient, d.NodeClient = csi.NewControllerClient(conn), csi.NewGroupControllerClient(conn), csi.NewNodeClient(conn)
	d.SnapshotMetadataClient = csi.NewSnapshotMetadataClient(conn)
	d.awaitUp()
}

func (d *driver) awaitUp() {
	d.t.Helper()
	await(d.t, "the driver answers", func() error {
		return errOf(d.ControllerGetCapabilities(d.ctx(), &csi.ControllerGetCapabilitiesRequest{}))
	})
}

// restart kills the driver if it runs, and starts it again.
func (d *driver) restart() {
	d.t.Helper()
	d.kill()
	d.start()
	d.awaitUp()
}

func (d *driver) ctx() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	d.t.Cleanup(cancel)
	return ctx
}
