package e2e

import (
	"bytes"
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
	"github.com/blockrepl/blockrepl/nbd/nbdtest"
)

// makePKI returns a directory with certificates for servers a to e, and for clients db1 and reader.
func makePKI(t *testing.T) string {
	t.Helper()
	pki := filepath.Join(t.TempDir(), "pki")
	args := []string{"cert", "create", "--dir", pki, "--cluster", "e2e", "--for-client", "db1", "--for-client", "reader"}
	for _, id := range "abcde" {
		args = append(args, "--for-server", string(id)+"=127.0.0.1")
	}
	wantExit(t, cli(t, args...), 0)
	return pki
}

// startDoors starts a cluster and its doors, with TLS between servers unless o has tables.
func startDoors(t *testing.T, o setup) *cluster {
	t.Helper()
	if o.size = "16MiB"; o.tables == nil {
		pki := makePKI(t)
		o.tables = func(s *server) string { return peerTLS(filepath.Join(pki, "server-"+s.id)) }
	}
	c := newCluster(t, o)
	for _, s := range c.all() {
		s.start()
	}
	c.awaitHealthy()
	c.awaitDirectories()
	for _, d := range c.doors {
		c.awaitDoor(d)
	}
	return c
}

func mustDial(t *testing.T, s *server, query string) *nbdClient {
	t.Helper()
	conn, err := dial(s, query)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.close)
	return conn
}

// put writes text at off.
func (c *nbdClient) put(t *testing.T, off int64, text string) {
	t.Helper()
	c.deadline(soon)
	if err := c.write(off, []byte(text)); err != nil {
		t.Fatalf("write %q at server %s: %v", text, c.server.id, err)
	}
}

// expect reads text at off.
func (c *nbdClient) expect(t *testing.T, off int64, text string) {
	t.Helper()
	c.deadline(soon)
	if got, err := c.read(off, len(text)); err != nil || string(got) != text {
		t.Fatalf("read at server %s: got %q, %v, want %q", c.server.id, got, err, text)
	}
}

// expectClosed waits for the server to close the connection without a reply.
func (c *nbdClient) expectClosed(t *testing.T) {
	t.Helper()
	c.deadline(soon)
	if n, err := c.Conn.Read(make([]byte, 1)); n > 0 || os.IsTimeout(err) {
		t.Fatalf("got %d bytes, %v, want a closed connection", n, err)
	}
}

func (c *cluster) awaitLogged(s *server, text string) {
	c.t.Helper()
	c.await(soon, "server "+s.id+" logs "+text, func() (bool, string) { return strings.Contains(s.tail(1000), text), "" })
}

// doorFaults returns kills and freezes in turn: n of them, or 50 in a campaign.
func doorFaults(n int) []upset {
	if os.Getenv("BLOCKREPL_CAMPAIGN") == "1" {
		n = 50
	}
	return slices.Repeat([]upset{killing("kill"), freezing("freeze")}, n/2)
}

// plainLoad is one client with two connections that never reconnects.
var plainLoad = loadSetup{clients: 2, only: "vm1", depth: 8, reads: 4, plain: true}

func TestDoorHidesFailuresOfMembers(t *testing.T) {
	t.Parallel()
	c := startDoors(t, setup{doors: []string{"d"}, onDegraded: "majority"})
	rng := newRand(t)
	h := newHistory(rng, 256)
	l := startLoad(t, h, rng, plainLoad, c.doors[0])
	pauses := map[string][]time.Duration{}
	for i, u := range doorFaults(4) {
		l.awaitWrites(c, 100, soon)
		s := c.withClient(volumeName)
		if i%5 == 4 {
			s = c.others(s)[rng.IntN(2)]
		}
		u.begin(s)
		pauses[u.what] = append(pauses[u.what], l.awaitWrites(c, 50, soon).Round(10*time.Millisecond))
		u.over(s)
		c.awaitHealthy()
		c.awaitWhole(c.master())
	}
	l.stop()
	for what, list := range pauses {
		slices.Sort(list)
		t.Logf("%d × %s: median pause %v, longest %v", len(list), what, list[len(list)/2], list[len(list)-1])
	}
	if err := h.readAll(c.doors[0], "readonly"); err != nil {
		t.Error(err)
	}
	c.doors[0].stop(syscall.SIGTERM)
	c.finish()
}

