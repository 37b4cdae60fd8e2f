package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
)

// These tests have a client fill its host's limit of dirty pages, while that host must clean them.

// flood starts many writers in a directory, which together write several times the machine's limit. awaitFlood waits for them.
func (m *machine) flood(dir string) {
	m.t.Helper()
	m.run(`set -e; echo 16000000 >/proc/sys/vm/dirty_bytes; head -c 2M /dev/urandom >/run/part; rm -f /run/flood
		cd %s; for i in $(seq 40); do : >part$i; done
		(set +e; for i in $(seq 40); do dd if=/run/part of=part$i bs=1M conv=fsync,notrunc status=none & done; wait
			for i in $(seq 40); do dd if=part$i bs=1M iflag=direct status=none | cmp - /run/part; done
			cd /; echo ended) >/run/flood 2>&1 &`, dir)
}

func (m *machine) awaitFlood() {
	m.t.Helper()
	if got := m.run("until grep -q ended /run/flood; do sleep 0.2; done; cat /run/flood"); got != "ended\n" {
		m.t.Errorf("the writers say:\n%s", got)
	}
}

// bootWithServer boots a machine that runs a cluster of one server, with the capabilities of its unit and its data on a disk.
func bootWithServer(t *testing.T) *machine {
	t.Helper()
	kernelDir(t, "new")
	need(t, "mkfs.ext4")
	disk := filepath.Join(t.TempDir(), "disk")
	tool(t, "mkfs.ext4", "-q", disk, "2G")
	r := startRigServers(t, setup{size: "64MiB"})
	m := r.n.boot(r.c, "new", "host1", "ubd0=/dev/shm/changes,"+disk) // the kernel may write no file of this host
	m.run(`set -e; mkdir /fs/disk; mount /dev/ubda /fs/disk
		chown 1 /fs/disk; cp "$(command -v blockrepl)" /run/blockrepl-server
		setpriv --reuid 1 --no-new-privs --bounding-set %[1]s --inh-caps %[2]s --ambient-caps %[2]s /run/blockrepl-server serve --cluster one --id s \
			--data /fs/disk/data --nbd 127.0.0.1:10809 --admin 127.0.0.1:10811 --peers 127.0.0.1:10810 >/run/server.log 2>&1 &
		echo $! >/run/server.pid
		until grep -q msg=serving /run/server.log; do kill -0 $! || { cat /run/server.log; exit 1; }; sleep 0.2; done`,
		unitCapabilities(t, "blockrepl.service"), unitSetting(t, "blockrepl.service", "AmbientCapabilities"))
	return m
}

func TestKernelServerIsAnIOFlusherWithoutCapabilities(t *testing.T) {
	const localThrottle = 0x100000 // PF_LOCAL_THROTTLE, in the ninth field of a thread's stat
	m := bootWithServer(t)
	threads := m.run(`cd /proc/$(cat /run/server.pid)/task; for id in *; do echo $(cut -d' ' -f9 $id/stat) $(sed -n 's/^CapPrm://p' $id/status); done`)
	for line := range strings.Lines(threads) {
		var flags, capabilities uint64
		if _, err := fmt.Sscanf(line, "%d %x", &flags, &capabilities); err != nil || flags&localThrottle == 0 || capabilities != 0 {
			t.Errorf("a thread has the flags %#x and the capabilities %#x (%v); the log:\n%s", flags, capabilities, err, m.run("cat /run/server.log"))
		}
	}
}

// Bug: the dirty pages of a file system on the volume stopped the server's writes to its journal, so the volume hung.
func TestKernelServerIsNotStoppedByAClientOnItsHost(t *testing.T) {
	m := bootWithServer(t)
	m.run(`set -e; modprobe nbd; blockrepl volume create files 128MiB --admin 127.0.0.1:10811
		blockrepl attach /dev/nbd0 files 127.0.0.1:10809 >/run/attach.log 2>&1 &`)
	m.run("set -e; mkfs.ext4 -q %[1]s; mkdir /fs/files; mount %[1]s /fs/files", m.awaitSize("/dev/nbd0"))
	m.flood("/fs/files")
	m.awaitFlood()
}

// awaitSize returns the device once it is attached.
func (m *machine) awaitSize(device string) string {
	m.t.Helper()
	m.run(`until [ "$(cat /sys/block/%s/size)" -gt 0 ]; do sleep 0.1; done`, filepath.Base(device))
	return device
}

// Bug: the client's dirty pages stopped both nfsd and the server.
func TestShareServesAClientBesideItsGatewayAndItsServer(t *testing.T) {
	guesttest.Campaign(t)
	m := bootWithServer(t)
	m.run(`set -e; export BLOCKREPL_ADMIN=127.0.0.1:10811
		ip link add lan up type bridge; ip link add port up master lan type veth peer name peer; ip link set peer up; ip address add 10.0.0.1/24 dev lan
		blockrepl share serve --nbd 127.0.0.1:10809 >/run/gateway.log 2>&1 &
		until grep -q 'reports to its server' /run/gateway.log; do sleep 0.2; done
		blockrepl volume create files 128MiB; blockrepl share create files --nfs --address 10.0.0.200/24 --allow 10.0.0.0/24
		mkdir /fs/files; mount -t nfs -o vers=4.2,hard 10.0.0.200:/ /fs/files`)
	m.flood("/fs/files")
	m.awaitFlood()
	if log := m.run("cat /run/server.log"); strings.Contains(log, "disk does not answer") {
		t.Errorf("the server has stalled:\n%s", log)
	}
}

// Bug: on Debian 12's kernel, the share had to leave the host of a heavy writer.
func TestShareStaysBesideItsClientOnAnOldKernel(t *testing.T) {
	inShareRig(t, "old", setup{}, func(r *shareRig) {
		r.startGateways(2)
		writer := r.hosts[0]
		r.m = writer.machine
		dir := r.useNFS("128MiB")
		r.awaitAble("files")
		r.must("blockrepl share move files %s", writer.name)
		writer.flood(dir)
		writer.awaitFlood()
		if s := r.status("files"); s.Gateway != writer.name {
			t.Errorf("the share has moved to %s:\n%s", s.Gateway, writer.run("cat /run/gateway.log"))
		}
	})
}
