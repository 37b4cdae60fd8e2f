package e2e

import (
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// TestKernelClient has ext4 and xfs on the kernel's own NBD driver and `blockrepl attach`, with a verifying load on
// each. Whatever happens to the servers, the file systems stay mounted and writable, the kernel logs no I/O error,
// and no byte is wrong.
func TestKernelClient(t *testing.T) {
	r := startRig(t, "new", setup{size: "128MiB", onDegraded: "majority"})
	r.create("vol1", "320MiB") // mkfs.xfs makes none below 300
	r.m.mount(volumeName, "ext4")
	r.m.mount("vol1", "xfs", "--connections", "4")

	r.scenario("DevicesAreTuned", r.checkQueues)

	var full string
	for _, u := range []upset{
		killing("MasterIsKilled"),
		freezing("MasterHangs"),
		{"MasterStops", func(s *server) { s.stop(syscall.SIGTERM) }, (*server).start},
		r.n.unplugging("MasterIsCutOff"),
		r.c.deposing("AnotherIsPromoted"),
		{"MastersDiskIsFull", func(s *server) { full = ballast(r.t, r.disks[s.id], 0) }, func(*server) { empty(r.t, full) }},
	} {
		r.scenario(u.what, func() { r.upset(u) })
	}
	r.scenario("SnapshotsAreMounted", r.mountSnapshots)
	r.scenario("VolumesGrow", r.grow)
	r.scenario("AttachStartsAgain", r.attachAgain)
	for _, v := range r.m.mounts {
		r.m.unmount(v)
	}
	r.scenario("DockerVolumesAreMounted", r.mountDockerVolumes)
	r.scenario("PlainClientMovesToAnotherServer", r.movePlainClient)
	r.c.finish()
}

// checkQueues checks that the kernel sends the devices large requests whole, and no flushes.
func (r *rig) checkQueues() {
	for _, v := range r.m.mounts {
		r.m.run(`cd /sys/block/%s/queue && grep -x 'write through' write_cache && [ "$(cat max_sectors_kb)" -ge 1024 ]`, v.device)
	}
}

// grow enlarges each volume and the file system on it.
func (r *rig) grow() {
	sizes := func() (mib []int) {
		for _, v := range r.m.mounts {
			n, err := strconv.Atoi(strings.TrimSpace(r.m.run("df -m --output=size %s | tail -n 1", v.dir)))
			if err != nil {
				r.t.Fatal(err)
			}
			mib = append(mib, n)
		}
		return mib
	}
	before := sizes()
	wantExit(r.t, r.c.servers[0].command("volume", "resize", volumeName, "192MiB"), 0)
	wantExit(r.t, r.c.servers[0].command("volume", "resize", "vol1", "400MiB"), 0)
	r.m.run(`until [ "$(cat /sys/block/nbd0/size /sys/block/nbd1/size | xargs)" = "393216 819200" ]; do sleep 0.1; done
		resize2fs /dev/nbd0 && xfs_growfs /fs/vol1`)
	if after := sizes(); after[0] < before[0]+50 || after[1] < before[1]+50 {
		r.t.Errorf("the file systems had %d MiB and have %d", before, after)
	}
	r.m.awaitSteps()
}

// attachAgain stops each `blockrepl attach`, below its mounted file system, and starts
// it again; then it takes care of the device as before.
func (r *rig) attachAgain() {
	for _, v := range r.m.mounts {
		r.m.endAttach(v.device)
	}
	r.m.awaitSteps()
	for _, v := range r.m.mounts {
		r.m.attach(v.device, v.volume)
	}
	r.upset(killing("is killed"))
}

// movePlainClient attaches with nbd-client, which stays with its server: when that dies the
// device is given up, and the volume attached and mounted at another one.
func (r *rig) movePlainClient() {
	attach := func(s *server, device string, token int) {
		r.t.Helper()
		host, port, _ := strings.Cut(s.nbd, ":")
		r.m.run("nbd-client %s %s /dev/%s -N '%s?client=plain&token=%d' -b 512 -timeout 30", host, port, device, volumeName, token)
	}
	m := r.c.master()
	attach(m, "nbd2", 1)
	r.m.run(`mkdir -p /fs/plain && mount -t ext4 /dev/nbd2 /fs/plain && cd /fs/plain
		for i in $(seq 40); do dd if=/dev/urandom of=f$i bs=4k count=$((i %% 8 + 1)) conv=fsync 2>/dev/null || exit 1; done
		sync -f . && sha256sum f* >/run/sums`)
	m.kill()
	r.m.run("cd / && umount /fs/plain && dmesg -c") // whose errors are no news
	next := r.c.master()
	attach(next, "nbd3", 2)
	r.m.run("mount -t ext4 /dev/nbd3 /fs/plain && cd /fs/plain && sha256sum --quiet -c /run/sums && echo more >more && cd / && umount /fs/plain && e2fsck -fn /dev/nbd3 && blockrepl detach /dev/nbd3")
	m.start()
	r.awaitHealthy()
}
