package e2e

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/iscsi/iscsitest"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
)

// These tests compare a share with the same server of the kernel on a loop device of the gateway's host.

const comparedBytes = 128 << 20

var plainPortal = netip.MustParseAddrPort("10.0.0.1:3261")

// plainISCSI returns the name of the target.
func (h *gatewayHost) plainISCSI() string {
	h.t.Helper()
	script, target := iscsitest.PlainTargetScript(plainPortal, comparedBytes, 512)
	h.run("set -e; %s", script)
	return target
}

// plainNFS exports an ext4 file system as the root of the machine's own nfsd. options are further ones for rpc.nfsd.
func (m *machine) plainNFS(options ...string) {
	m.t.Helper()
	m.run(`set -e; modprobe -a loop nfsd
		truncate -s %d /dev/shm/files; mkfs.ext4 -q /dev/shm/files; mkdir /fs/plain; mount -o loop /dev/shm/files /fs/plain
		mountpoint -q /proc/fs/nfsd || mount -t nfsd nfsd /proc/fs/nfsd; touch /var/lib/nfs/etab /var/lib/nfs/rmtab
		exportfs -i -o rw,fsid=0,no_root_squash,no_subtree_check 10.0.0.0/24:/fs/plain
		rpc.mountd -N 3 >/dev/null 2>&1; rpc.nfsd -N 3 --grace-time 10 --lease-time 10 %s 16`, comparedBytes, strings.Join(options, " "))
}

func TestShareConformsLikeALoopDevice(t *testing.T) {
	const urlsVariable = "COMPARED_URLS" // set when the client's machine runs this test
	if urls := strings.Fields(os.Getenv(urlsVariable)); len(urls) == 2 {
		iscsitest.Compare(t, "ALL", urls[0], urls[1])
		return
	}
	inShareRig(t, "new", setup{size: fmt.Sprint(comparedBytes)}, func(r *shareRig) {
		r.startGateways(1)
		r.m = r.bootClient(1)
		r.must("blockrepl share create vol0 --iscsi --address 10.0.0.201/24 --initiator %s", strings.Join(iscsitest.Initiators, ","))
		before := r.status("vol0")
		share := iscsitest.URL(netip.MustParseAddrPort("10.0.0.201:3260"), before.Target)
		plain := iscsitest.URL(plainPortal, r.hosts[0].plainISCSI())
		r.m.run(`(BLOCKREPL_GUEST= BLOCKREPL_PROGRAM=$PROGRAM %s='%s %s' $GUEST -test.v -test.run %s; echo $? >/run/status) >/run/suite 2>&1 &`,
			urlsVariable, share, plain, t.Name())
		status := ""
		r.c.await(15*time.Minute, "the suite has ended", func() (bool, string) {
			status = r.m.run("timeout 60 sh -c 'until [ -s /run/status ]; do sleep 1; done; cat /run/status'; true")
			return status != "", ""
		})
		t.Log(r.m.run("sed 's/^/| /' /run/suite"))
		if status != "0\n" {
			t.Error("the comparison has failed")
		}
		if after := r.status("vol0"); !after.Since.Equal(before.Since) {
			t.Logf("the share was taken again meanwhile: %+v", after)
		}
	})
}

