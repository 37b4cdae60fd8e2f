package e2e

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Two hosts of project shop. The door d is an operator by its invitation, and the door e by an operator's certificate.
func TestTeamsHostsManageOnlyTheirProject(t *testing.T) {
	if testing.Short() {
		t.Skip("runs the tests of the Proxmox plugin once more")
	}
	t.Parallel()
	pki := makePKI(t)
	c := startCluster(t, setup{size: "16MiB", onDegraded: "majority", peerTimeout: pluginPeerTimeout,
		tables: func(s *server) string { return peerTLS(filepath.Join(pki, "server-"+s.id)) }})
	at := c.servers[0]
	const foreign = "bank.vm-1-disk-0"
	wantExit(t, at.command("project", "create", "shop", "--volumes", "br.*,docker.shop*,"+volumeName, "--quota", "1GiB"), 0)
	wantExit(t, at.command("project", "create", "bank", "--volumes", "bank.*"), 0)
	wantExit(t, at.command("volume", "create", foreign, "1MiB"), 0)
	invite := func(flags ...string) outcome {
		return at.command(append([]string{"server", "invite", "w", "127.0.0.1:1", "--dir", pki}, flags...)...)
	}
	wantExit(t, invite("--project", ""), 2, "want the name of a project")
	wantExit(t, invite("--project", "shop", "--volumes", "x"), 2, "either")
	wantExit(t, invite("--operator"), 2, "needs --project")
	wantExit(t, invite("--project", "shpo"), 3, "there is no project")
	d := c.joins("d", pki, at, "--project", "shop", "--operator")
	e := c.joins("e", pki, at, "--project", "shop")
	c.servers, c.doors = c.servers[:3], append(c.doors, d, e)
	c.awaitDoor(d)
	c.awaitDoor(e)
	c.await(soon, "the servers list the doors", func() (bool, string) {
		o := at.command("status")
		return strings.Count(o.stdout, "door for project shop") == 2, o.String()
	})
	giveOperatorCertificate(c, e, pki)

	t.Run("Walls", func(t *testing.T) {
		for _, door := range c.doors {
			for _, command := range []string{"status", "volume list", "events", "jobs", "project list", "server list", "disk list"} {
				if o := door.command(append(strings.Fields(command), "--json")...); o.code != 0 || strings.Contains(o.stdout, "bank") {
					t.Errorf("%s at door %s: %s", command, door.id, o)
				}
			}
			wantExit(t, door.command("status"), 0, "door for project shop")
			wantExit(t, door.command("volume", "remove", "--yes", foreign), 1, "there is no volume")
			wantExit(t, door.command("project", "set", "shop", "--quota", "1TiB"), 3, "lacks the right")
			if _, err := (&client.Opener{ReadOnly: true}).Open(t.Context(), foreign, client.Addr(door.nbd)); err == nil {
				t.Errorf("door %s opens the other project's volume", door.id)
			}
		}
		checkDoorLendsNoRights(t, d, pki)

		node := startPVENode(t, c, d)
		node.call("on_add_hook", storageID, node.scfg)
		node.refuses("begin with 'bank.'", "on_add_hook", "bank", node.scfg)
		node.refuses("outside project shop", "alloc_image", "bank", node.scfg, 1, "raw", nil, 1024)
		node.refuses("no running server has volume", "free_image", "bank", node.scfg, "vm-1-disk-0")
		wantSame(t, "the other project's disks", fmt.Sprint(node.call("list_images", "bank", node.scfg)), "[]")
		node.refuses("quota", "alloc_image", storageID, node.scfg, 1, "raw", nil, 1<<20)
		wantExit(t, at.command("project", "set", "shop", "--quota", "20MiB"), 0)
		wantSame(t, "the size of the storage", node.call("status", storageID, node.scfg), float64(4<<20))
		wantExit(t, at.command("project", "set", "shop", "--quota", "1GiB"), 0)
		wantExit(t, at.command("volume", "list"), 0, foreign)
	})

	t.Run("Docker", func(t *testing.T) {
		call := startDockerPlugin(t, d)
		for _, step := range [][3]string{
			{"Create", "shop_data", "{}"}, {"List", "", `"shop_data"`}, {"Get", "shop_data", "docker.shop_data"},
			{"Create", "data", "outside project shop"},
		} {
			if got := call(step[0], step[1]); !strings.Contains(got, step[2]) {
				t.Errorf("%s %s: got %s, want %s", step[0], step[1], got, step[2])
			}
		}
		wantExit(t, e.command("docker", "release", "shop_data", "--nbd", e.nbd), 0, "not mounted")
		wantSame(t, "Remove", call("Remove", "shop_data"), "{}")
		list, err := adminOf(t, d).Volumes(t.Context())
		if err != nil || len(list.Removed) == 0 {
			t.Fatalf("got %+v, %v, want a removed volume", list, err)
		}
		wantExit(t, d.command("volume", "remove", "--yes", "--accept-loss", list.Removed[0].Name), 0) // the next tests count the removed volumes
		c.await(soon, "the audit trail names the door and who has asked it", func() (bool, string) {
			o := d.command("audit")
			return strings.Contains(o.stdout, "operator d") && strings.Contains(o.stdout, fmt.Sprintf("(uid %d): docker create shop_data", os.Getuid())), o.String()
		})
	})

	runProxmoxTests(t, c) // ends with a dead server

	for _, s := range c.servers {
		if s.cmd != nil {
			at = s
		}
	}
	cl, err := dial(e, "client=web1")
	if err != nil {
		t.Fatal(err)
	}
	defer cl.close()
	wantExit(t, at.command("project", "set", "shop", "--volumes", "br.*"), 0)
	cl.expectClosed(t) // although the dead server cannot reject the client
	wantExit(t, at.command("server", "retire", "d"), 0)
	wantExit(t, d.command("volume", "list"), 3, "is revoked")
	wantExit(t, e.command("volume", "list"), 0, "br.vm-")
	wantExit(t, at.command("project", "remove", "shop", "--keep-volumes"), 0)
	c.await(soon, "the door loses the volumes of the removed project", func() (bool, string) {
		o := e.command("volume", "list")
		return o.code == 0 && !strings.Contains(o.stdout, "br.vm-"), o.String()
	})
}

