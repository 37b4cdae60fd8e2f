package e2e

import (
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

// joins invites a server and has it join, as an operator types it, with ports and directories of its own: all
// servers of the test are on one host.
func (c *cluster) joins(id, pki string, by *server, options ...string) *server {
	c.t.Helper()
	at := func() string { return fmt.Sprintf("127.0.0.1:%d", freePort(c.t)) }
	s := &server{t: c.t, id: id, dir: filepath.Join(c.dir, id), log: filepath.Join(c.dir, id+".log"), nbd: at(), peers: at(), admin: at()}
	if slices.Contains(options, "--project") { // the plugins need a socket
		s.nbd = "unix:" + filepath.Join(c.dir, id+".sock")
	}
	etc := filepath.Join(c.dir, "etc-"+id)
	s.conf = filepath.Join(etc, "blockrepl.toml")
	out := by.command(append([]string{"server", "invite", id, s.peers, "--dir", pki}, options...)...)
	wantExit(c.t, out, 0, "blockrepl join "+by.peers)
	_, line, _ := strings.Cut(out.stdout, "blockrepl ")
	wantExit(c.t, cli(c.t, append(strings.Fields(line), "--dir", etc)...), 0, "server "+id)
	text, err := os.ReadFile(s.conf)
	if err != nil {
		c.t.Fatal(err)
	}
	conf := strings.NewReplacer("127.0.0.1:10809", s.nbd, "127.0.0.1:10811", s.admin, "127.0.0.1:10812", at(), "/var/lib/blockrepl", s.dir).Replace(string(text))
	if err := os.WriteFile(s.conf, []byte(conf), 0o644); err != nil {
		c.t.Fatal(err)
	}
	s.start()
	c.servers = append(c.servers, s)
	return s
}

// A join needs no edits on other servers. All know the new server after a restart, including one that was
// down during the join.
func TestServerJoinsARunningCluster(t *testing.T) {
	t.Parallel()
	pki := filepath.Join(t.TempDir(), "pki")
	wantExit(t, cli(t, "cert", "create", "--dir", pki, "--cluster", "e2e", "--for-server", "a=127.0.0.1", "--for-server", "b=127.0.0.1", "--for-server", "c=127.0.0.1"), 0)
	c := startCluster(t, setup{size: "16MiB", onDegraded: "majority", tables: func(s *server) string {
		dir := filepath.Join(pki, "server-"+s.id)
		return peerTLS(dir)
	}})
	away := c.slave()
	away.kill()
	m := c.master()
	d := c.joins("d", pki, m)
	away.start()
	for _, s := range c.servers {
		c.await(soon, "server "+s.id+" sees all four", func() (bool, string) {
			o := s.command("status")
			return o.code == 0 && strings.Contains(o.stdout, "4 servers, 1 volume, healthy"), o.String()
		})
	}
	wantExit(t, away.command("volume", "member", "add", volumeName, "d"), 0)
	wantExit(t, away.command("volume", "create", "vol1", "1MiB", "--servers", away.id+",d"), 0)
	wantExit(t, m.command("server", "retire", "d"), 3, "blockrepl volume member remove")
	write := func(text string) {
		t.Helper()
		cl, err := dial(c.master(), "client=db1")
		if err != nil {
			t.Fatal(err)
		}
		defer cl.close()
		cl.deadline(soon)
		if err := cl.write(0, []byte(text+strings.Repeat(".", 4096-len(text)))); err != nil {
			t.Error(err)
		}
	}
	c.awaitInSync(c.master(), "d", soon)
	write("with d")

	c.stopAll()
	for _, s := range c.servers {
		s.start()
	}
	c.awaitHealthy()
	for _, s := range c.servers {
		if log := s.tail(1000); strings.Contains(log, "correct the file") {
			t.Errorf("server %s wants its file corrected: %s", s.id, log)
		}
	}
	victim := c.master()
	victim.kill()
	survivor := c.others(victim)[0]
	c.awaitVolume(survivor, soon, "another master", func(v *client.VolumeStatus) bool {
		return v.Master != "" && v.Master != victim.id && v.State != client.StateSuspended
	})
	write("without " + victim.id)
	victim.start()
	c.awaitHealthy()

	// d changes its address in its own file, and the others learn it.
	before := d.peers
	d.peers = fmt.Sprintf("127.0.0.1:%d", freePort(t))
	text, err := os.ReadFile(d.conf)
	if err == nil {
		err = os.WriteFile(d.conf, []byte(strings.ReplaceAll(string(text), before, d.peers)), 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
	d.stop(syscall.SIGTERM)
	d.start()
	c.awaitHealthyWithin(time.Minute)
	c.finish()
}

// `join` has no --no-majority, so its refusal must name the command that has it. The test then follows both pieces of
// advice: it invites with the flag, and it starts the servers and reuses the first token.
func TestJoinWithoutAMajoritySaysHowToGoOn(t *testing.T) {
	t.Parallel()
	pki := makePKI(t)
	c := startCluster(t, setup{size: "16MiB", tables: func(s *server) string { return peerTLS(filepath.Join(pki, "server-"+s.id)) }})
	a := c.server("a")
	// invite returns the arguments of the line that the new server types.
	invite := func(id string, options ...string) []string {
		t.Helper()
		out := a.command(append([]string{"server", "invite", id, fmt.Sprintf("127.0.0.1:%d", freePort(t)), "--dir", pki}, options...)...)
		wantExit(t, out, 0, "blockrepl join "+a.peers)
		_, line, _ := strings.Cut(out.stdout, "blockrepl ")
		return append(strings.Fields(line), "--dir", filepath.Join(c.dir, "etc-"+id))
	}
	joinX := invite("x")
	c.server("b").kill()
	c.server("c").kill()
	c.await(soon, "a has lost its majority", func() (bool, string) {
		o := cli(t, append(joinX, "--dry-run")...)
		return o.code != 0, o.String()
	})
	wantExit(t, cli(t, joinX...), 3, "start 1 of b", "that flag belongs to `blockrepl server invite`", "this token stays valid")
	wantExit(t, cli(t, invite("y", "--no-majority")...), 0, "server y")

	c.server("b").start()
	c.server("c").start()
	c.awaitHealthy()
	wantExit(t, cli(t, joinX...), 0, "server x")
}

// The majority needs the answer of the server whose certificate the command bars.
func TestRunningServerIsRetiredWhileAnotherIsDown(t *testing.T) {
	t.Parallel()
	pki := filepath.Join(t.TempDir(), "pki")
	wantExit(t, cli(t, "cert", "create", "--dir", pki, "--cluster", "e2e", "--for-server", "a=127.0.0.1", "--for-server", "b=127.0.0.1", "--for-server", "c=127.0.0.1"), 0)
	c := startCluster(t, setup{size: "16MiB", onDegraded: "majority", tables: func(s *server) string { return peerTLS(filepath.Join(pki, "server-"+s.id)) }})
	m, dead := c.master(), c.slave()
	d := c.joins("d", pki, m)
	c.await(soon, "d has announced itself", func() (bool, string) {
		text, _ := os.ReadFile(filepath.Join(m.dir, "directory"))
		return strings.Contains(string(text), `"state":"invited","term":1,"version":`), string(text)
	})
	dead.kill()
	wantExit(t, m.command("server", "retire", "d"), 0, "out of the cluster")
	c.await(soon, "d says that it is retired", func() (bool, string) {
		o := d.command("status")
		return strings.Contains(o.stdout, "which is retired"), o.String()
	})
}