// inMemory keeps the servers' data on tmpfs, where the loop devices have theirs.
func inMemory(t *testing.T) setup {
	dir, err := os.MkdirTemp("/dev/shm", "blockrepl-e2e-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return setup{data: func(id string) string { return filepath.Join(dir, id) }}
}

// compareSpeed prints the speeds of a share and of a plain server. The two take turns, and the median round counts.
func (m *machine) compareSpeed(kind, share, plain string) {
	m.t.Helper()
	const rounds = 3
	loads := []string{"rw=randwrite bs=4k iodepth=1", "rw=randread bs=4k iodepth=1", "rw=write bs=1M iodepth=4", "rw=read bs=1M iodepth=4"}
	job := "[global] direct=1 sync=1 ioengine=libaio size=32M thread stonewall"
	for _, path := range []string{share, plain} {
		job += " [fill] rw=write bs=1M filename=" + path
	}
	for _, load := range loads {
		job += strings.Repeat(fmt.Sprintf(" [share] %[1]s time_based runtime=1 filename=%[2]s [plain] %[1]s time_based runtime=1 filename=%[3]s", load, share, plain), rounds)
	}
	var result struct {
		Jobs []struct{ Read, Write struct{ IOPS float64 } }
	}
	out := m.run("cat >/run/job <<END\n%s\nEND\nfio --output-format=json --output=/run/result /run/job >&2 && cat /run/result", strings.ReplaceAll(job, " ", "\n"))
	if err := json.Unmarshal([]byte(out), &result); err != nil || len(result.Jobs) != 2+2*rounds*len(loads) {
		m.t.Fatalf("fio: %v\n%s", err, out)
	}
	for i, load := range loads {
		var speeds [2][]float64
		for turn, j := range result.Jobs[2+2*rounds*i:][:2*rounds] {
			speeds[turn%2] = append(speeds[turn%2], j.Read.IOPS+j.Write.IOPS)
		}
		slices.Sort(speeds[0])
		slices.Sort(speeds[1])
		if speeds[0][0] == 0 || speeds[1][0] == 0 {
			m.t.Errorf("%s, %s: no request was done: %v", kind, load, speeds)
		}
		m.t.Logf("%s, %s: ratio %.2f; requests a second: share %.0f, plain %.0f", kind, load, speeds[0][rounds/2]/speeds[1][rounds/2], speeds[0], speeds[1])
	}
}

func TestShareSpeedOfNFSAndISCSI(t *testing.T) {
	need(t, "fio")
	inShareRig(t, "new", inMemory(t), func(r *shareRig) {
		r.startGateways(1)
		r.m = r.bootClient(1)
		h := r.hosts[0]
		dir := r.useNFS("128MiB")
		disk := r.useISCSI("128MiB")
		r.c.promoteVolume(h.server, "files")
		r.c.promoteVolume(h.server, "vm1")
		node := fmt.Sprintf("iscsiadm -m node -T %s -p %s", h.plainISCSI(), plainPortal)
		h.run(`set -e; cd /sys/kernel/config/target/iscsi/*:plain*/tpgt_1; mkdir -p acls/%[1]s/lun_0; ln -s $PWD/lun/lun_0 acls/%[1]s/lun_0/lun`, initiatorName)
		h.plainNFS("--host", "10.0.0.1")
		r.m.run("set -e; %[1]s -o new; %[1]s --login; mkdir /fs/plain; mount -t nfs -o vers=4.2,hard 10.0.0.1:/ /fs/plain", node)
		r.m.compareSpeed("iSCSI", disk, r.m.awaitDevice("/dev/sdb"))
		r.m.compareSpeed("NFS", dir+"/file", "/fs/plain/file")
	})
}

func TestShareSpeedOfNVMe(t *testing.T) {
	need(t, "fio")
	inShareRig(t, guesttest.QEMU, inMemory(t), func(r *shareRig) {
		r.startGateways(1)
		r.m = r.bootClient(1)
		h := r.hosts[0]
		disk := r.useNVMe("128MiB")
		r.c.promoteVolume(h.server, "db")
		h.run(`set -e; modprobe loop; truncate -s %d /dev/shm/plain; cd /sys/kernel/config/nvmet
			mkdir -p subsystems/plain/namespaces/1 ports/1; echo 1 >subsystems/plain/attr_allow_any_host
			losetup --find --show /dev/shm/plain >subsystems/plain/namespaces/1/device_path; echo 1 >subsystems/plain/namespaces/1/enable
			cd ports/1; echo tcp >addr_trtype; echo ipv4 >addr_adrfam; echo 10.0.0.1 >addr_traddr; echo 4421 >addr_trsvcid
			ln -s /sys/kernel/config/nvmet/subsystems/plain subsystems/plain`, comparedBytes)
		r.m.run("nvme connect -t tcp -a 10.0.0.1 -s 4421 -n plain")
		r.m.compareSpeed("NVMe", disk, r.m.awaitDevice("/dev/nvme1n1"))
	})
}
