package commands

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A device that is not there was taken for a file that can be made.
func TestCheckRefusesAMissingDevice(t *testing.T) {
	code, out, errs := runHere(t, "check", "--cluster", "lab", "--id", "a", "--data", t.TempDir(),
		"--volume", "vol0 size=64MiB servers=a image=/dev/blockrepl-no-such-device")
	if code != term.ExitUsage || !strings.Contains(errs, "attach or activate the device") {
		t.Errorf("exit %d, want %d: %s%s", code, term.ExitUsage, out, errs)
	}
}

// The directory of an image was taken for one that serve makes, which it does not: its disk
// may not be mounted.
func TestCheckRefusesAnImageWhoseDirectoryIsMissing(t *testing.T) {
	dir := t.TempDir()
	code, out, errs := runHere(t, "check", "--cluster", "lab", "--id", "a", "--data", dir+"/data",
		"--volume", "vol0 size=64MiB image="+dir+"/mnt/vol0", "--volume", "vol1 size=64MiB image="+dir+"/data/images/other")
	if code != term.ExitUsage || strings.Count(errs, "\n") != 1 || !strings.Contains(errs, "directory "+dir+"/mnt: mount its disk, or make it") {
		t.Errorf("exit %d, want %d: %s%s", code, term.ExitUsage, out, errs)
	}
}

// A volume went out of service at the next start where the servers in the file lacked the
// host's own id, since `member add` had changed them, and check called the file good.
func TestOutdatedServerListDisablesNoCopy(t *testing.T) {
	data, _ := cmdtest.TwoVolumes(t)
	dir := t.TempDir()
	b, err := net.Listen("tcp", "127.0.0.1:0") // never responds
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	args := []string{"--cluster", "lab", "--id", "a", "--data", data, "--server", "a=127.0.0.1:10810", "--server", "b=" + b.Addr().String(),
		"--volume", "vol0 size=1MiB servers=b", "--volume", "vol1 size=1MiB servers=a"}
	const correct = `volume "vol0" has other servers than this file names, and keeps them until ` + "`blockrepl volume member` changes them; correct the file: servers = ['a']"
	code, out, errs := runHere(t, append([]string{"check"}, args...)...)
	if code != 0 || strings.Count(out, "note: ") != 1 || !strings.Contains(out, "note: "+correct) || !strings.Contains(out, "2 volumes\n") {
		t.Errorf("check: exit %d: %s%s", code, out, errs)
	}
	notify, next := cmdtest.NotifySocket(t)
	admin, door := "unix:"+filepath.Join(dir, "admin"), filepath.Join(dir, "nbd")
	s := cmdtest.Start(t, []string{"NOTIFY_SOCKET=" + notify}, append([]string{"blockrepl", "serve", "--peers", "127.0.0.1:0", "--admin", admin, "--nbd", "unix:" + door}, args...)...)
	if got := next(); got != "READY=1" {
		t.Fatalf("first message %q; log: %s", got, s.Log.String())
	}
	writeBlockOf(t, door, "vol0", 7)
	if code, out, errs := runHere(t, "status", "vol0", "--admin", admin); code != 0 {
		t.Errorf("status: exit %d: %s%s", code, out, errs)
	}
	code, out, errs = runHere(t, append([]string{"check", "--reload", "--admin", admin}, args...)...)
	if code != 0 || strings.Contains(out, "vol0:") || !strings.Contains(out, "note: "+correct) {
		t.Errorf("check --reload: exit %d: %s%s", code, out, errs)
	}
	if code := s.Stop(t, syscall.SIGTERM); code != 0 {
		t.Errorf("exit %d", code)
	}
	if log := s.Log.String(); strings.Count(log, "correct the file: servers = ['a']") != 1 {
		t.Errorf("want one warning on the servers: %s", log)
	}
}

// checkOf runs check on a directory from cmdtest.TwoVolumes, with the given settings for vol1.
func checkOf(t *testing.T, data, vol1 string, want ...string) {
	t.Helper()
	code, out, errs := runHere(t, "check", "--cluster", "lab", "--id", "a", "--data", data,
		"--volume", "vol0 size=1MiB servers=a", "--volume", "vol1 servers=a "+vol1)
	wantCode := term.ExitOK
	if len(want) > 0 {
		wantCode = term.ExitUsage
	}
	if code != wantCode {
		t.Errorf("exit %d, want %d: %s%s", code, wantCode, out, errs)
	}
	for _, w := range want {
		if !strings.Contains(errs, w) {
			t.Errorf("lacks %q: %s", w, errs)
		}
	}
	if got := strings.Count(strings.TrimSpace(errs), "\n") + 1; len(want) > 0 && got != 1 {
		t.Errorf("%d lines, want one: %s", got, errs)
	}
}

