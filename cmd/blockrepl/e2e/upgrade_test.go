package e2e

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// Data directories of released versions, made by TestKeepDataDirectories with the program of
// that version: of three servers that were killed together, c a while before the others. Beside
// them lies what clients must read. They are never made again.
//
//	BLOCKREPL_PROGRAM=old/blockrepl BLOCKREPL_KEEP=$PWD/released.tar.xz go test ./cmd/blockrepl/e2e -run TestKeepDataDirectories
const releasedData = "testdata/data-*.tar.?z"

const releasedSize = 4 << 20

func releasedSetup(dir string) setup {
	return setup{size: "4MiB", onDegraded: "majority", data: func(id string) string { return filepath.Join(dir, id) }}
}

func TestKeepDataDirectories(t *testing.T) {
	out := os.Getenv("BLOCKREPL_KEEP")
	if out == "" {
		t.Skip("makes the data directories of a release; BLOCKREPL_KEEP=FILE runs it")
	}
	dir := t.TempDir()
	c := startCluster(t, releasedSetup(dir))
	want := make([]byte, releasedSize)
	write := func(first, n int) {
		t.Helper()
		conn, err := dial(c.server("a"), "client=db1")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.close()
		for i := first; i < first+n; i++ {
			at := i * 37 % (releasedSize / 4096) * 4096
			block := bytes.Repeat([]byte{byte(i), byte(i >> 8), 'x', '\n'}, 1024)
			if err := conn.write(int64(at), block); err != nil {
				t.Fatal(err)
			}
			copy(want[at:], block)
		}
	}
	write(0, 300)
	large := bytes.Repeat([]byte("large record, beside pebble\n"), 1<<13)[:132<<10] // in a payload file
	conn, err := dial(c.server("a"), "client=db1")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.close()
	for i := range large { // compresses little
		large[i] ^= byte(i * i >> 7)
	}
	if err := conn.write(1<<20, large); err != nil {
		t.Fatal(err)
	}
	copy(want[1<<20:], large)
	c.server("c").kill()
	write(300, 200)
	c.server("a").kill()
	c.server("b").kill()
	if err := os.WriteFile(filepath.Join(dir, "want"), want, 0o644); err != nil {
		t.Fatal(err)
	}
	tool(t, "tar", "-C", dir, "--sparse", "--exclude=BALLAST", "-caf", out, "a", "b", "c", "want") // without it a start makes another one
}

func TestDataOfReleasedVersionsOpensIntact(t *testing.T) {
	need(t, "tar", "xz")
	files, err := filepath.Glob(releasedData)
	if err != nil || len(files) == 0 {
		t.Fatalf("%s: %d files, %v", releasedData, len(files), err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			dir := t.TempDir()
			tool(t, "tar", "-C", dir, "-xf", file)
			want, err := os.ReadFile(filepath.Join(dir, "want"))
			if err != nil {
				t.Fatal(err)
			}
			c := startCluster(t, releasedSetup(dir))
			c.awaitWhole(c.master())
			for _, s := range c.servers {
				readsAs(t, s, want)
			}
			conn, err := dial(c.slave(), "client=db1")
			if err != nil {
				t.Fatal(err)
			}
			defer conn.close()
			if err := conn.write(4096, want[:4096]); err != nil {
				t.Fatalf("write to a volume of an older version: %v", err)
			}
			copy(want[4096:8192], want[:4096])
			for _, s := range c.servers {
				readsAs(t, s, want)
			}
			c.awaitExit(c.master(), "verify "+volumeName, 0)
			for _, s := range c.servers { // each has sums now, so a read notices rot
				f, err := os.OpenFile(s.image(), os.O_WRONLY, 0)
				if err != nil {
					t.Fatal(err)
				}
				if _, err := f.WriteAt([]byte("rotten"), 1<<20+5000); errors.Join(err, f.Close()) != nil {
					t.Fatal(err)
				}
				readsAs(t, s, want)
			}
			c.finish()
		})
	}
}

// readsAs reads the whole volume from a server and compares it with want.
func readsAs(t *testing.T, s *server, want []byte) {
	t.Helper()
	conn, err := dial(s, "readonly")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.close()
	got, err := conn.read(0, len(want))
	if err != nil {
		t.Fatal(err)
	}
	for at := 0; at < len(want); at += 512 {
		if !bytes.Equal(got[at:at+512], want[at:at+512]) {
			t.Fatalf("server %s: the sector at %d differs: %.16q, want %.16q", s.id, at, got[at:], want[at:])
		}
	}
}

// TestServersAreUpgradedTogether upgrades all servers under load, as docs/servers/upgrade.md describes for
// incompatible protocol versions.
func TestServersAreUpgradedTogether(t *testing.T) {
	old := releasedProgram(t, releasedCommit)
	c := newCluster(t, setup{onDegraded: "majority"})
	for _, s := range c.servers {
		s.program = old
		s.start()
	}
	c.awaitHealthy()
	rng := newRand(t)
	l := startLoad(t, newHistory(rng, killBlocks), rng, loadSetup{clients: 1, depth: 8, reads: 2, only: "db", wait: 10 * time.Second}, c.servers...)
	l.awaitWrites(c, 50, soon)

	// A single upgraded server cannot join, and logs the reason.
	first := c.slave()
	first.stop(syscall.SIGTERM)
	first.program = program
	first.start()
	c.await(soon, "the new version names the other one", func() (bool, string) {
		text := first.tail(50)
		return strings.Contains(text, "stop all servers once"), text
	})
	l.awaitWrites(c, 50, soon)

	began := time.Now()
	for _, s := range c.others(first) {
		s.stop(syscall.SIGTERM)
		s.program = program
	}
	for _, s := range c.others(first) {
		s.start()
	}
	l.awaitWrites(c, 50, soon)
	t.Logf("clients continue %v after the first server of the old version was stopped", time.Since(began).Round(time.Millisecond))
	c.awaitHealthy()
	c.awaitWhole(c.master())
	c.ended(l)
}

// releasedCommit is release 0.1.
const releasedCommit = "99cc3ac"

// previousCommit is release 0.5.0, beside which this program runs during an upgrade.
const previousCommit = "a2007947"

func hasCommit(commit string) bool {
	return exec.Command("git", "cat-file", "-e", commit+"^{commit}").Run() == nil
}

// releasedProgram builds a commit from the project's history.
func releasedProgram(t *testing.T, commit string) string {
	t.Helper()
	if p := os.Getenv("BLOCKREPL_RELEASED"); p != "" && commit == releasedCommit {
		return p
	}
	if !hasCommit(commit) {
		lacks(t, "the commit "+commit+" in this copy of the source")
	}
	dir := t.TempDir()
	tool(t, "sh", "-c", "git -C \"$(git rev-parse --show-toplevel)\" archive "+commit+" | tar -x -C "+dir)
	build := exec.Command("go", "build", "-trimpath", "-ldflags=-s -w", "-o", filepath.Join(dir, "released"), "./cmd/blockrepl") // cacheable across directories
	build.Dir, build.Env = dir, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", commit, err, out)
	}
	return filepath.Join(dir, "released")
}
