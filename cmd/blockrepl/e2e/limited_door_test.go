package e2e

import (
	"bytes"
	"path/filepath"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/nbd/nbdtest"
)

func TestLimitedDoorOpensOnlyItsVolumes(t *testing.T) {
	if testing.Short() {
		t.Skip("takes a failover and two refusals")
	}
	t.Parallel()
	pki := filepath.Join(t.TempDir(), "pki")
	wantExit(t, cli(t, "cert", "create", "--dir", pki, "--cluster", "e2e", "--for-server", "a=127.0.0.1", "--for-server", "b=127.0.0.1", "--for-server", "c=127.0.0.1"), 0)
	c := startCluster(t, setup{size: "16MiB", onDegraded: "majority", tables: func(s *server) string { return peerTLS(filepath.Join(pki, "server-"+s.id)) }})
	m := c.master()
	at := c.others(m)[0]
	wantExit(t, at.command("volume", "create", "payroll", "1MiB"), 0)
	wantExit(t, at.command("server", "invite", "e", "127.0.0.1:1", "--dir", pki, "--volumes", ""), 2, "not a pattern")
	wantExit(t, at.command("server", "invite", m.id, "127.0.0.1:1", "--dir", pki, "--volumes", "vol*"), 3, "choose another id")
	e := c.joins("e", pki, at, "--volumes", "vol*")
	c.servers, c.doors = c.servers[:3], append(c.doors, e)
	c.await(soon, "the servers list the door", func() (bool, string) {
		o := at.command("status")
		return o.code == 0 && strings.Contains(o.stdout, "door for vol*"), o.String()
	})
	if o := e.command("status"); o.code != 0 || !strings.Contains(o.stdout, volumeName) || strings.Contains(o.stdout, "payroll") {
		t.Errorf("status at the door: %s", o)
	}
	wantExit(t, e.command("volume", "remove", "--yes", volumeName), 3, "gives no commands")
	wantExit(t, at.command("cert", "renew", "e", "--dir", pki), 0, "renewed until")
	wantExit(t, e.command("status", "payroll"), 1, "may open only the volumes vol*")

	cl, err := dial(e, "client=web1")
	if err != nil {
		t.Fatal(err)
	}
	defer cl.close()
	write := func() error {
		cl.deadline(soon)
		return cl.write(0, bytes.Repeat([]byte("w"), 4096))
	}
	if err := write(); err != nil {
		t.Fatal(err)
	}
	m.kill()
	if err := write(); err != nil {
		t.Fatalf("after the master's death: %v", err)
	}
	m.start()
	c.awaitHealthy()

	wantExit(t, at.command("volume", "create", "vol-new", "1MiB"), 0)
	other := c.connectTo(e, "vol-new")
	wantExit(t, at.command("volume", "rename", "vol-new", "secret"), 0)
	c.await(soon, "the door loses the renamed volume", func() (bool, string) {
		other.deadline(soon)
		_, err := other.read(0, 512)
		return err != nil, "it still reads"
	})

	wantExit(t, at.command("server", "retire", "e"), 0)
	c.await(soon, "the retired door loses its volume", func() (bool, string) { return write() != nil, "it still writes" })
	wantExit(t, e.command("status"), 1, "is revoked")
}

// connectTo opens a volume at a server until the test ends.
func (c *cluster) connectTo(s *server, volume string) *nbdClient {
	c.t.Helper()
	conn, err := s.connect()
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { conn.Close() })
	cl, err := nbdtest.NewClient(conn, nbdtest.FixedNewstyle)
	if err == nil {
		err = cl.Go(volume)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return &nbdClient{Client: cl}
}