func TestQEMUAtADoorNeedsNoReconnect(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io")
	c := startDoors(t, setup{doors: []string{"d"}, onDegraded: "majority"})
	d := c.doors[0]
	wantExit(t, cli(t, "check", "--restart", "--config", d.conf), 0)
	q := startQEMU(t, "qemu-io", "--image-opts", "driver=nbd,export=vol0?client=vm1,path="+client.Addr(d.nbd).Target())
	q.outlives(func() { c.withClient(volumeName).kill() }, func() {})
	wantExit(t, cli(t, "check", "--restart", "--config", d.conf), 3, "vm1 on vol0")
}

// The client gives up on a frozen door and continues at another. The first door may not see it leave.
func TestWriteInAFrozenDoorNeverWins(t *testing.T) {
	t.Parallel()
	c := startDoors(t, setup{doors: []string{"d", "e"}})
	d, e := c.doors[0], c.doors[1]
	for _, tt := range []struct {
		first, second string
		wrote, closes bool // before the freeze; the first connection
	}{
		{"", "", true, true},
		{"", "", true, false},
		{"", "", false, true},
		{"&token=1", "&token=2", true, false},
		{"&token=3", "&token=4", false, false},
	} {
		t.Logf("%+v", tt)
		first := mustDial(t, d, "client=vm1"+tt.first)
		if tt.wrote {
			first.put(t, 0, "first")
		}
		d.signal(syscall.SIGSTOP)
		c.await(soon, "d is frozen", func() (bool, string) {
			stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", d.cmd.Process.Pid))
			return bytes.Contains(stat, []byte(") T ")), string(stat)
		})
		if _, err := first.Send(writeRequest(0, "stale")); err != nil {
			t.Fatal(err)
		}
		if tt.closes {
			first.close()
		}
		second := mustDial(t, e, "client=vm1"+tt.second)
		second.put(t, 0, "stale")
		second.put(t, 0, "newer")
		d.signal(syscall.SIGCONT)
		first.expectClosed(t)
		c.await(soon, "d has dropped its client", func() (bool, string) {
			o := cli(t, "check", "--restart", "--config", d.conf)
			return o.code == 0, o.String()
		})
		second.put(t, 512, "still attached")
		second.expect(t, 0, "newer")
		second.close()
	}
}

func TestDoorOffersTheSameFeaturesAsACopy(t *testing.T) {
	t.Parallel()
	need(t, "nbdinfo", "nbdcopy")
	c := startDoors(t, setup{doors: []string{"d"}, onDegraded: "majority"})
	d, m := c.doors[0], c.master()
	uri := func(export string) string { return "nbd+unix:///" + export + "?socket=" + client.Addr(d.nbd).Target() }
	writer := mustDial(t, d, "client=db1&token=5")
	writer.put(t, 0, "monday")
	wantExit(t, m.command("snapshot", "create", volumeName+"@monday"), 0)
	writer.put(t, 0, "friday")
	past := mustDial(t, d, "at=monday")
	for _, query := range []string{"readonly", "stale=ok", "client=db2", "at=monday"} {
		if !mustDial(t, d, query).readOnly() {
			t.Errorf("%s is writable", query)
		}
	}
	for query, want := range map[string]string{"client=db1&token=4": "token 4 is older than 5", "at=sunday": "no snapshot",
		"id=01020300-0000-0000-0000-000000000000": "another id", "id=7": "UUID"} {
		if _, err := dial(d, query); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", query, err, want)
		}
	}
	for _, option := range []string{"--map", "--map=qemu:dirty-bitmap:monday"} {
		if got, want := tool(t, "nbdinfo", option, uri(volumeName+"%3Freadonly")), tool(t, "nbdinfo", option, m.uri("readonly")); got != want {
			t.Errorf("nbdinfo %s: got\n%swant\n%s", option, got, want)
		}
	}
	wantExit(t, m.command("volume", "resize", volumeName, "32MiB"), 0)
	writer.put(t, 20<<20, "grown")
	c.awaitVolume(m, soon, "db1 holds it", func(v *client.VolumeStatus) bool { return v.Holder == "db1" })

	wantExit(t, d.command("volume", "create", "vol1", "16MiB"), 0)
	if o := m.command("volume", "create", "vol2", "16MiB", "--servers", "a,d"); o.code == 0 || !strings.Contains(o.stderr, "door") {
		t.Errorf("a volume on a door: %v", o)
	}
	if list := tool(t, "nbdinfo", "--list", uri("")); !strings.Contains(list, `export="vol0"`) || !strings.Contains(list, `export="vol1"`) {
		t.Errorf("the door lists:\n%s", list)
	}
	in, out := randomFile(t, c.dir, "in", 16), filepath.Join(c.dir, "out")
	tool(t, "nbdcopy", "--connections=4", "--threads=4", in, uri("vol1"))
	tool(t, "nbdcopy", uri("vol1"), out)
	tool(t, "cmp", in, out)

	c.awaitHealthy()
	m.kill()
	past.expect(t, 0, "monday")
	writer.expect(t, 20<<20, "grown")
	mustDial(t, d, "client=db2&takeover").put(t, 0, "sunday")
	writer.expectClosed(t)
}

