package main

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// file returns the pod's device, or its one file.
func (p *pod) file() string {
	if p.fs == raw {
		return p.path
	}
	return p.path + "/file"
}

func (p *pod) write(text string) error { return errOf(p.node.machine.call("Block", p.file(), text)) }

func (p *pod) wantRead(want string) {
	p.node.t.Helper()
	if got := must(p.node.machine.call("Block", p.file()))(p.node.t); got != want {
		p.node.t.Fatalf("%s holds %q, want %q", p.name, got, want)
	}
}

func (p *pod) beginWrite(text string) <-chan error {
	done := make(chan error, 1)
	go func() { done <- p.write(text) }()
	return done
}

// TestLifeOfAPod plays one volume from its claim to its deletion. Node 1 is a door, node 2 has a copy.
func TestLifeOfAPod(t *testing.T) {
	if ranIsolated(t) {
		return
	}
	r := startRig(t, "abcd", 4*time.Second)
	m1, m2 := r.boot(1), r.boot(2)
	controller, node1, node2 := r.startController("c"), m1.startNode(r, "d", "node1"), m2.startNode(r, "b", "node2")
	master, door := r.servers["a"], r.servers["d"]
	db := controller.create(claim{name: "db", mib: 32, zone: "a"})
	first := controller.schedule(db, node1).start()
	check(t, first.write("claimed"))

	t.Log("the driver is down")
	node1.kill()
	check(t, first.write("without a driver"))

	t.Log("the host's server restarts while the driver is down")
	door.kill()
	waiting := first.beginWrite("after both restarts")
	door.start()
	node1.restart()
	check(t, <-waiting)

	t.Log("the host's server is upgraded")
	door.end(syscall.SIGTERM)
	waiting = first.beginWrite("after the upgrade")
	door.start()
	check(t, <-waiting)

	t.Log("the master is killed")
	if r.status("db").Master != "a" { // a loaded host has caused a failover
		r.awaitHealthy()
		must(client.New(client.Addr("unix:"+r.path("a.admin"))).Promote(t.Context(), volumeName("db"), client.PromoteRequest{}))(t)
	}
	master.kill()
	check(t, first.write("on node 1"))
	wantCode(t, "publish to a second node", errOf(controller.grant(db, node2.nodeID)), codes.FailedPrecondition)

	t.Log("the node freezes in the middle of a write, and the pod moves")
	door.signal(syscall.SIGSTOP)
	stale := first.beginWrite("stale")
	await(t, "the write is in the door's socket", func() error { return errOf(m1.call("Busy")) })
	check(t, m1.kernel.Signal(syscall.SIGSTOP))
	await(t, "the volume is unpublished", func() error { return controller.revoke(db, node1.nodeID) })
	second := controller.schedule(db, node2).start()
	second.wantRead("on node 1")
	check(t, second.write("on node 2"))

	t.Log("the node wakes up")
	door.signal(syscall.SIGCONT)
	check(t, m1.kernel.Signal(syscall.SIGCONT))
	if <-stale == nil {
		t.Fatal("the old node's write succeeded")
	}
	node1.restart()
	check(t, first.unpublish())
	wantCode(t, "stage with the old grant", first.stage(), codes.FailedPrecondition)
	first.stop() // the second revocation must not hit node 2
	second.wantRead("on node 2")

	t.Log("expand, snapshot, restore")
	master.start()
	r.awaitHealthy()
	second.expand(64)
	second.wantAtLeast(50)
	snapshot := controller.snapshot(db, "monday")
	r.servers["b"].kill() // a server with a copy restarts below its device
	waiting = second.beginWrite("after the snapshot")
	r.servers["b"].start()
	check(t, <-waiting)
	r.awaitHealthy()
	restored := controller.schedule(controller.create(claim{name: "restored", mib: 128, snapshot: snapshot}), node1).start()
	restored.wantRead("on node 2")
	restored.wantAtLeast(100)
	second.wantRead("after the snapshot")

	t.Log("delete")
	wantCode(t, "delete a volume in use", controller.delete(restored.claim), codes.FailedPrecondition)
	wantCode(t, "unstage a published volume", restored.unstage(), codes.FailedPrecondition)
	restored.stop()
	check(t, second.unpublish())
	must(m2.call("Run", "umount", second.staging))(t)
	must(m2.call("Run", "e2fsck", "-fn", strings.TrimSpace(must(m2.call("Devices"))(t))))(t)
	second.stop()
	m1.wantNoDevices(t)
	m2.wantNoDevices(t)
	check(t, controller.deleteSnapshot(snapshot))
	check(t, controller.delete(restored.claim))
	check(t, controller.delete(db))
	if list := must(r.admin.Volumes(t.Context()))(t); len(list.Volumes) > 0 {
		t.Errorf("volumes are left: %+v", list.Volumes)
	}
}

