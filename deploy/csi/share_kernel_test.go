package main

import (
	"bytes"
	"fmt"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/deploy/csi/settle"
	"google.golang.org/grpc/codes"
)

// shareRig is two machines that mount shares through the Services of a fake Kubernetes.
type shareRig struct {
	*rig
	api                      *servicesAPI
	controller, node1, node2 *driver
}

func TestSharesOnTwoNodes(t *testing.T) {
	if os.Getenv("BLOCKREPL_CAMPAIGN") != "1" {
		t.Skip("`make kernel` runs it")
	}
	if ranIsolated(t) {
		return
	}
	const router = "10.0.1.1"
	r := &shareRig{rig: startRig(t, "abc", time.Minute)}
	m1 := r.boot(1)
	m2 := r.boot(2)
	r.api = startServicesAPI(t, router)
	r.api.nextAddress = func() string { return router }
	r.driverEnv = r.api.env
	r.controller = r.startController("c", "--shares", sharesNamespace)
	start := func(m *machine, server, name string) *driver {
		must(m.script("ip route add default via $1; modprobe dm-crypt", m.subnet+"1"))(t)
		return m.startNode(r.rig, server, name, "--shares", sharesNamespace, "--addresses", m.subnet+"2")
	}
	r.node1 = start(m1, "a", "node1")
	r.node2 = start(m2, "b", "node2.example.com")
	for _, test := range []struct {
		name string
		run  func(t *testing.T)
	}{
		{"Life", r.testLife}, {"Encrypted", r.testEncrypted}, {"LostShareFailsItsRequests", r.testLost},
		{"UpgradeLetsTheShareSettle", r.testUpgrade}, {"Shutdown", r.testShutdown},
	} {
		passed := t.Run(test.name, func(sub *testing.T) {
			r.reportTo(sub)
			test.run(sub)
			r.wantNodes(nil)
			for _, m := range []*machine{m1, m2} {
				m.wantNoDevices(sub)
				must(m.script(`! grep nfs /proc/mounts && ! ls /run/blockrepl-csi/keys/*`))(sub)
			}
		})
		if r.reportTo(t); !passed {
			return
		}
	}
}

func (r *shareRig) reportTo(t *testing.T) {
	r.t = t
	for _, d := range []*driver{r.controller, r.node1, r.node2} {
		d.t = t
	}
}

// schedule publishes a claim to its first node.
func (r *shareRig) schedule(c *claim, node *driver) *pod {
	p := r.controller.schedule(c, node)
	r.api.proxy(r.t, p.grant)
	return p
}

func (r *shareRig) gatewayOf(p *pod) *driver {
	if r.api.endpoint(p.grant[serialKey]) == r.node1.machine.subnet+"2" {
		return r.node1
	}
	return r.node2
}

func (r *shareRig) testLife(t *testing.T) {
	c := r.controller.create(claim{name: "files", mib: 32, mode: many})
	writer := r.schedule(c, r.node1).start()
	check(t, writer.start().write("from one"))

	t.Log("neither a node without a pod can mount the share, nor a program on a node with one")
	// The Service gets a second address, because Linux would use the driver's connection for a mount of the first.
	second := netip.AddrPortFrom(netip.MustParseAddr(r.node2.machine.subnet+"1"), netip.MustParseAddrPort(writer.grant[addressKey]).Port())
	r.api.proxy(t, map[string]string{serialKey: writer.grant[serialKey], addressKey: second.String()})
	options, _ := nfsOptions(second, []string{"ro"})
	for _, node := range []*driver{r.node1, r.node2} {
		_, err := node.machine.script(`timeout -s KILL 60 mount -i -t nfs4 -o $1 stranger:/ /fs`, options)
		check(t, wantText(fmt.Sprint(err), "exit status 32"))
	}

	reader := r.controller.schedule(c, r.node2)
	reader.readOnly = true
	reader.start().wantRead("from one")
	if reader.write("from two") == nil {
		t.Fatal("a read-only pod can write")
	}

	t.Log("the gateway's driver crashes")
	r.gatewayOf(writer).restart()
	check(t, writer.write("after a crash"))
	reader.wantRead("after a crash")

	writer.expand(128)
	await(t, "the file system has grown", func() error {
		return errOf(r.node2.machine.script(`[ $(df -Pm $1 | awk 'NR > 1 { print $2 }') -gt 100 ]`, reader.path))
	})
	reader.wantAtLeast(100)
	wantCode(t, "delete a volume in use", r.controller.delete(c), codes.FailedPrecondition)
	wantCode(t, "unstage a published volume", reader.unstage(), codes.FailedPrecondition)

	t.Log("a ReadWriteOnce clone, and a ReadWriteMany clone of that")
	single := r.controller.schedule(r.controller.create(claim{name: "single", mib: 128, clone: c.VolumeId}), r.node2).start()
	single.wantRead("after a crash")
	check(t, single.write("alone"))
	single.stop()
	writer.stop()
	reader.stop()
	clone := r.schedule(r.controller.create(claim{name: "clone", mib: 128, mode: many, clone: single.VolumeId}), r.node1).start()
	clone.wantRead("alone")
	clone.stop()
	check(t, r.controller.delete(c))
}

