package main

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
)

// TestMountsOfANode plays what other programs on a node do to the driver's mounts.
func TestMountsOfANode(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long; `make gate` runs it")
	}
	if ranIsolated(t) {
		return
	}
	r := startRig(t, "abc", time.Minute)
	m := r.boot(1)
	node1, node2 := m.startNode(r, "c", "node1", "--volume-condition"), m.startNode(r, "b", "node2")
	campaign := os.Getenv("BLOCKREPL_CAMPAIGN") == "1"
	for _, test := range []struct {
		name string
		run  func(t *testing.T, node1, node2 *driver)
		now  bool
	}{
		{"AgentPinsNoVolume", testAgent, true},
		{"JournalOfExt4IsReplayedForReaders", func(t *testing.T, a, b *driver) { testReplay(t, a, b, claim{name: "ext4", fs: "ext4"}) }, true},
		{"JournalOfXFSIsReplayedForReaders", func(t *testing.T, a, b *driver) { testReplay(t, a, b, claim{name: "xfs", fs: "xfs"}) }, campaign},
		{"EncryptedJournalIsReplayedForReaders", func(t *testing.T, a, b *driver) {
			must(m.call("Run", "modprobe", "dm-crypt"))(t)
			testReplay(t, a, b, claim{name: "luks", mib: 32, parameters: map[string]string{encryptionKey: luks}})
		}, campaign},
		{"TwoStagingPaths", testTwoStagingPaths, true},
		{"LostVolumeIsAbnormal", testNodeCondition, true},
		{"ShutdownUnmountsBeforeTheServerStops", testShutdown, true},
	} {
		if !test.now {
			continue
		}
		passed := t.Run(test.name, func(sub *testing.T) {
			r.t, node1.t, node2.t = sub, sub, sub
			test.run(sub, node1, node2)
			await(sub, "no device is left", func() error {
				return errOf(m.script(`! grep -q . /sys/block/nbd*/backend /sys/block/loop*/loop/backing_file`))
			})
		})
		if r.t, node1.t, node2.t = t, t, t; !passed {
			return
		}
	}
}

func (m *machine) script(text string, args ...string) (string, error) {
	return m.call("Run", append([]string{"sh", "-ec", text, "sh"}, args...)...)
}

// container starts a shell with a private copy of all mounts, and returns its process id once it has run the script.
func (m *machine) container(t *testing.T, script string) string {
	t.Helper()
	pid := must(m.script(`unshare --mount --propagation private sh -ec "$1; exec sleep infinity" >/dev/null 2>&1 & printf $!`, script))(t)
	await(t, "the container runs", func() error { return errOf(m.script(`grep -qx sleep /proc/$1/comm`, pid)) })
	return pid
}

func (m *machine) runs(pid string) bool {
	return errOf(m.script(`readlink /proc/$1/ns/mnt`, pid)) == nil
}

// A monitoring agent that mounts the node's / kept every device in use.
func testAgent(t *testing.T, node1, node2 *driver) {
	c := node1.create(claim{name: "watched"})
	p := node1.schedule(c, node1).start()
	agent := node1.machine.container(t, "true")
	must(node1.machine.script(`echo cached >$1/late`, p.path))(t)
	p.stop()
	p = node1.schedule(c, node2).start()
	must(node1.machine.script(`grep -q cached $1/late; kill $2`, p.path, agent))(t)
	p.stop()
}

func testReplay(t *testing.T, node1, node2 *driver, c claim) {
	secrets := map[string]string{passphraseKey: "x"}
	writer := node1.schedule(node1.create(c), node1)
	writer.secrets = secrets
	check(t, writer.start().write("only the journal knows this file"))
	c.name, c.mode, c.snapshot = c.name+"-copy", readMany, node1.snapshot(writer.claim, c.name)
	writer.stop()
	restored := node1.create(c)
	before := node1.rig.read(restored, mib)
	readers := []*pod{node1.schedule(restored, node1), node1.schedule(restored, node2)}
	for _, p := range readers {
		p.secrets = secrets
		p.start()
	}
	must(node1.machine.script(`test $(cat /sys/block/dm-*/dm/name | grep -c replay) = 2`))(t) // or the journal was clean
	node1.restart()
	for _, p := range readers {
		p.start().wantRead("only the journal knows this file")
		if p.write("changed") == nil {
			t.Error("a reader can write")
		}
		p.stop()
	}
	node1.rig.wantData(restored, before)
}