func TestKindsOfVolumes(t *testing.T) {
	if os.Getenv("BLOCKREPL_CAMPAIGN") != "1" {
		t.Skip("`make kernel` runs it")
	}
	if ranIsolated(t) {
		return
	}
	r := startRig(t, "abc", time.Minute)
	m := r.boot(1)
	node1, node2 := m.startNode(r, "c", "node1"), m.startNode(r, "b", "node2")
	for _, test := range []struct {
		name string
		run  func(t *testing.T, node1, node2 *driver)
	}{
		{"Encrypted", testEncrypted}, {"EncryptedRaw", testEncryptedRaw},
		{"XFSBesideItsClone", testXFS}, {"ReadOnly", testReadOnly},
		{"SharedRaw", testSharedRaw}, {"PodReturnsToItsOldNode", testReturn}, {"UnknownDataIsNotFormatted", testUnknownData},
		{"DataFarFromTheStartIsNotFormatted", testDistantData}, {"InterruptedFormattingIsRepeated", testInterruptedFormat},
		{"RemovedVolumeFailsItsRequests", testRemoved},
	} {
		passed := t.Run(test.name, func(sub *testing.T) {
			r.t, node1.t, node2.t = sub, sub, sub
			test.run(sub, node1, node2)
			m.wantNoDevices(sub)
		})
		if r.t, node1.t, node2.t = t, t, t; !passed {
			return
		}
	}
}

func testEncrypted(t *testing.T, node1, _ *driver) {
	const passphrase, secret = "correct horse", "the payroll of this year"
	must(node1.machine.call("Run", "modprobe", "dm-crypt"))(t)
	c := node1.create(claim{name: "encrypted", mib: 32, parameters: map[string]string{encryptionKey: luks}})
	p := node1.schedule(c, node1)
	wantCode(t, "stage without a passphrase", p.stage(), codes.InvalidArgument)
	p.secrets = map[string]string{passphraseKey: passphrase}
	check(t, p.start().write(secret))
	node1.restart()
	p.expand(64)
	p.wantAtLeast(35)
	p.stop()

	p = node1.schedule(c, node1)
	p.secrets = map[string]string{passphraseKey: "wrong " + passphrase}
	wantCode(t, "stage with a wrong passphrase", p.stage(), codes.PermissionDenied)
	node1.machine.wantNoDevices(t)
	p.secrets[passphraseKey] = passphrase
	p.start().wantRead(secret)
	p.stop()
	if data := node1.rig.read(c, 64*mib); !bytes.HasPrefix(data, []byte("LUKS")) || bytes.Contains(data, []byte(secret)) {
		t.Error("the servers hold plain text")
	}
	if bytes.Contains(node1.output(), []byte(passphrase)) {
		t.Error("the log holds the passphrase")
	}
}

func testEncryptedRaw(t *testing.T, node1, _ *driver) {
	must(node1.machine.call("Run", "modprobe", "dm-crypt"))(t)
	p := node1.schedule(node1.create(claim{name: "encrypted-raw", mib: 32, fs: raw, parameters: map[string]string{encryptionKey: luks}}), node1)
	p.secrets = map[string]string{passphraseKey: "x"}
	check(t, p.start().write("secret"))
	check(t, p.stage())
	p.expand(64)
	p.wantAtLeast(48)
	p.wantRead("secret")
	p.stop()
}

func testXFS(t *testing.T, node1, _ *driver) {
	p := node1.schedule(node1.create(claim{name: "xfs", fs: "xfs"}), node1).start()
	check(t, p.write("original"))
	p.expand(400)
	p.wantAtLeast(320)
	clone := node1.schedule(node1.create(claim{name: "xfs-clone", clone: p.VolumeId}), node1).start()
	clone.wantRead("original")
	clone.stop()
	p.stop()
	wrong := node1.schedule(&claim{name: "xfs", fs: "ext4", Volume: p.Volume}, node1)
	wantCode(t, "stage xfs as ext4", wrong.stage(), codes.FailedPrecondition)
}

