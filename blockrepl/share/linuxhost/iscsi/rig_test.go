package iscsi

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/configfs"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
)

// rig is a guest that is both the gateway of a share and its client.
type rig struct {
	*guesttest.Guest
	kind    export.Kind
	share   gateway.Share
	state   *memoryState
	device  string
	dir     string
	running export.Export
	digests bool // logins demand checksums of headers and data
}

// onKernel runs the body in a guest, with a share that is not yet started.
func onKernel(t *testing.T, body func(*rig)) {
	guesttest.Run(t, func(g *guesttest.Guest) {
		g.Shell("dmesg -n 2; modprobe loop")
		r := newRig(g, testShare())
		must(g, r.kind.Check(r.share))
		must(g, configfs.Mount())
		defer func() {
			if g.Failed() {
				g.Log(g.Shell("dmesg -t | tail -n 20; tail -n 20 /run/iscsid.log || true"))
			}
		}()
		body(r)
	})
}

func newRig(g *guesttest.Guest, share gateway.Share) *rig {
	r := &rig{Guest: g, kind: New(quiet), share: share, state: &memoryState{}, dir: "/run/" + share.Volume}
	r.device = g.Shell(`mkdir %[1]s; truncate -s %[2]d %[1]s.img; device=$(losetup --find --show %[1]s.img)
		echo write through >/sys/block/${device#/dev/}/queue/write_cache; echo $device`, "/dev/shm/"+share.Volume, share.SizeBytes)
	must(g, os.Mkdir(r.dir, 0o700))
	return r
}

func (r *rig) request() export.Request {
	return export.Request{Share: r.share, Device: r.device, Dir: r.dir, State: r.state}
}

func (r *rig) start() {
	r.Helper()
	var err error
	r.running, err = r.kind.Start(r.Context(), r.request())
	must(r, err)
}

func (r *rig) withdraw() {
	r.Helper()
	must(r, r.kind.Withdraw(r.Context(), r.share.Serial, r.dir))
}

func (r *rig) update() {
	r.Helper()
	must(r, r.running.Update(r.Context(), r.share))
}

func (r *rig) addAddress() {
	if r.share.Address.Addr().Is6() {
		r.Shell("ip address add %s dev %s nodad", r.share.Address, guesttest.Link)
	} else {
		r.Shell("ip address add %s dev %s", r.share.Address, guesttest.Link)
	}
}

// useDeviceThatCanHang puts the device mapper's "volume" below the share, which can hang and fail on demand.
// A loop device above it counts the requests that hang.
func (r *rig) useDeviceThatCanHang() {
	r.device = r.Shell(`modprobe dm-mod; dmsetup create volume --noudevsync --table '0 131072 linear %s 0'
		device=$(losetup --find --show --direct-io=on /dev/dm-0)
		echo write through >/sys/block/${device#/dev/}/queue/write_cache; echo $device`, r.device)
}

func (r *rig) awaitHangingRequest() {
	r.Helper()
	r.await("the write", func() bool {
		return succeeds("grep -q '[1-9][0-9]*$' /sys/block/%s/inflight", filepath.Base(r.device))
	})
}

// traces lists all that a share can leave behind.
func (r *rig) traces() string {
	root, err := configfs.Read(lioRoot + "/dbroot")
	must(r, err)
	must(r, configfs.Make(lioRoot+"/iscsi")) // LIO's own directory, which all targets share
	var paths []string
	for _, dir := range []string{lioRoot, root + "/pr", r.dir} {
		_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && path != dir && !entry.Type().IsRegular() {
				paths = append(paths, path)
			}
			return nil
		})
	}
	return strings.Join(paths, "\n")
}

// want runs a script, and fails unless its output matches all patterns.
func (r *rig) want(script string, patterns ...string) {
	r.Helper()
	out := r.Shell("%s", script)
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(out) {
			r.Fatalf("%s: no match of %q in\n%s", script, pattern, out)
		}
	}
}

func succeeds(format string, args ...any) bool {
	return exec.Command("sh", "-ec", fmt.Sprintf(format, args...)).Run() == nil
}

// await waits for a condition of the kernel that has no event.
func (r *rig) await(what string, condition func() bool) {
	r.Helper()
	ticker := time.NewTicker(20 * time.Millisecond)
	defer ticker.Stop()
	for deadline := time.Now().Add(time.Minute); !condition(); <-ticker.C {
		if time.Now().After(deadline) {
			r.Fatal("timed out waiting for", what)
		}
	}
}

