package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

const (
	patience  = 2 * time.Minute // for anything that should take a moment
	pollEvery = 100 * time.Millisecond
)

var program = os.Getenv("BLOCKREPL_TEST_PROGRAM")

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "blockrepl-agent-")
	if err == nil && program == "" {
		program = filepath.Join(dir, "blockrepl")
		build := exec.Command("go", "build", "-C", "../../..", "-ldflags=-s -w", "-o", program, "./cmd/blockrepl")
		build.Stderr = os.Stderr
		err = build.Run()
	}
	code := 1
	if err != nil {
		fmt.Println("build blockrepl:", err)
	} else {
		code = m.Run()
	}
	os.RemoveAll(dir)
	os.Exit(code)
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

// object is a ConfigMap or Secret of the fake API.
type object struct {
	version int
	data    map[string]string
}

// cluster is a fake API server, and nodes with real agents and servers on addresses of loopback.
type cluster struct {
	t      *testing.T
	api    *kube
	dir    string
	subnet string
	port   int // the first of three; another program may listen on the usual ones at every address

	mu      sync.Mutex
	nodes   map[string]*node
	objects map[string]*object
	rolling bool
	selects map[string]string // the DaemonSet's nodeSelector
	down    bool
	expired bool // the token of a pod that asks for the DaemonSet
	asked   int  // how often the DaemonSet was read
}

func newCluster(t *testing.T) *cluster {
	t.Parallel()
	c := &cluster{t: t, dir: must(os.MkdirTemp("", "agent"))(t), nodes: map[string]*node{}, // short, for unix sockets
		subnet:  fmt.Sprintf("127.%d.%d.", 64+rand.N(128), rand.N(256)),
		port:    20000 + rand.N(10000),
		objects: map[string]*object{registryName: {}, caName: {}}}
	t.Cleanup(func() { os.RemoveAll(c.dir) })
	t.Log("the nodes are in", c.subnet, "from port", c.port)
	server := httptest.NewServer(c)
	t.Cleanup(server.Close)
	c.api = &kube{&kubeapi.Client{Base: server.URL, Namespace: "storage", TokenFile: filepath.Join(c.dir, "token"), HTTP: server.Client()}}
	check(t, os.WriteFile(c.api.TokenFile, []byte("secret"), 0o600))
	return c
}

func (c *cluster) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	kind, name := filepath.Base(filepath.Dir(r.URL.Path)), filepath.Base(r.URL.Path)
	code, answer := http.StatusOK, any(nil)
	switch o := c.objects[name]; {
	case c.down:
		code = http.StatusServiceUnavailable
	case kind == "nodes" && c.nodes[name] != nil:
		answer = c.nodes[name]
	case kind == "daemonsets" && c.expired:
		code = http.StatusUnauthorized
	case kind == "daemonsets":
		c.asked++
		answer = map[string]any{"status": map[string]int{"desiredNumberScheduled": 3, "updatedNumberScheduled": map[bool]int{false: 3}[c.rolling]},
			"spec": map[string]any{"template": map[string]any{"spec": map[string]any{"nodeSelector": c.selects}}}}
	case o == nil:
		code = http.StatusNotFound
	case r.Method == http.MethodPatch && !o.patch(r):
		code = http.StatusConflict
	default:
		answer = map[string]any{"metadata": map[string]string{"resourceVersion": strconv.Itoa(o.version)}, "data": o.data}
	}
	if w.WriteHeader(code); code != http.StatusOK {
		answer = map[string]any{"code": code, "message": http.StatusText(code), "details": map[string]string{"name": name}}
	}
	json.NewEncoder(w).Encode(answer)
}

func (o *object) patch(r *http.Request) bool {
	var p struct {
		Metadata map[string]string
		Data     map[string]*string
	}
	if json.NewDecoder(r.Body).Decode(&p) != nil || p.Metadata["resourceVersion"] != strconv.Itoa(o.version) {
		return false
	}
	data := map[string]string{}
	maps.Copy(data, o.data)
	for key, value := range p.Data {
		if delete(data, key); value != nil {
			data[key] = *value
		}
	}
	o.version, o.data = o.version+1, data
	return true
}

// change edits the API's state.
func (c *cluster) change(edit func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	edit()
}

func (c *cluster) registry() (r registry) {
	c.change(func() { r = parseRegistry(c.objects[registryName].data) })
	return r
}

// output collects a pod's log.
type output struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (o *output) Write(text []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Write(text)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}

// machine is a node, with the pod that runs on it.
type machine struct {
	*agent
	t     *testing.T
	c     *cluster
	o     options
	out   output
	stops chan os.Signal
	ended chan error // nil while no pod runs
}

// machine returns a node at the address with that number. Without labels it has disk=ssd, which makes it hold copies.
func (c *cluster) machine(name string, number int, labels ...string) *machine {
	o := must(parseOptions([]string{"--node", name, "--address", "127.0.0.1", "--storage-nodes", "disk=ssd",
		"--retire-after", "0s", "--user", strconv.Itoa(os.Getuid())}))(c.t)
	o.dir = must(os.MkdirTemp(c.dir, ""))(c.t)
	o.runDir, o.program, o.poll, o.release = filepath.Join(o.dir, "run"), program, pollEvery, []string{"true"}
	o.hostConfig, o.hostAdmin = filepath.Join(o.dir, "host.toml"), client.Addr("unix:"+filepath.Join(o.dir, "host.sock"))
	o.port, o.metricsPort, o.foundAfter = c.port, c.port+1, 0
	m := &machine{t: c.t, c: c, o: o}
	m.moveTo(number)
	if len(labels) == 0 {
		labels = []string{"disk=ssd"}
	}
	m.label(labels...)
	c.t.Cleanup(func() {
		c.change(func() { c.expired = true })
		m.stop()
		if text := m.out.String(); c.t.Failed() {
			c.t.Logf("the end of the log of %s:\n%s", name, text[max(0, len(text)-4000):])
		}
	})
	return m
}