// check used to accept an image smaller than its volume, which then failed.
func TestCheckDetectsAnUndersizedImage(t *testing.T) {
	data, _ := cmdtest.TwoVolumes(t)
	image := filepath.Join(data, "images", "vol1.img")
	checkOf(t, data, "size=2MiB") // it counts at the creation only
	resized := filepath.Join(t.TempDir(), "vol1")
	for _, path := range []string{image, resized} {
		if err := os.WriteFile(path, make([]byte, 4096), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	checkOf(t, data, "size=2MiB", `volume "vol1": image `+image, "the file has 4096 bytes, the volume 1048576")
	checkOf(t, data, "size=2MiB image="+resized, `volume "vol1": image `+resized, "the file has 4096 bytes, the volume 1048576")
	// A new volume has the size of the configuration.
	checkOf(t, filepath.Join(t.TempDir(), "new"), "size=2MiB image="+resized, "the file has 4096 bytes, the volume 2097152")
	if err := os.Truncate(image, 0); err != nil {
		t.Fatal(err)
	}
	checkOf(t, data, "size=1MiB") // an empty image is recreated and resynced
}

// The server does not recreate a missing image that had content, and check did not report it.
func TestCheckDetectsAMissingImage(t *testing.T) {
	checkpointed := func(s *server.Server) error { return s.Stop(t.Context(), false) }
	data, _ := cmdtest.TwoVolumesWith(t, checkpointed)
	image := filepath.Join(data, "images", "vol1.img")
	checkOf(t, data, "size=1MiB")
	if err := os.Remove(image); err != nil {
		t.Fatal(err)
	}
	checkOf(t, data, "size=1MiB", `volume "vol1": image `+image, "mount its disk", "touch "+image)
	checkOf(t, data, "size=1MiB image=/dev/blockrepl/lost", "no device /dev/blockrepl/lost") // of which no file is to be made
	if err := os.WriteFile(image, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	checkOf(t, data, "size=1MiB") // an empty image is recreated and resynced
}

// check used to miss damage that keeps a volume offline.
func TestCheckFindsDamageInKeptRecords(t *testing.T) {
	data, uuid := cmdtest.TwoVolumes(t)
	cmdtest.CorruptKey(t, data, uuid, 'l', "")
	checkOf(t, data, "size=1MiB", `volume "vol0": `, "state is corrupt", "sets aside what is damaged")
	data, uuid = cmdtest.TwoVolumes(t)
	cmdtest.TruncateTable(t, data, uuid)
	checkOf(t, data, "size=1MiB", `volume "vol0": `, `"table" has 1 bytes`, "starts without this volume")
	cmdtest.CorruptKey(t, data, uuid, 'm', "hard")
	checkOf(t, data, "size=1MiB", "a volume whose name is damaged, "+uuid, "the checksum of \"hard\" does not match", "starts without this volume")
}

// check used to accept another server's data directory, which serve rejects.
func TestCheckDetectsAnotherServersDataDirectory(t *testing.T) {
	data, _ := cmdtest.TwoVolumes(t)
	checkOf(t, data, "size=1MiB")
	code, _, errs := runHere(t, "check", "--cluster", "lab", "--id", "b", "--data", data, "--volume", "vol0 size=1MiB servers=b")
	if code != term.ExitUsage || !strings.Contains(errs, "is of server a, the configuration says b") {
		t.Errorf("exit %d: %s", code, errs)
	}
}

// A server that had started once under a misspelt name was refused under the right one, without a word of what
// to do.
func TestMisnamedDataDirectoryGivesAdvice(t *testing.T) {
	a, b := record.MustServerID("a"), record.MustServerID("b")
	o := server.Options{Cluster: "typo", ID: a, DataDir: filepath.Join(t.TempDir(), "data"), Peers: "127.0.0.1:0",
		Servers: []server.ServerAddr{{ID: a, Addr: "127.0.0.1:0"}, {ID: b, Addr: "127.0.0.1:1"}},
		Volumes: []volume.Options{{Name: "vol0", Size: 1 << 20, Servers: []record.ServerID{a, b}}}}
	s, err := server.NewServer(o)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(s.Start(t.Context()), s.Close()); err != nil {
		t.Fatal(err)
	}
	used, _ := cmdtest.TwoVolumes(t)
	for data, holds := range map[string]bool{o.DataDir: false, used: true} {
		_, _, errs := runHere(t, "check", "--cluster", "other", "--id", "a", "--data", data, "--volume", "vol0 size=1MiB")
		if !strings.Contains(errs, "if `blockrepl journal list "+data+"` names no volume, move the directory away") {
			t.Errorf("check says %s", errs)
		}
		if code, out, errs := runHere(t, "journal", "list", data); code != 0 || strings.Contains(out, "vol0") != holds {
			t.Errorf("exit %d: the directory holds a volume: %v, and the list is %s%s", code, holds, out, errs)
		}
	}
}
