package e2e

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
)

const (
	// The aims for a pause. A test prints a longer one with the gateways' logs, and fails only above sharePauseMax, because
	// the pauses grow on a busy host.
	faultPauseAim   = 10 * time.Second
	plannedPauseAim = 3 * time.Second
	sharePauseMax   = time.Minute

	hang   = syscall.SIGSTOP
	resume = syscall.SIGCONT

	// markPage is the page behind the pieces of a blocksLoad. A gateway that returns tries to overwrite it.
	markPage = blocksLoadBytes / fsPageBytes
)

// shareTrial is a shareRig whose client verifies loads on some shares.
type shareTrial struct {
	*shareRig
	shares []string
	blocks map[string]string // by share, the client's device or file that has a blocksLoad
	kept   func()            // checks the locks and reservations
	master *server           // of the volumes, before the last fault
	marks  int
}

// shareFault befalls the host that serves all shares.
type shareFault struct {
	name       string
	planned    bool
	withMaster bool // the host's server is the master of the volumes
	stays      bool // the shares need not leave the host
	begin      func(*gatewayHost)
	end        func(*gatewayHost)
}

func (r *shareTrial) faults() []shareFault {
	cutClients := func(h *gatewayHost) { tool(r.t, "ip", "link", "set", cable(h.name), "nomaster") }
	joinClients := func(h *gatewayHost) { tool(r.t, "ip", "link", "set", cable(h.name), "master", "clients") }
	filter := func(change string) func(*gatewayHost) {
		return func(h *gatewayHost) { // ARP still passes
			for _, way := range []string{"-i", "-o"} {
				tool(r.t, "ebtables", change, "FORWARD", "-p", "IPv4", way, cable(h.name), "-j", "DROP")
			}
		}
	}
	kill := func(h *gatewayHost) {
		h.powerOff()
		r.n.unplug(h.name) // so that the kernel resets no connection
		h.server.kill()
	}
	boot := func(h *gatewayHost) {
		r.n.plug(h.name)
		h.server.start()
		tool(r.t, "ip", "neighbour", "flush", "dev", r.n.bridge) // the machine gets a new hardware address
		h.powerOn()
		h.joinClients()
		h.startGateway()
	}
	freeze := func(h *gatewayHost) {
		h.server.signal(hang)
		r.queueWrites(h)
		h.signal(hang)
		r.n.unplug(h.name)
	}
	thaw := func(h *gatewayHost) {
		r.n.plug(h.name)
		h.server.signal(resume)
		h.signal(resume)
	}
	return []shareFault{
		{name: "Move", planned: true, end: func(*gatewayHost) {}, begin: func(*gatewayHost) {
			for _, share := range r.shares {
				r.must("blockrepl share move %s", share)
			}
		}},
		{name: "Maintenance", planned: true, withMaster: true,
			begin: func(h *gatewayHost) { r.must("blockrepl server cordon %s --maintenance 4h", h.name) },
			end:   func(h *gatewayHost) { r.must("blockrepl server uncordon %s", h.name) }},
		{name: "GatewayStops", planned: true, end: (*gatewayHost).startGateway, begin: func(h *gatewayHost) {
			if status := h.endGateway("TERM"); status != "0" {
				r.t.Errorf("the gateway's exit status is %s", status)
			}
			h.awaitClean()
		}},
		{name: "ServerStops", planned: true, withMaster: true,
			begin: func(h *gatewayHost) { h.server.stop(syscall.SIGTERM) },
			end:   func(h *gatewayHost) { h.server.start() }},
		{name: "GatewayIsKilled", begin: func(h *gatewayHost) { h.endGateway("KILL") }, end: func(h *gatewayHost) {
			r.queueWrites(h)
			h.startGateway()
		}},
		{name: "GatewayHangs", begin: func(h *gatewayHost) { h.signalGateway("STOP") }, end: func(h *gatewayHost) {
			r.queueWrites(h)
			h.signalGateway("CONT")
		}},
		{name: "HostIsKilled", begin: kill, end: boot},
		{name: "HostIsKilledWithMaster", withMaster: true, begin: kill, end: boot},
		{name: "HostHangs", begin: freeze, end: thaw},
		{name: "HostHangsWithMaster", withMaster: true, begin: freeze, end: thaw},
		{name: "CutOffFromEverybody", withMaster: true, begin: func(h *gatewayHost) {
			r.filterServers("-A", h)
			cutClients(h)
			r.queueWrites(h)
		}, end: func(h *gatewayHost) {
			joinClients(h)
			r.filterServers("-D", h)
		}},
		{name: "CutOffFromServers", withMaster: true, end: func(h *gatewayHost) { r.filterServers("-D", h) }, begin: func(h *gatewayHost) {
			r.filterServers("-A", h)
			r.queueWrites(h)
		}},
		{name: "ClientsCarrierIsLost", withMaster: true,
			begin: func(h *gatewayHost) { h.run("ip link set vec1 down") },
			end:   func(h *gatewayHost) { h.run("ip link set vec1 up") }},
		{name: "ClientsAreFiltered", withMaster: true, begin: filter("-A"), end: filter("-D")},
		{name: "OwnServerIsKilled", withMaster: true, stays: true,
			begin: func(h *gatewayHost) { h.server.kill() },
			end:   func(h *gatewayHost) { h.server.start() }},
		{name: "OtherMasterIsKilled", stays: true,
			begin: func(*gatewayHost) { r.master.kill() },
			end: func(h *gatewayHost) {
				for _, share := range r.shares {
					if now := r.status(share).Gateway; now != h.name {
						r.t.Logf("share %s has moved to %s, although its gateway worked", share, now)
					}
				}
				r.master.start()
			}},
	}
}

