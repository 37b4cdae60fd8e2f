package e2e

import (
	"strings"
	"testing"
)

// TestKernelMultipathWithoutTokens has ext4 on dm-multipath over two devices of nbd-client, and kills the server of the
// active path under a verifying load. Then nbd-client reattaches to a slave. No connection has a name or a token, so the
// servers must not mistake these writes for delayed ones.
func TestKernelMultipathWithoutTokens(t *testing.T) {
	inCampaign(t)
	need(t, "dmsetup")
	r := startRig(t, "new", setup{size: "128MiB", onDegraded: "majority"})
	r.m.run("modprobe -a dm-multipath dm-round-robin && mkdir /fs/paths")

	t.Log("the active path is opened first")
	master := r.c.master()
	r.attachPlainly("nbd0", master)
	r.attachPlainly("nbd1", r.c.others(master)[0])
	r.failOver(master, "nbd0", "nbd1")

	t.Log("the spare path is opened first")
	master = r.c.master()
	r.attachPlainly("nbd2", r.c.others(master)[0])
	r.attachPlainly("nbd3", master)
	r.failOver(master, "nbd3", "nbd2")

	t.Log("nbd-client reattaches to a slave")
	r.attachPlainly("nbd4", r.c.others(r.c.master())[0])
	r.m.run("mount -t ext4 /dev/nbd4 /fs/paths")
	r.writeSummedFile("reattached")
	r.m.run("umount /fs/paths")
	r.verifyAndDetach("nbd4")
	r.c.finish()
}

// attachPlainly attaches the volume with nbd-client. Without netlink, requests in flight fail as soon as the connection
// ends, so the test needs no timeout that a slow election could exceed.
func (r *rig) attachPlainly(device string, s *server) {
	r.t.Helper()
	host, port, _ := strings.Cut(s.nbd, ":")
	r.m.run(`nbd-client %[1]s %[2]s /dev/%[3]s -N %[4]s -nonetlink >/run/%[3]s.log 2>&1 || { cat /run/%[3]s.log; exit 1; }
		until [ -e /sys/block/%[3]s/pid ] && [ "$(cat /sys/block/%[3]s/size)" != 0 ]; do sleep 0.1; done`, host, port, device, volumeName)
}

// failOver makes a file system on two paths, and writes to it before and after it kills the active path's server.
func (r *rig) failOver(activeServer *server, active, spare string) {
	r.t.Helper()
	// Each path is a priority group of its own, so the spare path is idle until the active path fails.
	r.m.run(`dmsetup create paths --noudevsync --table \
			"0 $(cat /sys/block/%[1]s/size) multipath 0 0 2 1 round-robin 0 1 1 /dev/%[1]s 1 round-robin 0 1 1 /dev/%[2]s 1" &&
		dmsetup mknodes && mkfs.ext4 -qF /dev/mapper/paths && mount -t ext4 /dev/mapper/paths /fs/paths &&
		mkdir /fs/paths/load && rm -f /run/sums`, active, spare)
	r.writeSummedFile("before")
	r.m.startLoad("/fs/paths/load", "")
	r.m.awaitSteps()
	r.wantPathState(active, "A")

	activeServer.kill()
	r.writeSummedFile("after")
	r.m.awaitSteps()
	r.m.endLoad("/fs/paths/load")
	r.wantPathState(active, "F")
	r.wantPathState(spare, "A")

	r.m.run("umount /fs/paths && dmsetup remove --noudevsync --retry paths")
	r.verifyAndDetach(spare)
	activeServer.start()
	r.awaitHealthy()
}

// wantPathState checks that dm-multipath calls a path active ("A") or failed ("F").
func (r *rig) wantPathState(device, state string) {
	r.t.Helper()
	r.m.run(`dmsetup status paths | tee /run/paths; grep -q " $(cat /sys/block/%s/dev) %s " /run/paths`, device, state)
}

// writeSummedFile writes a random file, and notes its checksum for verifyAndDetach.
func (r *rig) writeSummedFile(name string) {
	r.t.Helper()
	r.m.run("dd if=/dev/urandom of=/fs/paths/%[1]s bs=64k count=16 conv=fsync && sha256sum /fs/paths/%[1]s >>/run/sums", name)
}

// verifyAndDetach checks an unmounted file system and its summed files, as the servers have them.
func (r *rig) verifyAndDetach(device string) {
	r.t.Helper()
	r.m.run(`blockdev --flushbufs /dev/%[1]s && e2fsck -fn /dev/%[1]s && mount -t ext4 -o ro /dev/%[1]s /fs/paths &&
		sha256sum -c /run/sums && umount /fs/paths && nbd-client -nonetlink -d /dev/%[1]s`, device)
}
