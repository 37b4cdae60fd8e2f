package e2e

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

const volumeName = "vol0"

// setup is how a cluster differs from the usual: servers a, b and c, 64 MiB,
// suspend, a peer timeout of one second.
type setup struct {
	name        string // of the cluster; "": e2e
	program     string // that the servers begin with; "": the tested one
	servers     []string
	witness     string   // one more server, which votes and holds no data
	async       string   // one more server with an asynchronous copy
	doors       []string // further servers, which hold nothing
	size        string
	keep        string
	onDegraded  string
	shared      bool
	peerTimeout time.Duration
	ioTimeout   time.Duration
	defaults    bool // the servers' own times, in the place of these two
	// top returns extra top-level keys for a server's configuration, and tables extra tables.
	top, tables func(s *server) string
	// host and prefix place a server elsewhere than on loopback.
	host   func(id string) string
	prefix func(id string) []string
	// nbdPort is the same for clients of all servers, which then need hosts of their own.
	nbdPort int
	// data places a server's data directory, "" = the usual.
	data func(id string) string
}

// cluster is servers that hold one volume.
type cluster struct {
	t       *testing.T
	dir     string
	setup   setup
	servers []*server // the volume's
	doors   []*server
}

// newCluster writes the configurations but starts nothing. The test's cleanup kills the remaining servers and
// prints their logs after a failure.
func newCluster(t *testing.T, o setup) *cluster {
	t.Helper()
	if o.servers == nil {
		o.servers = []string{"a", "b", "c"}
	}
	if o.size == "" {
		o.size = "64MiB"
	}
	if o.keep == "" {
		o.keep = "1GiB"
	}
	if o.onDegraded == "" {
		o.onDegraded = "suspend"
	}
	if o.peerTimeout == 0 {
		o.peerTimeout = time.Second
	}
	if o.ioTimeout == 0 {
		o.ioTimeout = time.Minute
	}
	c := &cluster{t: t, dir: t.TempDir(), setup: o}
	for _, id := range slices.Concat(o.servers, []string{o.witness, o.async}, o.doors) {
		if id == "" {
			continue
		}
		s := &server{t: t, id: id, dir: filepath.Join(c.dir, id), conf: filepath.Join(c.dir, id+".toml"), log: filepath.Join(c.dir, id+".log")}
		s.program = o.program
		host := "127.0.0.1"
		if o.host != nil {
			host = o.host(id)
		}
		if o.prefix != nil {
			s.prefix = o.prefix(id)
		}
		if o.data != nil && o.data(id) != "" {
			s.dir = o.data(id)
		}
		at := func() string { return fmt.Sprintf("%s:%d", host, freePort(t)) }
		s.nbd, s.peers, s.admin = at(), at(), at()
		if o.nbdPort != 0 {
			s.nbd = fmt.Sprintf("%s:%d", host, o.nbdPort)
		}
		if !slices.Contains(o.doors, id) {
			c.servers = append(c.servers, s)
			continue
		}
		s.nbd = "unix:" + filepath.Join(c.dir, id+".sock")
		c.doors = append(c.doors, s)
	}
	for _, s := range c.all() {
		if err := os.WriteFile(s.conf, []byte(c.toml(s)), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(c.end)
	return c
}

// all returns the volume's servers and the doors.
func (c *cluster) all() []*server { return slices.Concat(c.servers, c.doors) }

// toml is a server's configuration file.
func (c *cluster) toml(s *server) string {
	var b strings.Builder
	fmt.Fprintf(&b, "cluster = %q\nid = %q\ndata = %q\nnbd = [%q]\npeers = %q\nadmin = %q\n", cmp.Or(c.setup.name, "e2e"), s.id, s.dir, s.nbd, s.peers, s.admin)
	if !c.setup.defaults {
		fmt.Fprintf(&b, "peer_timeout = %q\nio_timeout = %q\n", c.setup.peerTimeout, c.setup.ioTimeout)
	}
	if slices.Contains(c.doors, s) {
		b.WriteString("door = true\n")
	}
	if c.setup.top != nil {
		b.WriteString(c.setup.top(s))
	}
	for _, o := range c.all() {
		fmt.Fprintf(&b, "\n[[server]]\nid = %q\naddr = %q\n", o.id, o.peers)
	}
	fmt.Fprintf(&b, "\n[[volume]]\nname = %q\nsize = %q\nservers = [\"%s\"]\non_degraded = %q\nkeep = %q\nshared = %t\n",
		volumeName, c.setup.size, strings.Join(c.setup.servers, `", "`), c.setup.onDegraded, c.setup.keep, c.setup.shared)
	if c.setup.witness != "" {
		fmt.Fprintf(&b, "witnesses = [%q]\n", c.setup.witness)
	}
	if c.setup.async != "" {
		fmt.Fprintf(&b, "async = [%q]\n", c.setup.async)
	}
	if c.setup.tables != nil {
		b.WriteString(c.setup.tables(s))
	}
	return b.String()
}

// startCluster starts all servers. It waits until the volume is healthy on each server, and each server counts toward
// the majority that a change of the cluster's directory needs.
func startCluster(t *testing.T, o setup) *cluster {
	t.Helper()
	c := newCluster(t, o)
	for _, s := range c.servers {
		s.start()
	}
	c.awaitHealthy()
	c.awaitDirectories()
	return c
}

// end kills the remaining servers.
func (c *cluster) end() {
	for _, s := range c.all() {
		if s.cmd != nil {
			s.cmd.Process.Signal(syscall.SIGCONT) // a stopped process dies too, but its children may not
			s.kill()
		}
	}
	for _, s := range c.all() {
		// A killed server has no useful exit status, so check its log.
		if text, err := os.ReadFile(s.log); err == nil && (bytes.Contains(text, []byte("DATA RACE")) || bytes.Contains(text, []byte("\npanic: "))) {
			c.t.Errorf("server %s: a data race or a panic, see its log:\n%s", s.id, s.tail(200))
		}
	}
	if !c.t.Failed() {
		return
	}
	for _, s := range c.all() {
		c.t.Logf("the end of %s's log:\n%s", s.id, s.tail(40))
	}
}

// report makes t the test that fails.
func (c *cluster) report(t *testing.T) {
	c.t = t
	for _, s := range c.servers {
		s.t = t
	}
}

// withClient waits for a server that has a client of the volume.
func (c *cluster) withClient(volume string) (at *server) {
	c.t.Helper()
	c.await(soon, "a server has the client of "+volume, func() (bool, string) {
		for _, s := range c.servers {
			if st, err := s.volumeNamed(volume); err == nil && len(st.Clients) > 0 {
				at = s
				return true, ""
			}
		}
		return false, ""
	})
	return at
}

// server finds one by id.
func (c *cluster) server(id string) *server {
	c.t.Helper()
	for _, s := range c.servers {
		if s.id == id {
			return s
		}
	}
	c.t.Fatalf("no server %s", id)
	return nil
}

// others are all servers but s.
func (c *cluster) others(s *server) []*server {
	var list []*server
	for _, o := range c.servers {
		if o != s {
			list = append(list, o)
		}
	}
	return list
}

// await polls ok until it returns true. On a timeout it fails the test with what and the last text from ok.
func (c *cluster) await(within time.Duration, what string, ok func() (bool, string)) {
	c.t.Helper()
	how := ""
	c.awaitOr(within, what, func() (done bool) { done, how = ok(); return done }, func() string { return how })
}

// awaitOr is like await, but builds the text only on failure, because querying a hung server takes
// statusWait.
func (c *cluster) awaitOr(within time.Duration, what string, ok func() bool, how func() string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	tick := time.NewTicker(pollEvery)
	defer tick.Stop()
	for {
		if ok() {
			return
		}
		for _, s := range c.servers {
			if s.died() {
				c.t.Fatalf("%s: server %s ended by itself: %v\n%s", what, s.id, s.exit, s.tail(30))
			}
		}
		select {
		case <-ctx.Done():
			c.t.Fatalf("%s: not after %v: %s", what, within, how())
		case <-tick.C:
		}
	}
}

// awaitDoor waits until a restarted server accepts clients. A completed write does not prove that, since it
// may have been durable there before the restart.
func (c *cluster) awaitDoor(s *server) {
	c.t.Helper()
	c.await(soon, fmt.Sprintf("server %s takes clients", s.id), func() (bool, string) {
		conn, err := s.connect()
		if err != nil {
			return false, err.Error()
		}
		conn.Close()
		return true, ""
	})
}

// awaitVolume waits until a server's view of the volume satisfies ok.
func (c *cluster) awaitVolume(s *server, within time.Duration, what string, ok func(*client.VolumeStatus) bool) *client.VolumeStatus {
	c.t.Helper()
	var last *client.VolumeStatus
	c.await(within, fmt.Sprintf("server %s: %s", s.id, what), func() (bool, string) {
		v, err := s.volume()
		if err != nil {
			return false, err.Error()
		}
		last = v
		return ok(v), summary(v)
	})
	return last
}

// summary is one line on a volume.
func summary(v *client.VolumeStatus) string {
	s := fmt.Sprintf("%s %s epoch %s last %d durable %d committed %d applied %d in sync %v master %s: %s", v.Role, v.State, v.Epoch, v.Last, v.Durable,
		v.Committed, v.Applied, v.InSync, v.Master, v.Reason)
	for _, p := range v.Peers {
		s += fmt.Sprintf("; %s %s (%s)", p.Server, p.State, p.Reason)
	}
	return s
}

// awaitHealthy waits until every running server reports healthy. If all are running, all are then in sync.
func (c *cluster) awaitHealthy() {
	c.t.Helper()
	c.awaitHealthyWithin(soon)
}

func (c *cluster) awaitHealthyWithin(within time.Duration) {
	c.t.Helper()
	for _, s := range c.servers {
		if s.running() {
			c.awaitVolume(s, within, "healthy", func(v *client.VolumeStatus) bool { return v.State == client.StateHealthy })
		}
	}
}

// awaitDirectories waits until each server in c.servers counts toward the majority that a change of the cluster's
// directory needs (rule N2). Call it before a test stops a server of a new cluster, because the volume can be healthy
// before the servers count. If b dies before c has fetched the directories of both a and b, c does not count until b
// returns, and commands that change the directory are refused.
func (c *cluster) awaitDirectories() {
	c.t.Helper()
	for _, s := range c.servers {
		c.await(soon, "the directory of "+s.id+" counts toward a majority", func() (bool, string) {
			text, err := os.ReadFile(filepath.Join(s.dir, "directory"))
			if err != nil {
				return false, err.Error()
			}
			return bytes.Contains(text, []byte(`{"merged":true}`)), string(text)
		})
	}
}

// awaitWhole waits until the master has all servers in sync. Call it right before killing a master: with
// on_degraded = continue, a busy host may have got a slave excluded, and only the master can readmit it.
func (c *cluster) awaitWhole(m *server) {
	c.t.Helper()
	c.awaitVolume(m, soon, "all are in sync", func(v *client.VolumeStatus) bool {
		return v.Role == "master" && !slices.ContainsFunc(v.Peers, func(p client.PeerStatus) bool {
			return p.Role == client.RoleCopy && (!p.InSync || p.State != "live")
		})
	})
}

// master waits for a serving master and returns it.
func (c *cluster) master() *server {
	c.t.Helper()
	var m *server
	c.await(soon, "a master", func() (bool, string) {
		how := ""
		for _, s := range c.servers {
			if !s.running() {
				continue
			}
			v, err := s.volume()
			if err != nil {
				how += err.Error() + "\n"
				continue
			}
			if how += s.id + ": " + summary(v) + "\n"; v.Role == "master" && v.State != client.StateSuspended {
				m = s
				return true, ""
			}
		}
		return false, how
	})
	return m
}

// slave is any running server that is not the master.
func (c *cluster) slave() *server {
	c.t.Helper()
	for _, s := range c.others(c.master()) {
		if s.running() {
			return s
		}
	}
	c.t.Fatal("no slave runs")
	return nil
}

// promote makes s the master, declaring the old one dead if the program requires that. It returns the flags
// that it used.
func (c *cluster) promote(s *server) []string {
	c.t.Helper()
	return c.promoteVolume(s, volumeName)
}

func (c *cluster) promoteVolume(s *server, volume string) []string {
	c.t.Helper()
	var flags []string
	var o outcome
	// The survivors may still be finding out that the master is gone.
	c.await(soon, "promote "+s.id, func() (bool, string) {
		o = s.command(append([]string{"volume", "promote", volume}, flags...)...)
		if o.code == 3 && len(flags) == 0 && strings.Contains(o.stderr, "--old-master-dead") {
			flags = []string{"--old-master-dead"}
		}
		return o.code == 0, o.String()
	})
	return flags
}