func (h *gatewayHost) signal(signal syscall.Signal) {
	h.t.Helper()
	h.hangs = signal == hang
	if err := h.process.Signal(signal); err != nil {
		h.t.Fatal(err)
	}
}

// filterServers adds or deletes the rules that separate a host from the other servers. Its gateway still reaches its own.
func (r *shareTrial) filterServers(change string, h *gatewayHost) {
	r.t.Helper()
	for _, other := range r.c.others(h.server) {
		r.n.rule(change, h.name, other.id)
		tool(r.t, "ip", "netns", "exec", r.n.names[other.id], "iptables", "-w", change, "INPUT", "-s", r.n.host(h.name)+","+h.address, "-j", "DROP")
	}
}

// queueWrites has a host write zeroes to the mark of each share that it has, and returns when those writes wait or have
// failed.
func (r *shareTrial) queueWrites(h *gatewayHost) {
	r.t.Helper()
	h.run(`set -e; : >/run/writers
		for backend in /sys/block/nbd*/backend; do
			device=${backend%%/*}; target=/dev/${device##*/}
			while read source dir rest; do [ $source != $target ] || target=$dir/blocks; done </proc/mounts
			dd if=/dev/zero of=$target bs=%d seek=%d count=1 oflag=direct conv=notrunc,nocreat >>/run/writers 2>&1 &
			writers="$writers $!"
		done
		for pid in $writers; do
			while read pid name state rest </proc/$pid/stat && [ $state != D ] && [ $state != Z ]; do sleep 0.02; done
		done`, fsPageBytes, markPage)
}

// play upsets the host that serves the shares, and lets it return.
func (r *shareTrial) play(f shareFault) {
	h := r.holder(r.shares[0])
	others := r.c.others(h.server)
	r.admin = others[0]
	r.master = others[1]
	if f.withMaster {
		r.master = h.server
	}
	for _, share := range r.shares {
		r.awaitAble(share)
		r.must("blockrepl share move %s %s", share, h.name)
		if v, err := r.admin.volumeNamed(share); err != nil || v.Master != r.master.id {
			r.c.promoteVolume(r.master, share)
		}
	}
	r.awaitHealthy()
	r.m.awaitSteps()
	for _, share := range r.shares { // so the other gateways know the connections, as they do a second after a login
		r.awaitShare(share, "its client is known", func(s *client.ShareStatus) bool { return len(s.Clients) > 0 && s.Gateway == h.name })
	}

	aim := faultPauseAim
	if f.planned {
		aim = plannedPauseAim
	}
	r.measure("the fault", aim, func() {
		f.begin(h)
		r.m.awaitSteps()
		for _, share := range r.shares {
			r.awaitShare(share, "it has left "+h.name, func(s *client.ShareStatus) bool { return f.stays || s.Gateway != h.name })
		}
	})
	r.marks++
	mark := fmt.Sprint("mark", r.marks)
	for _, path := range r.blocks {
		r.m.run("echo %s | dd of=%s bs=%d seek=%d oflag=direct conv=sync,notrunc,fsync", mark, path, fsPageBytes, markPage)
	}
	r.measure("the return", aim, func() {
		f.end(h)
		if !f.stays {
			h.awaitClean()
		}
		r.awaitHealthy()
	})
	for share, path := range r.blocks {
		if got := r.m.run("dd if=%s bs=%d skip=%d count=1 iflag=direct status=none", path, fsPageBytes, markPage); !strings.HasPrefix(got, mark+"\n") {
			r.t.Errorf("share %s: a write of the old gateway has replaced %s by %.10q", share, mark, got)
		}
	}
	r.kept()
}

