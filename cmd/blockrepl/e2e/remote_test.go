package e2e

import (
	"path/filepath"
	"strings"
	"testing"
)

// A workstation needs only a certificate. Every server shows the same cluster, including a dead server, and a
// view certificate cannot change anything.
func TestClusterIsManagedFromAWorkstation(t *testing.T) {
	t.Parallel()
	need(t, "nbdinfo")
	c, pki := startTLSCluster(t)
	wantExit(t, cli(t, "cert", "create", "--dir", pki, "--cluster", "e2e", "--for-admin", "eve", "--for-viewer", "wall"), 0, "admin-eve", "view-wall")
	at := func(s *server, holder string, command ...string) outcome {
		t.Helper()
		return cli(t, append(command, "--host", s.peers, "--certificates", filepath.Join(pki, holder))...)
	}
	m := c.master()
	away := c.slave()
	for _, s := range c.servers {
		wantExit(t, at(s, "view-wall", "status"), 0, "3 servers, 1 volume, healthy", m.id)
	}
	wantExit(t, at(m, "view-wall", "volume", "set", volumeName, "keep=64MiB"), 3, "wall is for viewing only")
	wantExit(t, at(m, "client-db1", "status"), 2, "not for commands")
	for _, holder := range []string{"admin-eve", "view-wall"} { // the door for clients takes neither
		if out, err := tryTool("nbdinfo", "--size", m.secure(filepath.Join(pki, holder))); err == nil {
			t.Errorf("%s opens a volume: %s", holder, out)
		}
	}
	away.kill()
	for _, s := range c.others(away) {
		c.await(soon, "a server that is away is a line", func() (bool, string) {
			o := at(s, "admin-eve", "status")
			return o.code == 4 && strings.Contains(o.stdout, "2 of 3 servers answer") && strings.Contains(o.stdout, "volume member exclude "+volumeName+" "+away.id), o.String()
		})
	}
	for _, s := range c.others(away) {
		if s != m { // it passes the command on
			wantExit(t, at(s, "admin-eve", "volume", "member", "exclude", volumeName, away.id), 0, "continues without "+away.id)
		}
	}
	away.start()
	c.awaitHealthy()
	c.finish()
}
