package e2e

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// backup reads the changes between two snapshots into a layer above the older one, as docs/backup/archive.md does.
const backup = `set -e; cd "$1"; uri=$2
qemu-img create -q -f qcow2 -F raw -b "$uri" tuesday.qcow2
nbdinfo --map=qemu:dirty-bitmap:monday "$uri" |
	awk '$3 == 1 { for (end = $1 + $2; $1 < end; $1 += 2^26) printf "read %.0f %.0f\n", $1, end - $1 < 2^26 ? end - $1 : 2^26 }' |
	tee ranges | qemu-io -C tuesday.qcow2 >reads
qemu-img rebase -u -F raw -b monday.img tuesday.qcow2
qemu-img convert -O raw tuesday.qcow2 restored.img
cat ranges`

func TestOneCommandSnapshotsSeveralVolumes(t *testing.T) {
	t.Parallel()
	c := startCluster(t, setup{onDegraded: "majority"})
	a := c.servers[0]
	wantExit(t, a.command("volume", "create", "log", "16MiB", "--servers", "b,c"), 0)
	out := a.command("snapshot", "create", volumeName+"@nightly", "log@nightly", "--expire", "7d", "--json")
	wantExit(t, out, 0)
	var r client.GroupSnapshotReport
	if err := json.Unmarshal([]byte(out.stdout), &r); err != nil || len(r.Snapshots) != 2 {
		t.Fatalf("%v: %v", out, err)
	}
	if data, log := r.Snapshots[0], r.Snapshots[1]; log.Volume != "log" || log.Snapshot.LeftSeconds == 0 || !log.Snapshot.Time.Equal(data.Snapshot.Time) || r.HeldSeconds <= 0 {
		t.Errorf("report: %+v", r)
	}
	wantExit(t, a.command("snapshot", "create", "log@nightly", volumeName+"@nightly"), 3)
	wantExit(t, a.command("snapshot", "create", "log@weekly", "log@weekly"), 2)
	wantExit(t, a.command("snapshot", "remove", volumeName+"@nightly", "log@nightly"), 0)
	wantExit(t, a.command("snapshot", "remove", "log@nightly"), 1)
}

// Third-party clients copy only the changed blocks. A clone survives the loss of its master and gets its name
// once it is complete.
func TestBackupsAndClonesOfSnapshots(t *testing.T) {
	t.Parallel()
	need(t, "nbdinfo", "nbdcopy", "qemu-img", "qemu-io", "awk", "cmp", "dd")
	c := startCluster(t, setup{onDegraded: "majority", peerTimeout: 500 * time.Millisecond})
	dir := t.TempDir()
	m := c.master()
	slaves := c.others(m)
	command := func(args ...string) {
		t.Helper()
		if out := slaves[1].command(args...); out.code != 0 {
			t.Fatalf("%v: %v", args, out)
		}
	}
	tool(t, "nbdcopy", randomFile(t, dir, "in", 64), m.uri("client=tools"))
	command("snapshot", "create", volumeName+"@monday")
	tool(t, "qemu-io", "-f", "raw", "-c", "write -P 7 1M 64k", "-c", "write -P 9 20M 4k", "-c", "discard 40M 8M", m.uri("client=tools"))
	command("snapshot", "create", volumeName+"@tuesday")
	monday := filepath.Join(dir, "monday.img")
	tool(t, "nbdcopy", m.uri("at=monday"), monday)
	tool(t, "cmp", monday, filepath.Join(dir, "in"))
	read := tool(t, "sh", "-c", backup, "sh", dir, slaves[0].uri("at=tuesday"))
	if want := "read 1048576 65536\nread 20971520 4096\nread 41943040 8388608\n"; read != want {
		t.Errorf("the backup does %q, want %q", read, want)
	}
	tool(t, "nbdcopy", m.uri("at=tuesday"), filepath.Join(dir, "tuesday.img"))
	tool(t, "cmp", filepath.Join(dir, "tuesday.img"), filepath.Join(dir, "restored.img"))

	command("volume", "set", volumeName, "history=24h")
	// Whether its server is killed while it copies or after that: the same command ends it.
	done := make(chan outcome, 1)
	go func() { done <- slaves[1].command("volume", "clone", volumeName+"@monday", "test") }()
	c.await(soon, "the clone has begun", func() (bool, string) {
		v, err := m.volumeNamed("test.partial")
		_, whole := m.volumeNamed("test")
		return err == nil && v.State == client.StateHealthy || whole == nil, "there is neither test.partial nor test"
	})
	slaves[0].kill()
	first := <-done
	slaves[0].start()
	c.awaitHealthy()
	c.await(2*time.Minute, "the clone is whole", func() (bool, string) {
		if _, err := m.volumeNamed("test"); err == nil {
			return true, ""
		}
		out := slaves[1].command("volume", "clone", volumeName+"@monday", "test")
		return out.code == 0, out.String()
	})
	t.Logf("the first command: %v", first)
	if out := m.command("snapshot", "list", "test"); !strings.Contains(out.stdout, "history on") {
		t.Errorf("the clone of a volume with history has none: %v", out)
	}
	tool(t, "nbdcopy", strings.Replace(m.uri(""), volumeName, "test", 1), filepath.Join(dir, "test.img"))
	tool(t, "cmp", monday, filepath.Join(dir, "test.img"))
	c.finish()
}
