package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// TestKernelDeviceAtADoor runs a door in the machine. On its unix socket are nbd-client, which never reconnects,
// and `blockrepl attach`.
func TestKernelDeviceAtADoor(t *testing.T) {
	r := startRig(t, "new", setup{size: "128MiB", onDegraded: "majority", doors: []string{"d"}})
	r.create("vol1", "128MiB")
	r.startDoor()
	r.m.run(`nbd-client -unix /run/nbd.sock /dev/nbd7 -N vol0 -connections 2 &&
		mkfs.ext4 -q /dev/nbd7 && mkdir /fs/plain && mount -t ext4 /dev/nbd7 /fs/plain`)
	r.m.startLoad("/fs/plain", "")
	r.m.servers = []string{"unix:/run/nbd.sock"}
	attached := r.m.mount("vol1", "ext4")
	if v, err := r.c.master().volume(); err != nil || v.Holder != "unix:uid=0@d" {
		t.Errorf("got %+v, %v, want a holder that names its host", v, err)
	}
	for i, u := range doorFaults(2) {
		r.scenario(fmt.Sprint(u.what, i), func() { r.upset(u) })
	}
	r.m.endLoad("/fs/plain")
	r.m.run("umount /fs/plain && e2fsck -fn /dev/nbd7 && nbd-client -d /dev/nbd7")
	r.scenario("AttachFindsTheCopies", func() {
		r.m.run("kill -9 $(cat /run/door.pid)")
		r.m.awaitSteps()
	})
	r.m.unmount(attached)
	r.c.finish()
}

// startDoor runs the cluster's door in the machine, on the socket /run/nbd.sock.
func (r *rig) startDoor() {
	d := r.c.doors[0]
	text, err := os.ReadFile(d.conf)
	if err != nil {
		r.t.Fatal(err)
	}
	r.m.run("cat >/run/door.toml <<'END'\n%sEND", strings.NewReplacer(d.nbd, "unix:/run/nbd.sock", `"`+d.dir+`"`, `"/run/door"`).Replace(string(text)))
	r.m.run(`blockrepl serve --config /run/door.toml >>/run/nbd7.log 2>&1 & echo $! >/run/door.pid
		until grep -q msg=serving /run/nbd7.log; do kill -0 $! || { cat /run/nbd7.log; exit 1; }; sleep 0.1; done`)
}