func (m *machine) moveTo(number int) {
	m.o.address = netip.MustParseAddr(fmt.Sprint(m.c.subnet, number))
	m.o.probe = hostPort(m.o.address, m.c.port+2)
}

// label creates the Node, or replaces its labels.
func (m *machine) label(labels ...string) {
	n := new(node)
	n.Metadata.Name, n.Metadata.Labels = m.o.node, must(parseLabels(labels))(m.t)
	m.c.change(func() { m.c.nodes[m.o.node] = n })
}

func (m *machine) deleteNode() { m.c.change(func() { delete(m.c.nodes, m.o.node) }) }

func (m *machine) start() *machine {
	a, stops, ended := newAgent(m.o, m.c.api, &m.out, slog.New(slog.NewTextHandler(&m.out, nil))), make(chan os.Signal, 2), make(chan error, 1)
	m.agent, m.stops, m.ended = a, stops, ended
	go func() { ended <- a.run(stops) }()
	return m
}

func (m *machine) stop() {
	m.t.Helper()
	if m.ended != nil {
		m.stops <- syscall.SIGTERM
		m.awaitEnd()
	}
}

func (m *machine) awaitEnd() {
	m.t.Helper()
	select {
	case err := <-m.ended:
		m.ended = nil
		check(m.t, err)
	case <-time.After(patience):
		m.t.Fatalf("the agent of %s does not end", m.o.node)
	}
}

// probed returns the answer to kubelet's probe.
func (m *machine) probed() error {
	resp, err := http.Get("http://" + m.o.probe + "/readyz")
	if err != nil {
		return err
	}
	if resp.Body.Close(); resp.StatusCode != http.StatusOK {
		return errors.New(resp.Status)
	}
	return nil
}

func (m *machine) awaitLog(text string) {
	m.t.Helper()
	await(m.t, m.o.node+" logs "+text, func() error {
		if !strings.Contains(m.out.String(), text) {
			return errors.New("it has not")
		}
		return nil
	})
}

// awaitServers waits until this node's server sees these servers. A door has a star after its id, and one that is down a question mark.
func (m *machine) awaitServers(want ...string) {
	m.t.Helper()
	slices.Sort(want)
	await(m.t, fmt.Sprint(m.o.node, " sees ", want), func() error {
		s, err := m.status(m.t.Context())
		var got []string
		for _, o := range s.Servers {
			got = append(got, o.Server+map[bool]string{true: "*"}[o.Door]+map[bool]string{false: "?"}[o.Answers])
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			return fmt.Errorf("it sees %v (%v)", got, err)
		}
		return nil
	})
}

// awaitVolume waits until the volume is in that state on these servers.
func (m *machine) awaitVolume(state client.VolumeState, want ...string) {
	m.t.Helper()
	slices.Sort(want)
	await(m.t, fmt.Sprint("the volume is ", state, " on ", want), func() error {
		s, err := m.status(m.t.Context())
		v := s.ClusterVolume("data")
		if v == nil {
			return fmt.Errorf("it is missing (%v)", err)
		}
		var got []string
		for _, member := range v.Roster {
			got = append(got, member.Server)
		}
		if slices.Sort(got); v.State != state || !slices.Equal(got, want) {
			return fmt.Errorf("it is %s on %v: %s", v.State, got, v.Reason)
		}
		return nil
	})
}

var content = bytes.Repeat([]byte("kept"), 1024)

func (m *machine) open() *client.Disk {
	m.t.Helper()
	var disk *client.Disk
	await(m.t, "the volume opens", func() (err error) {
		disk, err = client.Open(m.t.Context(), "data", client.Addr("unix:"+filepath.Join(m.o.runDir, "nbd.sock")))
		return err
	})
	return disk
}

func (m *machine) checkContent() {
	m.t.Helper()
	disk, got := m.open(), make([]byte, len(content))
	defer disk.Close()
	if must(disk.ReadAt(got, 0))(m.t); !bytes.Equal(got, content) {
		m.t.Fatalf("the volume begins with %q on %s", got[:8], m.o.node)
	}
}

// startThree starts the nodes a, b and c, with a volume that has content.
func (c *cluster) startThree() (*machine, *machine, *machine) {
	all := []*machine{c.machine("a", 1).start(), c.machine("b", 2).start(), c.machine("c", 3).start()}
	for _, m := range all {
		m.awaitServers("a", "b", "c")
	}
	await(c.t, "the volume is created", func() error {
		if s, err := all[0].status(c.t.Context()); err != nil || len(s.ClusterVolumes) > 0 { // an answer may have been late
			return err
		}
		_, err := all[0].admin.Create(c.t.Context(), "data", client.CreateRequest{SizeBytes: 4 << 20, Copies: 3})
		return err
	})
	disk := all[0].open()
	must(disk.WriteAt(content, 0))(c.t)
	check(c.t, disk.Close())
	for _, m := range all {
		m.awaitVolume(client.StateHealthy, "a", "b", "c")
		await(c.t, "the pod is ready", m.probed)
	}
	return all[0], all[1], all[2]
}