// giveOperatorCertificate makes a limited door an operator of project shop, by way of the mistakes that a user may make.
func giveOperatorCertificate(c *cluster, door *server, pki string) {
	t := c.t
	wantExit(t, door.command("volume", "list"), 3, "--project NAME --operator")
	dir := filepath.Join(c.dir, "operator")
	text, err := os.ReadFile(door.conf)
	if err == nil {
		err = os.WriteFile(door.conf, fmt.Appendf(nil, "certificates = %q\n%s", dir, text), 0o644)
	}
	if err == nil {
		err = door.cmd.Process.Signal(syscall.SIGHUP)
	}
	if err != nil {
		t.Fatal(err)
	}
	c.await(soon, "the door misses the certificate", func() (bool, string) {
		o := door.command("volume", "list")
		return o.code == 3 && strings.Contains(o.stderr, "no such file"), o.String()
	})
	install := func(holder string, flags ...string) {
		wantExit(t, cli(t, append([]string{"cert", "create", "--dir", pki, "--cluster", "e2e"}, flags...)...), 0)
		if err := errors.Join(os.RemoveAll(dir), os.Rename(filepath.Join(pki, holder), dir)); err != nil {
			t.Fatal(err)
		}
	}
	install("admin-eve", "--for-admin", "eve")
	wantExit(t, door.command("volume", "list"), 3, "is not an operator's")
	install("operator-ann", "--for-operator", "ann", "--project", "shop")
	wantExit(t, door.command("volume", "list"), 0, volumeName)
}

// checkDoorLendsNoRights sends requests to the door's port for other hosts, with certificates that may not do what the
// door may. It speaks HTTP itself, because the blockrepl command takes no limited door for a server.
func checkDoorLendsNoRights(t *testing.T, door *server, pki string) {
	wantExit(t, cli(t, "cert", "create", "--dir", pki, "--cluster", "e2e", "--for-operator", "bob", "--project", "bank"), 0)
	wantExit(t, cli(t, "cert", "create", "--dir", pki, "--cluster", "e2e", "--for-viewer", "vic"), 0)
	for holder, path := range map[string]string{"operator-bob": "/v1/status?cluster", "view-vic": "/v1/volumes"} {
		conf, err := client.LoadTLS(filepath.Join(pki, holder))
		if err != nil {
			t.Fatal(err)
		}
		conf.NextProtos = []string{client.AdminProtocol}
		a := client.NewWithTransport(client.Addr(door.peers), &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&tls.Dialer{Config: conf}).DialContext(ctx, "tcp", door.peers)
		}})
		if _, err := a.Get(t.Context(), path); err == nil || !strings.Contains(err.Error(), "limited door") {
			t.Errorf("%s asks for %s: got %v, want the door's refusal", holder, path, err)
		}
		a.Close()
	}
}

// startDockerPlugin runs the plugin beside s. The returned function sends one of Docker's requests, and returns the answer.
func startDockerPlugin(t *testing.T, s *server) func(method, name string) string {
	need(t, "mkfs.ext4")
	socket := filepath.Join(filepath.Dir(s.dir), "p.sock")
	cmd := exec.CommandContext(t.Context(), program, "docker", "serve", "--admin", s.admin, "--nbd", s.nbd, "--socket", socket, "--state-dir", t.TempDir())
	cmd.Env = environment()
	cmd.Stderr = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
	docker := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}}
	return func(method, name string) string {
		var answer []byte
		(&cluster{t: t}).await(soon, "the plugin answers", func() (bool, string) {
			resp, err := docker.Post("http://plugin/VolumeDriver."+method, "application/json",
				strings.NewReader(fmt.Sprintf(`{"Name": %q, "Opts": {"size": "16MiB"}}`, name)))
			if err == nil {
				defer resp.Body.Close()
				answer, err = io.ReadAll(resp.Body)
			}
			return err == nil, fmt.Sprint(err)
		})
		return strings.TrimSpace(string(answer))
	}
}