func (r *shareRig) testEncrypted(t *testing.T) {
	const secret = "the payroll of this year"
	secrets := map[string]string{passphraseKey: "correct horse"}
	c := r.controller.create(claim{name: "encrypted", mib: 32, mode: many, parameters: map[string]string{encryptionKey: luks}})
	first := r.schedule(c, r.node2)
	wantCode(t, "stage without a passphrase", first.stage(), codes.InvalidArgument)
	first.secrets = secrets
	check(t, first.start().write(secret))
	if r.gatewayOf(first) != r.node2 {
		t.Fatal("a node without a pod is the gateway")
	}
	r.node2.restart()
	first.expand(96)
	await(t, "the file system has grown", func() error {
		return errOf(r.node2.machine.script(`[ $(df -Pm $1 | awk 'NR > 1 { print $2 }') -gt 60 ]`, first.path))
	})

	t.Log("the gateway's pod leaves")
	second := r.controller.schedule(c, r.node1)
	second.secrets = secrets
	second.start()
	first.stop()
	await(t, "the share has moved", func() error { return wantText(r.gatewayOf(second).nodeID, r.node1.nodeID) })
	second.wantRead(secret)
	second.stop()
	if data := r.read(c, 96*mib); !bytes.HasPrefix(data, []byte("LUKS")) || bytes.Contains(data, []byte(secret)) {
		t.Error("the servers hold plain text")
	}
}

func (r *shareRig) testLost(t *testing.T) {
	p := r.schedule(r.controller.create(claim{name: "lost", mode: many}), r.node1).start()
	check(t, p.write("before"))
	check(t, r.controller.revoke(p.claim, r.node1.nodeID))
	if p.write("after") == nil {
		t.Fatal("a node can write after the volume was unpublished from it")
	}
	wantCode(t, "stage with the old grant", p.stage(), codes.FailedPrecondition)
	p.stop()
}

func (r *shareRig) testUpgrade(t *testing.T) {
	p := r.schedule(r.controller.create(claim{name: "upgraded", mode: many}), r.node1).start()
	share := func() client.ShareStatus { return must(r.admin.Shares(t.Context()))(t).Shares[0] }
	for _, upgrade := range []bool{true, false} {
		status := object{"desiredNumberScheduled": 2, "updatedNumberScheduled": 2}
		if upgrade {
			status["updatedNumberScheduled"] = 0
		}
		r.api.change(func(objects map[string]object) { objects["daemonsets/"+driverSet] = object{"status": status} })
		from := r.gatewayOf(p)
		await(t, "the other gateway is ready", func() error { return wantText(fmt.Sprint(len(new(share()).Able())), "2") })
		must(r.admin.MoveShare(t.Context(), share().Volume, client.MoveShareRequest{}))(t)
		to := r.node1
		if from == r.node1 {
			to = r.node2
		}
		taken := share().Since
		logged := len(to.output())
		to.stop()
		if atStop := to.output()[logged:]; bytes.Contains(atStop, []byte("the upgrade waits")) != upgrade {
			t.Errorf("the driver must wait in an upgrade, and only then. It has logged, with upgrade=%t:\n%s", upgrade, atStop)
		}
		check(t, p.write("after a restart"))
		const clocksDiffer = 3 * time.Second // at most, between the two machines
		if kept := share().Since.Sub(taken); upgrade && kept < settle.Time-clocksDiffer {
			t.Errorf("an upgrade has moved the share after %v", kept)
		}
		to.start()
		to.awaitUp()
	}
	p.stop()
}

func (r *shareRig) testShutdown(t *testing.T) {
	m := r.node1.machine
	bystander := m.container(t, "true")
	p := r.schedule(r.controller.create(claim{name: "busy", mode: many}), r.node1).start()
	user := m.container(t, "exec 3>"+p.path+"/late; echo cached >&3")
	must(m.script(`mkdir -p /run/fake; printf '#!/bin/sh\necho stopping\n' >/run/fake/systemctl; chmod +x /run/fake/systemctl
		PATH=/run/fake:$PATH blockrepl detach --at-shutdown`))(t)
	if m.runs(user) || !m.runs(bystander) {
		t.Errorf("the user runs: %t; the bystander runs: %t", m.runs(user), m.runs(bystander))
	}
	must(m.script(`kill $1`, bystander))(t)
	p.stop()
	if !bytes.Contains(r.read(p.claim, 16*mib), []byte("cached\n")) {
		t.Error("the container's last write is lost")
	}
}