// clientComplaint matches the kernel's messages about a failed request, or about lost state of NFS.
var clientComplaint = regexp.MustCompile(`(?i).*(I/O error|critical .* error|reservation conflict|lost \d+ locks|reclaim failed|BUG:).*`)

// measure returns each load's longest pause from the start of act until the loads have checked all their blocks again.
func (r *shareTrial) measure(what string, aim time.Duration, act func()) map[string]time.Duration {
	r.t.Helper()
	r.m.run("dmesg --clear")
	r.m.loads(true)
	began := time.Now()
	act()
	r.m.awaitSteps()
	loads := r.m.loads(false)
	pauses := map[string]time.Duration{}
	line := ""
	for _, path := range slices.Sorted(maps.Keys(loads)) {
		if loads[path].Failed != "" || loads[path].Longest > sharePauseMax {
			r.t.Fatalf("during %s: %+v", what, loads[path])
		}
		pauses[path] = loads[path].Longest
		line += fmt.Sprintf("  %s %.1f s", path, pauses[path].Seconds())
	}
	r.t.Logf("pauses during %s:%s  (load average %s)", what, line, strings.Fields(readIfThere("/proc/loadavg"))[0])
	log := r.m.run("dmesg")
	if lines := clientComplaint.FindAllString(log, 10); len(lines) > 0 {
		r.t.Errorf("the client's kernel complains:\n%s", strings.Join(lines, "\n"))
	}
	if slices.Max(slices.Collect(maps.Values(pauses))) > aim {
		r.t.Logf("that misses the aim of %v; it began at %s; the client says:\n%s", aim, began.UTC().Format("15:04:05.000"), log)
		for _, h := range r.hosts {
			if h.process != nil && !h.hangs {
				r.t.Logf("gateway %s says:\n%s", h.name, h.run(`awk '$1 >= "time=%s"' /run/gateway.log`, began.UTC().Format("2006-01-02T15:04:05")))
			}
		}
	}
	return pauses
}

// step runs a subtest. After a failure the rest are left out, because they would find the rig in disorder.
func (r *shareTrial) step(name string, run func()) {
	whole := r.t
	report := func(t *testing.T) {
		r.t = t
		r.n.t = t
		r.c.report(t)
		for _, m := range r.machines {
			m.t = t
		}
	}
	good := whole.Run(name, func(t *testing.T) {
		report(t)
		defer report(whole)
		run()
	})
	if !good {
		whole.FailNow()
	}
}

// remove removes the shares, which is refused before disconnect has run on the client.
func (r *shareTrial) remove(disconnect string) {
	for path := range r.m.loads(false) {
		r.m.endLoad(path)
	}
	for _, share := range r.shares {
		wantExit(r.t, r.try("blockrepl share remove %s", share), 3, "10.0.0.11")
	}
	r.m.run("%s", disconnect)
	for _, share := range r.shares {
		// A client that has died before the last takeover is awaited for a while.
		r.awaitShare(share, "it has no client", func(s *client.ShareStatus) bool { return len(s.Clients)+len(s.AwaitedClients) == 0 })
		r.must("blockrepl share remove %s", share)
	}
	for _, h := range r.hosts {
		h.awaitClean()
	}
	for _, share := range r.shares {
		r.c.await(soon, "the copies of "+share+" are equal", func() (bool, string) {
			for _, s := range r.c.servers[1:] {
				if at, err := differAt(r.c.servers[0].imageOf(share), s.imageOf(share)); at >= 0 || err != nil {
					return false, fmt.Sprint(s.id, at, err)
				}
			}
			return true, ""
		})
	}
}