// startInitiator starts open-iscsi's daemon.
func (r *rig) startInitiator() {
	r.Shell(`modprobe -a iscsi_tcp sd_mod sg; mkdir -p /run/lock/iscsi /etc/iscsi/ifaces
		echo InitiatorName=iqn.2026-01.test.client:nobody >/etc/iscsi/initiatorname.iscsi
		echo node.session.iscsi.DefaultTime2Wait = 0 >>/etc/iscsi/iscsid.conf
		iscsid -f >/run/iscsid.log 2>&1 &`)
	r.await("iscsid", func() bool { return succeeds("grep -q ISCSIADM /proc/net/unix") })
}

// tryLogin logs in with open-iscsi and the share's secret.
func (r *rig) tryLogin(initiator string) bool {
	iface := initiator[strings.LastIndex(initiator, ":")+1:]
	node := fmt.Sprintf("iscsiadm -m node -T %s -p %s -I %s", r.share.Target, portalOf(r.share), iface)
	settings := ""
	if s := r.share.Secret; s.User != "" {
		const set = " -n node.session.auth.%s -v %s"
		settings = fmt.Sprintf(set+set+set, "authmethod", "CHAP", "username", s.User, "password", s.Password)
		if s.TargetUser != "" {
			settings += fmt.Sprintf(set+set, "username_in", s.TargetUser, "password_in", s.TargetPassword)
		}
		settings = node + " -o update" + settings
	}
	if r.digests {
		settings += "\n" + node + " -o update -n 'node.conn[0].iscsi.HeaderDigest' -v CRC32C -n 'node.conn[0].iscsi.DataDigest' -v CRC32C"
	}
	r.Shell("printf 'iface.iscsi_ifacename = %[1]s\niface.transport_name = tcp\niface.initiatorname = %[2]s\n' >/etc/iscsi/ifaces/%[1]s\n%[3]s -o new\n%[4]s",
		iface, initiator, node, settings)
	return succeeds("%s --login", node)
}

// login returns the initiator's disk.
func (r *rig) login(initiator string) (disk string) {
	r.Helper()
	if !r.tryLogin(initiator) {
		r.Fatalf("%s cannot log in: %s", initiator, r.Shell("cat /run/iscsid.log"))
	}
	r.await("the disk", func() bool {
		disks, _ := filepath.Glob(r.session(initiator) + "/device/target*/*/block/*")
		if len(disks) == 0 {
			return false
		}
		disk = "/dev/" + filepath.Base(disks[0])
		return succeeds("sg_turs %s", disk)
	})
	return disk
}

// session returns the directory of the initiator's session in sysfs.
func (r *rig) session(initiator string) string {
	sessions, _ := filepath.Glob("/sys/class/iscsi_session/*")
	for _, session := range sessions {
		name, _ := configfs.Read(session + "/initiatorname")
		target, _ := configfs.Read(session + "/targetname")
		if name == initiator && target == r.share.Target {
			return session
		}
	}
	return "/none"
}

// awaitReady waits until the disks have a session again, and have reported their unit attentions.
func (r *rig) awaitReady(disks ...string) {
	r.Helper()
	for _, disk := range disks {
		r.await(disk, func() bool {
			state, _ := configfs.Read("/sys/block/" + filepath.Base(disk) + "/device/state")
			return state == "running" && succeeds("sg_turs %s", disk)
		})
	}
}

// reservationsSeenBy returns the sorted keys, and the key of the reservation after "held by".
func (r *rig) reservationsSeenBy(disk string) string {
	r.Helper()
	r.awaitReady(disk)
	out := r.Shell(`sg_persist -n -k %[1]s | grep '^ *0x' | sort; sg_persist -n -r %[1]s | sed -n 's/.*Key=/held by /p'`, disk)
	return strings.Join(strings.Fields(out), " ")
}

func (r *rig) wantReservations(disk, want string) {
	r.Helper()
	if got := r.reservationsSeenBy(disk); got != want {
		r.Fatalf("got the reservations %q, want %q", got, want)
	}
}

func writes(disk string) bool {
	return succeeds("dd if=/dev/zero of=%s bs=4096 count=1 oflag=direct", disk)
}