func testReadOnly(t *testing.T, node1, node2 *driver) {
	for _, fs := range []string{"ext4", raw} {
		c := node1.create(claim{name: "read-" + fs, fs: fs})
		writer := node1.schedule(c, node1).start()
		check(t, writer.write("content"))
		reader := *writer
		reader.path, reader.readOnly = writer.path+"2", true
		if fs == raw {
			wantCode(t, "publish read-only beside a writer", reader.publish(), codes.FailedPrecondition)
		}
		check(t, writer.unpublish())
		wantReadOnly := func(p *pod) {
			t.Helper()
			check(t, p.publish())
			p.wantRead("content")
			if p.write("changed") == nil {
				t.Errorf("%s is writable", p.path)
			}
		}
		wantReadOnly(reader.start())
		reader.readOnly = false
		wantCode(t, "publish writable at the same path", reader.publish(), codes.AlreadyExists)
		reader.stop()

		c.mode = readMany
		for _, p := range []*pod{node1.schedule(c, node1).start(), node1.schedule(c, node2).start()} {
			wantReadOnly(p)
			p.stop()
		}
	}
}

func testSharedRaw(t *testing.T, node1, node2 *driver) {
	c := node1.create(claim{name: "shared", fs: raw, mode: many})
	p1, p2 := node1.schedule(c, node1).start(), node1.schedule(c, node2).start()
	check(t, p1.write("from 1"))
	p2.wantRead("from 1")
	check(t, p2.write("from 2"))
	p1.wantRead("from 2")
	p1.expand(32)
	p1.wantAtLeast(32)

	check(t, node1.revoke(c, node1.nodeID))
	if p1.write("after the revocation") == nil {
		t.Error("a node wrote without a grant")
	}
	p2.wantRead("from 2")
	// The old pod's path still names its device, so that device must not serve another volume.
	other := node1.schedule(node1.create(claim{name: "other", fs: raw}), node1).start()
	if p1.write("astray") == nil {
		t.Error("the old pod wrote to another volume")
	}
	check(t, p2.write("still from 2"))
	other.stop()
	p1.stop()
	p2.stop()
}

// The first node never learns that the volume was away, and must not reuse its mount.
func testReturn(t *testing.T, node1, node2 *driver) {
	c := node1.create(claim{name: "returns"})
	old := node1.schedule(c, node1).start()
	check(t, node1.revoke(c, node1.nodeID))
	away := node1.schedule(c, node2).start()
	check(t, away.write("written elsewhere"))
	away.stop()
	back := node1.schedule(c, node1)
	wantCode(t, "publish the old mount", back.publish(), codes.FailedPrecondition)
	wantCode(t, "stage below the old pod", back.stage(), codes.FailedPrecondition)
	check(t, old.unpublish())
	back.start().wantRead("written elsewhere")
	wantCode(t, "a late request with the old grant", old.stage(), codes.FailedPrecondition)

	t.Log("a renamed volume is found again")
	must(node1.rig.admin.Rename(t.Context(), volumeName(c.name), client.RenameRequest{To: "renamed"}))(t)
	check(t, back.unpublish())
	check(t, back.unstage())
	check(t, back.start().write("renamed"))
	back.stop()
}

func testUnknownData(t *testing.T, node1, _ *driver) {
	c := node1.create(claim{name: "unknown"})
	node1.rig.write(c, []byte("precious"))
	p := node1.schedule(c, node1)
	wantCode(t, "stage as ext4", p.stage(), codes.FailedPrecondition)
	p.VolumeContext, p.secrets = map[string]string{encryptionKey: luks}, map[string]string{passphraseKey: "x"}
	wantCode(t, "stage with encryption", p.stage(), codes.FailedPrecondition)
	node1.rig.wantData(c, []byte("precious"))

	t.Log("the data is encrypted")
	must(node1.machine.call("Run", "modprobe", "dm-crypt"))(t)
	c = node1.create(claim{name: "unknown-encrypted", mib: 32, fs: raw, parameters: map[string]string{encryptionKey: luks}})
	secrets := p.secrets
	p = node1.schedule(c, node1)
	p.secrets = secrets
	check(t, p.start().write("precious"))
	check(t, p.unpublish())
	check(t, p.unstage())
	c.fs = "ext4"
	wantCode(t, "stage the decrypted device as ext4", p.stage(), codes.FailedPrecondition)
	c.fs = raw
	p.start().wantRead("precious")
	p.stop()
}

// Without this the pod could never be deleted.
func testRemoved(t *testing.T, node1, _ *driver) {
	p := node1.schedule(node1.create(claim{name: "removed"}), node1).start()
	check(t, p.write("before"))
	must(node1.rig.admin.Remove(t.Context(), volumeName(p.name), client.RemoveRequest{Disconnect: true, NoMajority: true}))(t)
	if p.write("after") == nil {
		t.Error("a write to a removed volume succeeded")
	}
	// The kernel can fail the write before the driver has noted that the device is lost.
	await(t, "the statistics are refused", func() error {
		if err := errOf(p.stats()); status.Code(err) != codes.FailedPrecondition {
			return fmt.Errorf("got %v, want FailedPrecondition", err)
		}
		return nil
	})
	p.stop()
}