// TestShareNFSAndISCSIOutliveEveryFault has a client hold a lock and a reservation, and verify what it writes.
func TestShareNFSAndISCSIOutliveEveryFault(t *testing.T) {
	inShareRig(t, "new", setup{}, func(rig *shareRig) {
		rig.startGateways(3)
		rig.m = rig.bootClient(1)
		second := rig.bootClient(2)
		dir := rig.useNFS("128MiB")
		disk := rig.useISCSI("128MiB")
		file := dir + "/blocks"
		r := &shareTrial{shareRig: rig, shares: []string{"files", "vm1"}, blocks: map[string]string{"files": file, "vm1": disk}}
		r.m.run("set -e; mkdir %s/opens; dd if=/dev/zero of=%s bs=%d count=%d conv=fsync", dir, file, fsPageBytes, markPage+1)
		r.m.run("set -e; sg_persist --out --register --param-sark=abc1 %[1]s; sg_persist --out --reserve --param-rk=abc1 --prout-type=1 %[1]s", disk)
		r.m.startLoad(file, blocksLoad)
		r.m.startLoad(disk, blocksLoad)
		r.m.startLoad(dir+"/opens", nfsLoad)
		const tryLock = "flock --nonblock --conflict-exit-code 7 %s true; echo $?"
		r.kept = func() {
			r.connect(second, "files")
			if got := second.run(tryLock+"; umount %s", file, dir); got != "7\n" {
				r.t.Errorf("another client tries the lock, and gets %q", got)
			}
			if got := r.m.run("sg_persist --read-reservation %s", disk); !strings.Contains(got, "Key=0xabc1") {
				r.t.Errorf("the reservation is lost:\n%s", got)
			}
		}
		faults := r.faults()
		for _, f := range faults {
			r.step(f.name, func() { r.play(f) })
		}

		r.step("LockOutlivesAnOutageOfAllServers", func() {
			const outage = 20 * time.Second // twice nfsd's own lease
			r.connect(second, "files")
			second.run("flock %s touch /run/stolen >/dev/null 2>&1 & echo $! >/run/waiter", file)
			r.measure("the outage", outage+faultPauseAim, func() {
				for _, s := range r.c.servers {
					s.signal(hang)
				}
				// Run no program on the first client now. A new process closes its copies of the loads' files, and closing an NFS
				// file with unwritten data waits for the servers.
				r.c.await(2*outage, "the outage has lasted", func() (bool, string) {
					return second.run("sleep 1") == "" && r.m.loads(false)[file].Waits > outage, ""
				})
				for _, s := range r.c.servers {
					s.signal(resume)
				}
				r.awaitHealthy()
			})
			second.run("set -e; [ ! -e /run/stolen ]; kill $(cat /run/waiter); until umount %s; do sleep 0.1; done", dir)
			r.kept()
		})
		r.step("Growth", func() {
			r.measure("the growth", plannedPauseAim, func() {
				r.must("blockrepl volume resize files 256MiB")
				r.must("blockrepl volume resize vm1 256MiB")
				r.m.run(`until [ "$(df -m --output=size %s | tail -n 1)" -gt 200 ]; do sleep 0.2; done`, dir)
				r.m.run(`until iscsiadm -m session --rescan; [ "$(blockdev --getsize64 %s)" = %d ]; do sleep 0.2; done`, disk, 256<<20)
				r.m.run("dd if=/dev/zero of=%s bs=1M seek=255 count=1 oflag=direct", disk)
			})
		})
		r.step("Set", func() {
			r.measure("the changes", plannedPauseAim, func() {
				r.must("blockrepl share set files --allow 10.0.0.11")
				second.run("mkdir -p %[1]s; while mount -t nfs -o vers=4.2,hard 10.0.0.200:/ %[1]s; do umount %[1]s; done", dir)
				r.must("blockrepl share set files --allow 10.0.0.0/24,10.0.1.17")
				second.run("until mount -t nfs -o vers=4.2,hard 10.0.0.200:/ %[1]s; do sleep 0.2; done; umount %[1]s", dir)
				r.must("blockrepl share set vm1 --initiator %s,iqn.2026-01.com.example:host2", initiatorName)
				second.startInitiator("iqn.2026-01.com.example:host2")
				second.run("until iscsiadm -m discovery -t sendtargets -p 10.0.0.201; do sleep 0.2; done")
				r.connect(second, "vm1")
				if _, err := second.try("dd if=/dev/zero bs=1M seek=100 count=1 oflag=direct of=" + second.awaitDevice("/dev/sda")); err == nil {
					r.t.Error("a second initiator has written despite the reservation")
				}
				second.run("iscsiadm -m node --logout")
			})
		})

		// An idle client notices a takeover only when it renews its lease, and nfsd opens no file until then.
		holdLock := func() {
			r.connect(second, "files")
			second.run("flock %[1]s/lock sh -c 'echo $$ >/run/holder; exec sleep 1000' >/dev/null 2>&1 & until [ -s /run/holder ]; do sleep 0.1; done", dir)
		}
		for _, f := range faults {
			if f.name != "Move" && f.name != "HostIsKilled" {
				continue
			}
			r.step("IdleClient/"+f.name, func() {
				kept := r.kept
				defer func() { r.kept = kept }()
				r.kept = func() {
					if got := r.m.run(tryLock, dir+"/lock"); got != "7\n" {
						r.t.Errorf("another client tries the idle client's lock, and gets %q", got)
					}
				}
				holdLock()
				r.play(f)
				second.run("kill $(cat /run/holder); rm /run/holder; until umount %s; do sleep 0.1; done", dir)
			})
		}
		r.step("DeadClientStallsNoOtherShare", func() {
			const lease = 10 * time.Second
			r.must("blockrepl share set files --lease %v", lease)
			r.must("blockrepl volume create other 64MiB")
			r.must("blockrepl share create other --nfs --address 10.0.0.203/24 --allow 10.0.0.0/24")
			r.connect(r.m, "other")
			host := r.holder("other")
			if r.holder("files") == host {
				r.must("blockrepl share move files")
			}
			r.m.startLoad("/fs/other", nfsLoad)
			r.m.awaitSteps()
			holdLock()
			second.powerOff()
			pauses := r.measure("the move", lease+faultPauseAim, func() { r.must("blockrepl share move files %s", host.name) })
			if pauses["/fs/other"] >= pauses[dir+"/opens"]/2 {
				r.t.Errorf("the grace period of one share has stalled another: %v", pauses)
			}
			if got := r.m.run(tryLock, dir+"/lock"); got != "0\n" {
				r.t.Errorf("another client tries the dead client's lock, and gets %q", got)
			}
			r.c.await(soon, "the dead client's expiry is an event", func() (bool, string) {
				events := r.must("blockrepl events --json")
				return strings.Contains(events, string(client.EventShareClientExpired)), events
			})
			r.m.endLoad("/fs/other")
			r.m.run("umount /fs/other")
			r.must("blockrepl share remove other --disconnect")
		})
		r.step("Remove", func() {
			r.remove("umount " + dir + " && iscsiadm -m node --logout")
			tool(r.t, "e2fsck", "-fn", r.admin.imageOf("files"))
		})
	})
}

func TestShareNVMeOutlivesEveryFault(t *testing.T) {
	inShareRig(t, guesttest.QEMU, setup{}, func(rig *shareRig) {
		rig.startGateways(2)
		rig.m = rig.bootClient(1)
		disk := rig.useNVMe("128MiB")
		r := &shareTrial{shareRig: rig, shares: []string{"db"}, blocks: map[string]string{"db": disk}, kept: func() {}}
		r.m.startLoad(disk, blocksLoad)
		for _, f := range r.faults() {
			r.step(f.name, func() { r.play(f) })
		}
		r.step("Growth", func() {
			r.measure("the growth", plannedPauseAim, func() {
				r.must("blockrepl volume resize db 256MiB")
				r.m.run(`until [ "$(blockdev --getsize64 %s)" = %d ]; do sleep 0.2; done`, disk, 256<<20)
				r.m.run("dd if=/dev/zero of=%s bs=1M seek=255 count=1 oflag=direct", disk)
			})
		})
		r.step("Remove", func() { r.remove("nvme disconnect-all") })
	})
}
