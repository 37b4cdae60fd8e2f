package main

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"google.golang.org/grpc/codes"
)

func TestOnlyAllocatedPiecesOfALargeVolumeAreRead(t *testing.T) {
	t.Parallel()
	r := startRig(t, "c", time.Minute)
	const size, at = 5 << 30, 4<<30 + 8*mib
	must(r.admin.Create(t.Context(), "vol0", client.CreateRequest{SizeBytes: size, IgnoreSpace: true, NoMajority: true}))(t)
	disk := must(client.Open(t.Context(), "vol0", r.nbd("c")))(t)
	defer disk.Close()
	must(disk.WriteAt(bytes.Repeat([]byte{1}, 2*mib), at))(t)
	var got []span
	must(findAllocated(t.Context(), r.nbd("c"), client.ExportName{Volume: "vol0", ReadOnly: true}, span{mib, size}, func(s span) (bool, error) {
		got = append(got, s)
		return false, nil
	}))(t)
	if want := []span{{at, at + mib}, {at + mib, at + 2*mib}}; !slices.Equal(got, want) {
		t.Errorf("pieces %v, want %v", got, want)
	}
}

// The functions below are parts of TestKindsOfVolumes.

func (m *machine) shell(t *testing.T, format string, args ...any) string {
	t.Helper()
	return must(m.call("Run", "sh", "-ec", fmt.Sprintf(format, args...)))(t)
}

// schedulePod returns a pod with a new volume.
func schedulePod(node *driver, c claim, encrypted bool) *pod {
	if encrypted {
		c.parameters = map[string]string{encryptionKey: luks}
	}
	p := node.schedule(node.create(c), node)
	p.secrets = map[string]string{passphraseKey: "x"}
	return p
}

// Bug: the driver looked at the first 4 KiB, and formatted a file system whose superblock was wiped.
func testDistantData(t *testing.T, node1, _ *driver) {
	node1.machine.shell(t, "modprobe dm-crypt")
	for _, encrypted := range []bool{false, true} {
		p := schedulePod(node1, claim{name: fmt.Sprint("distant-", encrypted), mib: 48, fs: raw}, encrypted)
		const dd = "dd bs=4k seek=5000 count=1 conv=sync,fsync status=none of="
		node1.machine.shell(t, "echo precious | %s%s", dd, p.start().path)
		check(t, p.unpublish())
		check(t, p.unstage())
		p.fs = "ext4"
		wantCode(t, "stage as ext4", p.stage(), codes.FailedPrecondition)

		t.Log("written zeroes are blank")
		p.fs = raw
		if got := node1.machine.shell(t, "dd if=%s bs=4k skip=5000 count=1 status=none", p.start().path); !strings.HasPrefix(got, "precious") {
			t.Fatalf("the volume holds %.20q", got)
		}
		node1.machine.shell(t, "%s%s if=/dev/zero", dd, p.path)
		check(t, p.unpublish())
		check(t, p.unstage())
		p.fs = "ext4"
		check(t, p.start().write("formatted"))
		p.stop()
	}
}

func testInterruptedFormat(t *testing.T, node1, _ *driver) {
	node1.machine.shell(t, "modprobe dm-crypt")
	const noSuperblock = "dd if=/dev/zero of=$device bs=4k count=1 conv=fsync"
	for i, c := range []struct {
		fs        string
		encrypted bool
		program   string
		undo      string // leaves what an interruption would
	}{
		{"ext4", false, "mkfs.ext4", noSuperblock},
		{"ext4", true, "mkfs.ext4", noSuperblock},
		{"xfs", false, "mkfs.xfs", `printf "\001" | dd of=$device bs=1 seek=126 conv=fsync`},
		{"ext4", true, "cryptsetup", "cryptsetup erase --batch-mode $device"},
	} {
		// The wrapper comes first in the driver's PATH, and works once.
		node1.machine.shell(t, `printf '#!/bin/sh\nrm $0; for device; do :; done; %[1]s "$@" && %%s; exit 1\n' '%[2]s' >/usr/local/sbin/%[1]s
			chmod +x /usr/local/sbin/%[1]s`, c.program, c.undo)
		p := schedulePod(node1, claim{name: fmt.Sprint("interrupted-", i), mib: 48, fs: c.fs}, c.encrypted)
		wantCode(t, "stage with a failing "+c.program, p.stage(), codes.Internal)
		check(t, p.start().write("kept"))
		check(t, p.unpublish())
		check(t, p.unstage())
		p.start().wantRead("kept")
		p.stop()
		if c.fs != "xfs" && bytes.Contains(node1.rig.read(p.claim, 48*mib), []byte(flagText)) {
			t.Errorf("%s: the flag is left", c.program)
		}
	}
}
