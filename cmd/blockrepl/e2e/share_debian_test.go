package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
)

// TestShareTakeoverOnDebian has each of Debian's two kernels take over a share of each kind, because User-mode Linux has
// hidden faults that these kernels show. Emulated machines are slow, so no machine boots twice. The client runs no steady
// load, because that could starve an emulated gateway until it loses its shares.
func TestShareTakeoverOnDebian(t *testing.T) {
	inShareRig(t, guesttest.QEMU, setup{}, func(rig *shareRig) {
		newer := rig.bootHost()
		newer.run("modprobe nfsv4") // as the rival, it must not unpack modules while it serves
		rig.m = rig.bootClient(1)
		rig.kernel = guesttest.QEMUOld
		older := rig.bootHost()
		newer.startGateway()
		r := &takeoverTrial{shareRig: rig, rival: newer.machine, shares: []string{"files", "vm1", "db"}}
		r.dir = r.useNFS("64MiB")
		r.disk = r.useISCSI("64MiB")
		r.namespace = r.useNVMeWith("64MiB", "") // the older kernel knows no keys
		older.startGateway()
		for _, share := range r.shares {
			r.awaitAble(share)
			if v, err := r.admin.volumeNamed(share); err != nil || v.Master != older.name {
				r.c.promoteVolume(older.server, share)
			}
		}
		r.moveTo(newer)
		r.lockAndReserve()
		r.holdUnlinkedFile()
		r.writeAndCompare()

		r.takeOver(older, func() { r.moveTo(older) })
		r.awaitHealthy()
		r.moveTo(older)
		r.takeOver(newer, func() { // the gateway dies together with the volumes' master
			older.powerOff()
			r.n.unplug(older.name) // so that the kernel resets no connection
			older.server.kill()
		})
		r.useAndCloseUnlinkedFile()
	})
}

// takeoverTrial is a shareRig whose client uses one share of each kind.
type takeoverTrial struct {
	*shareRig
	shares               []string
	dir, disk, namespace string   // of NFS, iSCSI and NVMe, on the client
	rival                *machine // tries to get the client's lock
	pieces               int      // that the client has written to each share
}

// moveTo returns once h serves all shares, and the other gateway could take them.
func (r *takeoverTrial) moveTo(h *gatewayHost) {
	r.t.Helper()
	for _, share := range r.shares {
		r.awaitAble(share)
		r.must("blockrepl share move %s %s", share, h.name)
	}
}

func (r *takeoverTrial) lockAndReserve() {
	r.t.Helper()
	r.m.run(`set -e; touch %[1]s/lock; flock %[1]s/lock sh -c ': >/run/locked; exec sleep infinity' >/dev/null 2>&1 &
		sg_persist --out --register --param-sark=abc1 %[2]s; sg_persist --out --reserve --param-rk=abc1 --prout-type=1 %[2]s
		until [ -e /run/locked ]; do sleep 0.2; done; dmesg --clear`, r.dir, r.disk)
}

// holdUnlinkedFile leaves a process on the client that has written one page to a file, and keeps the unlinked file open. The
// process waits until the pipe /run/verdict has a reader. It then adds a page, and reads both past the client's cache.
func (r *takeoverTrial) holdUnlinkedFile() {
	r.t.Helper()
	r.m.run(`set -e; mkfifo /run/verdict; head -c 8K /dev/urandom >/run/pages; exec 3>%[1]s/unlinked 4<%[1]s/unlinked
		dd if=/run/pages bs=4K count=1 conv=fsync >&3; rm %[1]s/unlinked; ls %[1]s/.nfs*
		(exec >/run/verdict 2>&1
			dd if=/run/pages bs=4K skip=1 oflag=direct conv=fsync status=none >&3
			dd bs=8K count=1 iflag=direct status=none <&4 | cmp - /run/pages
			echo intact) >/dev/null 2>&1 &`, r.dir)
}

func (r *takeoverTrial) useAndCloseUnlinkedFile() {
	r.t.Helper()
	if got := r.m.run("cat /run/verdict"); got != "intact\n" {
		r.t.Errorf("the client writes and reads its unlinked file, and gets %q", got)
	}
	r.c.await(soon, "the .nfs file is gone after the close", func() (bool, string) {
		names := r.m.run("ls -A %s", r.dir)
		return !strings.Contains(names, ".nfs"), names
	})
}

// writeAndCompare writes a new random piece to all shares at once, and reads all pieces back, past the client's cache.
func (r *takeoverTrial) writeAndCompare() {
	r.t.Helper()
	r.m.run(`set -e; head -c 256K /dev/urandom >>/run/pieces
		for target in %[1]s/data %[2]s %[3]s; do
			(dd if=/run/pieces of=$target bs=256K skip=%[4]d seek=%[4]d oflag=direct conv=notrunc,fsync status=none &&
				dd if=$target bs=256K count=$((%[4]d + 1)) iflag=direct status=none | cmp - /run/pieces || ! echo "$target has failed") &
			writers="$writers $!"
		done
		for pid in $writers; do wait $pid; done`, r.dir, r.disk, r.namespace, r.pieces)
	r.pieces++
}

// takeOver checks that the data, the lock and the reservation outlive a fault, after which next must serve the shares.
func (r *takeoverTrial) takeOver(next *gatewayHost, fault func()) {
	r.t.Helper()
	fault()
	began := time.Now()
	r.writeAndCompare()
	took := time.Since(began).Round(100 * time.Millisecond)
	r.t.Logf("through gateway %s, the client has written and read after %v", next.name, took)
	if took > sharePauseMax {
		r.t.Errorf("that is longer than %v", sharePauseMax)
	}
	for _, share := range r.shares {
		r.awaitShare(share, next.name+" serves its client", func(s *client.ShareStatus) bool { return s.Gateway == next.name && len(s.Clients) > 0 })
	}
	r.connect(r.rival, "files")
	if got := r.rival.run("flock --nonblock --conflict-exit-code 7 %[1]s/lock true; echo $?; umount %[1]s", r.dir); got != "7\n" {
		r.t.Errorf("another client tries the lock, and gets %q", got)
	}
	if got := r.m.run("sg_persist --read-reservation %s", r.disk); !strings.Contains(got, "Key=0xabc1") {
		r.t.Errorf("the reservation is lost:\n%s", got)
	}
	if lines := clientComplaint.FindAllString(r.m.run("dmesg"), 10); len(lines) > 0 {
		r.t.Errorf("the client's kernel complains:\n%s", strings.Join(lines, "\n"))
	}
}