// The door itself admits everybody here.
func TestMembersCheckTheClientsOfADoor(t *testing.T) {
	t.Parallel()
	pki := makePKI(t)
	c := startDoors(t, setup{servers: []string{"a"}, doors: []string{"d"}, tables: func(s *server) string {
		peers := peerTLS(filepath.Join(pki, "server-"+s.id))
		text := peers + strings.Replace(peers, "peer_tls", "nbd_tls", 1)
		if s.id == "d" {
			return text + "mode = \"allow\"\n"
		}
		return text + "mode = \"require\"\n[[nbd_tls.client]]\nname = \"db1\"\n[[nbd_tls.client]]\nname = \"reader\"\naccess = \"read-only\"\n"
	}})
	d := c.doors[0]
	if _, err := dial(d, "client=db1"); err == nil || !strings.Contains(err.Error(), "requires TLS") {
		t.Errorf("a client without TLS: %v", err)
	}
	if !dialTLS(t, d, pki+"/client-reader", "client=db1").readOnly() {
		t.Error("the reader may write")
	}
	dialTLS(t, d, pki+"/client-db1", "client=other").put(t, 0, "data")
	c.awaitVolume(c.servers[0], soon, "db1 holds it", func(v *client.VolumeStatus) bool { return v.Holder == "db1" })
}

func TestPlainClientOutlivesItsServersCopy(t *testing.T) {
	t.Parallel()
	c := startDoors(t, setup{witness: "e", onDegraded: "majority"})
	own := c.master()
	other := c.others(own)[0]
	rng := newRand(t)
	h := newHistory(rng, 256)
	l := startLoad(t, h, rng, plainLoad, own)
	reader := mustDial(t, own, "readonly")
	l.awaitWrites(c, 100, soon)
	c.promote(other)
	c.awaitHealthy()
	wantExit(t, other.command("volume", "member", "remove", volumeName, own.id), 0)
	l.awaitWrites(c, 100, soon)
	reader.expect(t, 8<<20, "\x00")
	wantExit(t, other.command("volume", "member", "add", volumeName, own.id), 0)
	c.awaitVolume(own, soon, "the client is back at its own copy", func(v *client.VolumeStatus) bool {
		return slices.ContainsFunc(v.Clients, func(c client.ClientStatus) bool { return c.Writes > 0 })
	})
	l.awaitWrites(c, 100, soon)
	l.stop()
	if err := h.readAll(c.server("e"), "readonly"); err != nil {
		t.Error(err)
	}
}

func TestDoorFollowsTheIDAndNotTheName(t *testing.T) {
	t.Parallel()
	c := startDoors(t, setup{servers: []string{"a"}, doors: []string{"d"}})
	a, d := c.servers[0], c.doors[0]
	conn := mustDial(t, d, "client=vm1")
	conn.put(t, 0, "old")
	d.signal(syscall.SIGSTOP)
	wantExit(t, a.command("volume", "remove", volumeName, "--disconnect", "--no-majority", "--accept-loss", "--yes"), 0)
	wantExit(t, a.command("volume", "create", volumeName, "16MiB", "--servers", "a"), 0)
	d.signal(syscall.SIGCONT)
	if _, err := conn.Send(nbdtest.Request{Cmd: cmdRead, Length: 3}); err != nil {
		t.Fatal(err)
	}
	conn.expectClosed(t)
	mustDial(t, d, "").expect(t, 0, "\x00\x00\x00")
}

func TestDoorDisconnectsAClientAfterARollback(t *testing.T) {
	t.Parallel()
	c := startDoors(t, setup{servers: []string{"a"}, doors: []string{"d"}, shared: true})
	a, conn := c.servers[0], mustDial(t, c.doors[0], "client=vm1")
	wantExit(t, a.command("snapshot", "create", volumeName+"@empty"), 0)
	conn.put(t, 0, "data")
	wantExit(t, a.command("snapshot", "rollback", volumeName+"@empty", "--ignore-space", "--disconnect", "--yes"), 0)
	conn.expectClosed(t)
}