// Nomad stages a volume once for the tasks that write, and once for those that only read.
func testTwoStagingPaths(t *testing.T, node1, _ *driver) {
	for _, c := range []claim{{name: "two-shared", fs: raw, mode: many}, {name: "two-ext4", fs: "ext4"}, {name: "two-raw", fs: raw}} {
		a := node1.schedule(node1.create(c), node1)
		b := *a
		b.staging, b.path, b.readOnly = a.staging+"-ro", a.path+"-ro", c.name != "two-raw"
		for _, order := range [][2]*pod{{a, &b}, {&b, a}} {
			first, second := order[0].start(), order[1].start()
			node1.restart()
			check(t, a.start().write(first.path))
			b.start().wantRead(first.path)
			if b.readOnly && b.write("changed") == nil {
				t.Errorf("%s: the reader can write", c.name)
			}
			check(t, first.unpublish())
			for range 2 {
				check(t, first.unstage())
			}
			second.wantRead(first.path)
			wantCode(t, "unstage below a task", second.unstage(), codes.FailedPrecondition)
			check(t, second.unpublish())
			check(t, second.unstage())
			node1.machine.wantNoDevices(t)
		}
	}
}

func testNodeCondition(t *testing.T, node1, _ *driver) {
	p := node1.schedule(node1.create(claim{name: "ailing"}), node1).start()
	if abnormal, text := conditionOf(t, must(p.stats())(t)); abnormal {
		t.Errorf("a healthy volume is abnormal: %s", text)
	}
	check(t, node1.revoke(p.claim, node1.nodeID))
	if p.write("fenced") == nil {
		t.Fatal("a node wrote without a grant")
	}
	await(t, "the volume is lost", func() error {
		stats, err := p.stats()
		if err != nil {
			return err
		}
		_, text := conditionOf(t, stats)
		return wantText(text, "has lost volume")
	})
	health := must(node1.NodeGetVolumeHealth(node1.ctx(), &csi.NodeGetVolumeHealthRequest{VolumeId: p.VolumeId}))(t).VolumeHealth.HealthStatuses
	if len(health) != 1 || health[0].Status != csi.VolumeHealthErrorType_INACCESSIBLE {
		t.Errorf("got %v", health)
	}
	p.stop()
}

// The pod's process outlives every unit, so its file system used to be unmounted after the server had stopped.
// The command runs in a mount namespace of its own, as under the unit, where it used to kill the services of the host.
func testShutdown(t *testing.T, node1, _ *driver) {
	m := node1.machine
	bystander := m.container(t, "true")
	p, block := node1.schedule(node1.create(claim{name: "busy"}), node1).start(), node1.schedule(node1.create(claim{name: "busy-raw", fs: raw}), node1).start()
	users := []string{m.container(t, "exec 3>"+p.path+"/late; echo cached >&3"),
		m.container(t, "umount "+p.path+" "+p.staging+"; exec 3>"+block.path+"; printf cached >&3")}
	stop := func(state string) {
		t.Helper()
		// In a pod, the shutdown's signals can reach both the command and its systemctl.
		must(m.script(`mkdir -p /run/fake; printf '#!/bin/sh\nkill -TERM $PPID $$; kill -HUP $PPID $$; echo %s\n' $1 >/run/fake/systemctl
			chmod +x /run/fake/systemctl
			PATH=/run/fake:$PATH unshare --mount --propagation slave blockrepl detach --at-shutdown`, state))(t)
	}
	stop("running")
	if check(t, p.write("after a restart of the server")); !m.runs(users[0]) || !m.runs(users[1]) {
		t.Fatal("a restart of the server has stopped a container")
	}
	stop("stopping")
	if m.runs(users[0]) || m.runs(users[1]) || !m.runs(bystander) {
		t.Errorf("the users run: %t, %t; the bystander runs: %t", m.runs(users[0]), m.runs(users[1]), m.runs(bystander))
	}
	const incompatible, needsRecovery = 1024 + 0x60, 4 // in the superblock of ext4
	if data := node1.rig.read(p.claim, 16*mib); data[incompatible]&needsRecovery != 0 || !strings.Contains(string(data), "cached\n") {
		t.Error("the file system was not unmounted cleanly")
	}
	node1.rig.wantData(block.claim, []byte("cached"))
	must(m.script(`kill $1`, bystander))(t)
}
