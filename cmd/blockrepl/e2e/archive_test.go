package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// s3 is a program of others that serves a directory by S3.
type s3 struct {
	t         *testing.T
	addr, dir string
	url, key  string // of an archive in it
	versions  string // the directory for earlier versions of objects; "" turns versioning off
	cmd       *exec.Cmd
}

// startS3 runs a store with an empty archive until the test ends.
func startS3(t *testing.T) *s3 {
	t.Helper()
	store := newS3(t)
	if err := os.Mkdir(filepath.Join(store.dir, "backups"), 0o755); err != nil {
		t.Fatal(err)
	}
	store.start()
	t.Cleanup(store.kill)
	return store
}

// newS3 prepares a store without a bucket, and the files with its keys.
func newS3(t *testing.T) *s3 {
	t.Helper()
	if _, err := exec.LookPath("versitygw"); err != nil {
		lacks(t, "versitygw in the PATH; `make s3` builds it")
	}
	dir := t.TempDir()
	store := &s3{t: t, addr: fmt.Sprintf("127.0.0.1:%d", freePort(t)), dir: t.TempDir(), key: filepath.Join(dir, "key")}
	secrets := filepath.Join(dir, "credentials")
	store.url = fmt.Sprintf("s3://backups/lab?endpoint=http://%s&credentials=%s", store.addr, secrets)
	for path, text := range map[string]string{secrets: "aws_access_key_id = id\naws_secret_access_key = secret\n", store.key: fmt.Sprintf("%064x\n", 7)} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return store
}

// table returns the configuration of the archive.
func (s *s3) table() string { return fmt.Sprintf("\n[archive]\nurl = %q\nkey = %q\n", s.url, s.key) }

func (s *s3) start() {
	s.t.Helper()
	s.cmd = exec.Command("versitygw", "--access", "id", "--secret", "secret", "--port", s.addr, "--quiet", "posix", "--versioning-dir", s.versions, s.dir)
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := s.cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
}

func (s *s3) kill() {
	_ = s.cmd.Process.Kill()
	_ = s.cmd.Wait()
}

// TestVolumeComesBackFromS3: the store is killed while clients write, and starts again; then the volume is restored
// under another name, as it was, by a server that another one passes the command on to.
func TestVolumeComesBackFromS3(t *testing.T) {
	t.Parallel()
	need(t, "nbdcopy", "qemu-io", "cmp", "dd")
	store, dir := startS3(t), t.TempDir()
	c := startCluster(t, setup{tables: func(*server) string { return store.table() + "every = \"1s\"\n" }})
	m := c.master()
	archived := func(what string, ok func(*client.ArchiveStatus) bool) {
		t.Helper()
		for _, s := range c.servers {
			c.awaitVolume(s, time.Minute, what, func(v *client.VolumeStatus) bool { return v.Archive != nil && ok(v.Archive) })
		}
	}
	whole := func(a *client.ArchiveStatus) bool { return a.Number > 0 && a.LagRecords == 0 && a.Failure == "" }
	tool(t, "nbdcopy", randomFile(t, dir, "in", 24), m.uri("client=tools"))
	store.kill()
	tool(t, "qemu-io", "-f", "raw", "-c", "write -P 7 1M 64k", "-c", "discard 19M 4M", m.uri("client=tools"))
	archived("the archive is away", func(a *client.ArchiveStatus) bool { return a.Failure != "" })
	if out := m.command("backup", "wait", volumeName, "--timeout", "2s"); out.code != 4 {
		t.Errorf("wait for an archive that is away: %v", out)
	}
	store.start()
	if out := c.others(m)[0].command("backup", "wait", volumeName, "--timeout", "2m"); out.code != 0 {
		t.Errorf("wait for the archive: %v", out)
	}
	archived("the archive has everything", whole)
	c.await(time.Minute, "the archive has a base", func() (bool, string) {
		out := m.command("backup", "verify", volumeName, "--read-data", "--json")
		var r client.ArchiveCheck
		return out.code == 0 && json.Unmarshal([]byte(out.stdout), &r) == nil && r.Bases > 0 && len(r.Damage) == 0, out.String()
	})
	var r client.FromArchiveReport
	out := m.command("backup", "restore", "again", "--source", volumeName, "--server", c.others(m)[0].id, "--json")
	if err := json.Unmarshal([]byte(out.stdout), &r); out.code != 0 || err != nil || !r.Done || r.State != client.StateHealthy || len(r.Servers) != 3 {
		t.Fatalf("restore: %v %+v: %v", err, r, out)
	}
	for volume, file := range map[string]string{volumeName: "now", "again": "again"} {
		tool(t, "nbdcopy", "nbd://"+m.nbd+"/"+volume+"%3Freadonly", filepath.Join(dir, file))
	}
	tool(t, "cmp", filepath.Join(dir, "now"), filepath.Join(dir, "again"))
	c.finish()
}