// A new client was taken for one that had seen the volume before the rollback, and was refused.
func TestTakeoverAndFenceWorkAfterARollback(t *testing.T) {
	t.Parallel()
	c := startDoors(t, setup{servers: []string{"a"}, doors: []string{"d"}})
	a := c.servers[0]
	wantExit(t, a.command("snapshot", "create", volumeName+"@empty"), 0)
	mustDial(t, a, "client=old").put(t, 0, "data")
	wantExit(t, a.command("snapshot", "rollback", volumeName+"@empty", "--ignore-space", "--disconnect", "--yes"), 0)
	mustDial(t, a, "client=vm1&token=1&takeover").put(t, 0, "vm1")
	mustDial(t, c.doors[0], "client=vm2&takeover").put(t, 0, "vm2")
	admin := client.New(client.Addr(a.admin))
	defer admin.Close()
	if _, err := admin.Fence(t.Context(), volumeName, client.FenceRequest{Client: "vm1", Token: 2}); err != nil {
		t.Error(err)
	}
}

// Server b does not know that a continued without it, so only the door can tell the sides apart.
func TestDoorStaysOnItsSideOfASplitBrain(t *testing.T) {
	t.Parallel()
	c := startDoors(t, setup{servers: []string{"a", "b"}, doors: []string{"d"}, onDegraded: "continue"})
	a, b, d := c.server("a"), c.server("b"), c.doors[0]
	conn := mustDial(t, d, "client=vm1")
	conn.put(t, 0, "both")
	c.awaitWhole(a)
	b.kill()
	conn.put(t, 0, "only")
	a.kill()
	b.start()
	c.await(soon, "b is promoted", func() (bool, string) {
		o := b.command("volume", "promote", volumeName, "--old-master-dead")
		return o.code == 0, o.String()
	})
	if _, err := conn.Send(nbdtest.Request{Cmd: cmdRead, Length: 4}); err != nil {
		t.Fatal(err)
	}
	c.awaitLogged(d, "lacks writes that the client has seen")
	a.start()
	c.awaitVolume(a, soon, "split brain", func(v *client.VolumeStatus) bool { return v.State == client.StateSplitBrain })
	wantExit(t, a.command("volume", "resolve", volumeName, "--winner", "a"), 0)
	conn.deadline(soon)
	if rep, err := conn.Recv(); err != nil || string(rep.Data) != "only" {
		t.Fatalf("got %+v, %v, want the client's last write", rep, err)
	}
}

func TestProgramNeedsOneAddress(t *testing.T) {
	t.Parallel()
	c := startDoors(t, setup{doors: []string{"d"}})
	ctx, cancel := context.WithTimeout(t.Context(), soon)
	defer cancel()
	disk, err := client.Open(ctx, volumeName, client.Addr(c.doors[0].nbd))
	if err != nil {
		t.Fatal(err)
	}
	defer disk.Close()
	for range 2 {
		if _, err := disk.WithContext(ctx).WriteAt([]byte("data"), 0); err != nil {
			t.Fatal(err)
		}
		c.doors[0].kill()
	}
}

func TestDoorBesideTheReleasedVersion(t *testing.T) {
	t.Parallel()
	released := releasedProgram(t, previousCommit)
	c := newCluster(t, setup{size: "16MiB", doors: []string{"d"}, onDegraded: "majority"})
	for _, s := range c.servers {
		s.program = released
		s.start()
	}
	d := c.doors[0]
	d.start()
	c.awaitHealthy()
	c.awaitDirectories()
	upgrade := func(s *server) {
		s.stop(syscall.SIGTERM)
		s.program = ""
		s.start()
		c.awaitHealthy()
	}
	first := c.slave()
	rng := newRand(t)
	h := newHistory(rng, 256)
	c.await(soon, "the door serves", func() (bool, string) { err := h.readAll(d, "readonly"); return err == nil, fmt.Sprint(err) })
	l := startLoad(t, h, rng, plainLoad, d)
	for _, s := range append([]*server{first}, c.others(first)...) {
		l.awaitWrites(c, 100, soon)
		upgrade(s)
	}
	l.awaitWrites(c, 100, soon)
	l.stop()
	if err := h.readAll(d, "readonly"); err != nil {
		t.Error(err)
	}
}
