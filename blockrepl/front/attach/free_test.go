package attach

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
)

// `volume create` named /dev/nbd0, where a volume was mounted.
func TestFreeDeviceSkipsDevicesInUse(t *testing.T) {
	for _, tt := range []struct {
		want  string
		files map[string]string
	}{
		{"/dev/nbd0", nil}, // no module yet
		{"/dev/nbd0", map[string]string{"sys/block/nbd0/dev": "43:0", "sys/block/nbd1/pid": "7"}},
		{"/dev/nbd2", map[string]string{"sys/block/nbd0/pid": "7", "sys/block/nbd1/pid": "7", "sys/block/nbd2/dev": "43:64"}},
		// Detached while in use.
		{"/dev/nbd1", map[string]string{"sys/block/nbd0/dev": "43:0", "proc/7/mountinfo": "36 35 43:0 / /srv rw - ext4 /dev/nbd0 rw\n"}},
		{"/dev/nbd1", map[string]string{"proc/swaps": "Filename Type Size\n/dev/nbd0 partition 8 0 -2\n"}},
		{"/dev/nbd1", map[string]string{"sys/block/nbd0/holders/dm-3": ""}},
		// Reserved by a unit that is waiting or starts at the next boot.
		{"/dev/nbd1", map[string]string{"etc/blockrepl/attach-nbd0": "VOLUME=vol0"}},
		{"/dev/nbd2", map[string]string{"etc/fstab": "# /dev/nbd2 /old\n/dev/nbd0p1 /srv ext4 _netdev 0 0\n", "etc/crypttab": "crypt0 /dev/nbd1 none luks\n"}},
		{"/dev/nbd1", map[string]string{"etc/nbdtab": "nbd0 10.0.0.1 vol0\n"}},
	} {
		root := t.TempDir()
		for name, text := range tt.files {
			path := filepath.Join(root, name)
			if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if got := freeDevice(root); got != tt.want {
			t.Errorf("%q: %s is free, want %s", tt.files, got, tt.want)
		}
	}
}

func TestAttachSuggestsAFreeDeviceInsteadOfABusyOne(t *testing.T) {
	r := startServer(t)
	k := newFakeKernel(t)
	k.put("sys/nbd0/pid", "7")
	k.put("sys/nbd0/backend", "blockrepl:other:db1\n")
	k.others(func() { k.bound, k.backendID = true, "blockrepl:other:db1" })
	code, text := k.attach(false, r.addr).wait()
	if want := "another program has it attached: device or resource busy; name a free device in its place, " + FreeDevice(); code != term.ExitError || !strings.HasSuffix(text, want) {
		t.Errorf("exit %d, %q, want %q", code, text, want)
	}
}

func TestDetachLeavesADeviceInUseAlone(t *testing.T) {
	r := startServer(t)
	k := newFakeKernel(t)
	p := k.attach(false, r.addr)
	p.awaitLine("is vol0")
	detach := func() (int, string) {
		a := &attachment{device: k.device(), Options: Options{Out: &lineWaiter{make(chan string, 8)}}, kernel: k.open(t.Context())}
		if err := a.detachForeign(); err != nil {
			return term.AsFailure(err).Code, err.Error()
		}
		return 0, ""
	}
	k.others(func() { k.openers = 1 })
	for file, want := range map[string]string{
		"":                    "cannot name), and stays attached; end that use first",
		"proc/1/mountinfo":    "is in use (mounted on /srv), and stays attached; end that use first, as by umount",
		"sys/nbd0/holders/md": "is in use (below md), and stays attached",
	} {
		if file != "" {
			k.put(file, "36 35 0:0 / /srv rw - ext4 /dev/x rw\n")
		}
		if code, text := detach(); code != term.ExitError || !strings.Contains(text, want) || !k.device().attached() {
			t.Errorf("%s: exit %d, %q, want %q", file, code, text, want)
		}
		os.Remove(filepath.Join(k.dir, file))
	}
	if err := k.write(0); err != nil {
		t.Errorf("write to a device that stays: %v", err)
	}
	k.others(func() { k.openers = 0 })
	if code, text := detach(); code != 0 || k.device().attached() {
		t.Errorf("unused: exit %d, %q, attached %v", code, text, k.device().attached())
	}
	p.awaitLine("was detached by another program")
	if code, text := p.wait(); code != 0 {
		t.Errorf("the program that had it attached: exit %d, %q", code, text)
	}
}
