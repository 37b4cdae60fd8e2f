package setup

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

const bare = "cluster = \"lab\"\nid = \"a\"\n"

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// mountDisk mounts an empty file system at a new directory with that name.
func mountDisk(t *testing.T, name string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), name)
	must(t, os.Mkdir(dir, 0o755))
	if err := syscall.Mount("disk", dir, "tmpfs", 0, "size=1m,mode=755"); err != nil {
		t.Skip("needs root, to mount a disk:", err)
	}
	t.Cleanup(func() { must(t, syscall.Unmount(dir, 0)) })
	must(t, os.Mkdir(filepath.Join(dir, "lost+found"), 0o700))
	return dir
}

func ownerOf(t *testing.T, path string) uint32 {
	t.Helper()
	var st syscall.Stat_t
	must(t, syscall.Stat(path, &st))
	return st.Uid
}

func TestOnlyEmptyDisksAreTakenUnasked(t *testing.T) {
	dir := mountDisk(t, "n1")
	root := filepath.Dir(dir)
	must(t, os.Mkdir(filepath.Join(root, "unmounted"), 0o755))
	if found, err := emptyDisksAt(root); err != nil || len(found) != 1 || found[0].Path != dir {
		t.Errorf("got %+v (%v), want only %s", found, err, dir)
	}
	must(t, os.WriteFile(filepath.Join(dir, "photos"), nil, 0o600))
	if _, err := emptyDisksAt(root); err == nil || !strings.Contains(term.AsFailure(err).Next, "--disk "+dir+", or") {
		t.Errorf("got %v, want a refusal that names the disk", err)
	}
}

func TestDisksGetNamesThatTheConfigurationAccepts(t *testing.T) {
	text, err := withDisks(bare, []disks.Candidate{{Path: "/srv/data"}, {Path: "/srv/n1", Name: "nvme1"}, {Path: "/srv/nvme1"}, {Path: "/srv/a b"}, {Path: "/srv/hdd"}})
	must(t, err)
	cfg, err := ParseConfig(text)
	must(t, err)
	var names []string
	for _, d := range cfg.Disks {
		names = append(names, d.Name)
	}
	if got, want := strings.Join(names, " "), "disk1 nvme1 disk2 disk3 hdd"; got != want {
		t.Errorf("got the names %q, want %q", got, want)
	}
}

func TestEveryHostOfASetupTakesItsOwnDisks(t *testing.T) {
	first, second := mountDisk(t, "first"), mountDisk(t, "second")
	p := &Plan{Cluster: "lab", Dir: t.TempDir(), Hosts: []Host{{ID: "a", Host: "192.0.2.1"}, {ID: "b", Host: "192.0.2.2"}}}
	var err error
	p.Disks, err = DiskChoice{Paths: []string{first}}.Choose(false)
	must(t, err)
	text, err := p.Write(false)
	if must(t, err); !strings.Contains(text, first) {
		t.Errorf("the first host lacks its disk:\n%s", text)
	}
	if _, _, err := InstallBundle(p.Bundle(p.Hosts[1]), t.TempDir(), DiskChoice{Paths: []string{t.TempDir()}}, false); err == nil {
		t.Error("a directory of the system disk passes for a disk")
	}
	cfg, _, err := InstallBundle(p.Bundle(p.Hosts[1]), t.TempDir(), DiskChoice{Paths: []string{second}}, false)
	if must(t, err); len(cfg.Disks) != 1 || cfg.Disks[0].Path != second {
		t.Errorf("the second host has the disks %+v", cfg.Disks)
	}
}

func TestDiskIsAddedAndReplaced(t *testing.T) {
	const server = 3_999_003
	dir, data := mountDisk(t, "nvme1"), t.TempDir()
	file := filepath.Join(t.TempDir(), "blockrepl.toml")
	must(t, os.Chown(data, server, server), os.WriteFile(file, []byte(bare+"data = \""+data+"\" # kept"), 0o640), os.Chown(file, server, -1))
	read := func() *config.Config {
		cfg := config.Default()
		must(t, cfg.ReadFile(file))
		return cfg
	}
	if _, err := ReplaceDisk(read(), dir, false); err == nil {
		t.Error("a disk without a table is replaced")
	}
	for _, dryRun := range []bool{true, false, false} {
		name, err := AddDisk(read(), dir, false, dryRun)
		if must(t, err); name != "nvme1" || (len(read().Disks) == 1) == dryRun || (ownerOf(t, dir) == server) == dryRun {
			t.Fatalf("dry run %v: got the name %q, the tables %+v and the owner %d", dryRun, name, read().Disks, ownerOf(t, dir))
		}
	}
	if ownerOf(t, file) != server || ownerOf(t, filepath.Join(dir, "lost+found")) != 0 {
		t.Error("a file that is not the disk's has changed its owner")
	}

	stray := filepath.Join(dir, "photos")
	must(t, os.WriteFile(stray, nil, 0o600))
	if _, err := ReplaceDisk(read(), dir, false); err == nil {
		t.Error("a disk with files passes for a new one")
	}
	must(t, os.Remove(stray))
	_, err := ReplaceDisk(read(), dir, false)
	_, marked := os.Stat((&disks.Candidate{Path: dir}).ReplaceFile())
	must(t, err, marked)
}
