package e2e

import (
	"encoding/json"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// overlay returns the manual's commands for an incremental backup, without the line that sets their variables.
func overlay(t *testing.T) string {
	t.Helper()
	lines := examples(t, section(t, "docs/backup/archive.md", "With your own tools"))[0]
	return `cd "$1"; old=$2 new=tuesday uri=$3` + "\n" + strings.Join(lines[1:], "\n")
}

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
	if out, err := exec.Command("sh", "-c", overlay(t), "sh", dir, "sunday", m.uri("at=tuesday")).CombinedOutput(); err == nil {
		t.Errorf("the backup succeeds without its older snapshot: %s", out)
	}
	out := tool(t, "sh", "-c", overlay(t), "sh", dir, "monday", slaves[0].uri("at=tuesday"))
	read := regexp.MustCompile(`\d+ bytes at offset \d+`).FindAllString(out, -1)
	if want := []string{"65536 bytes at offset 1048576", "4096 bytes at offset 20971520", "8388608 bytes at offset 41943040"}; !slices.Equal(read, want) {
		t.Errorf("the backup reads %q, want %q", read, want)
	}
	tool(t, "qemu-img", "convert", "-O", "raw", filepath.Join(dir, "tuesday.qcow2"), filepath.Join(dir, "restored.img"))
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
	tool(t, "nbdcopy", strings.Replace(m.uri("readonly"), volumeName, "test", 1), filepath.Join(dir, "test.img"))
	tool(t, "cmp", monday, filepath.Join(dir, "test.img"))
	c.finish()
}
