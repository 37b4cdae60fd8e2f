package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
)

// The tests of shares run the whole product, with the commands and the addresses of docs/shares/shares.md. A host is a server and
// a machine that runs its gateway. The servers' network also carries the test's commands. The clients' network is a second
// bridge, at each machine's vec1.

const (
	initiatorName = "iqn.2026-01.com.example:host1"
	chapSecret    = "f00dfacec0ffee42"
	nvmeHostName  = "nqn.2026-01.com.example:db1"
	nvmeKey       = "DHHC-1:00:ia6zGodOr4SEG0Zzaw398rpY0wqipUWj4jWjUh4HWUz6aQ2n:"
)

// shareRig is a rig whose machine is a client of shares.
type shareRig struct {
	*rig
	kernel   string
	hosts    []*gatewayHost
	machines []*machine // of the hosts and the clients
	secrets  string     // the directory that stands for /root in commands
	admin    *server    // takes the commands
}

type gatewayHost struct {
	*machine
	server *server
	own    string // its address on the clients' network
	clean  string // the output of gatewayTraces while it serves no share
	hangs  bool
}

// inShareRig runs body in a network of its own, with three servers that have default settings and no machine.
func inShareRig(t *testing.T, kernel string, o setup, body func(*shareRig)) {
	guesttest.Campaign(t)
	kernelDir(t, kernel)
	t.Setenv("BLOCKREPL_PROGRAM", program)
	guesttest.Isolate(t, func() {
		o.onDegraded = "majority"
		r := &shareRig{rig: startRigServers(t, o), kernel: kernel, secrets: t.TempDir()}
		r.admin = r.c.servers[0]
		tool(t, "ip", "link", "add", "clients", "up", "type", "bridge")
		for name, text := range map[string]string{"vm1.chap": "vm1 " + chapSecret, "db.key": nvmeKey} {
			if err := os.WriteFile(filepath.Join(r.secrets, name), []byte(text+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		defer func() {
			if t.Failed() {
				r.logMachines()
			}
		}()
		body(r)
	})
}

// cable returns the port of the clients' bridge that leads to a machine.
func cable(name string) string { return "to-" + name }

func (r *shareRig) boot(name string, options ...string) *machine {
	r.t.Helper()
	tool(r.t, "ip", "tuntap", "add", cable(name), "mode", "tap")
	tool(r.t, "ip", "link", "set", cable(name), "master", "clients", "up")
	m := r.n.boot(r.c, r.kernel, name, append(options, "vec1:transport=tap,depth=64,gro=1,ifname="+cable(name))...)
	r.machines = append(r.machines, m)
	return m
}

// bootClient boots a client, which has 10.0.0.11 if it is number 1.
func (r *shareRig) bootClient(number int) *machine {
	r.t.Helper()
	m := r.boot(fmt.Sprint("client", number))
	m.run("ip address add 10.0.0.%d/24 dev vec1 && ip link set vec1 up", 10+number)
	return m
}

// bootHost boots the machine of the next server, and does not start its gateway.
func (r *shareRig) bootHost(options ...string) *gatewayHost {
	r.t.Helper()
	s := r.c.servers[len(r.hosts)]
	h := &gatewayHost{machine: r.boot(s.id, options...), server: s, own: fmt.Sprint("10.0.0.", len(r.hosts)+1)}
	r.hosts = append(r.hosts, h)
	h.joinClients()
	return h
}

func (r *shareRig) startGateways(count int) {
	r.t.Helper()
	for range count {
		h := r.bootHost()
		h.startGateway()
		h.clean = h.run("%s", gatewayTraces)
	}
}

// joinClients puts the host's address on a bridge, because that loses its carrier when its only port goes down.
func (h *gatewayHost) joinClients() {
	h.t.Helper()
	h.run("set -e; ip link add lan up type bridge; ip link set vec1 master lan up; ip address add %s/24 dev lan", h.own)
}

func (h *gatewayHost) startGateway() {
	h.t.Helper()
	h.run(`rm -f /run/gateway.status; echo started >>/run/gateway.log
		(setpriv --no-new-privs --bounding-set %s blockrepl share serve --admin %s --nbd %s &
			echo $! >/run/gateway.pid; wait $!; echo $? >/run/gateway.status) >>/run/gateway.log 2>&1 &
		until tac /run/gateway.log | sed /^started/q | grep -q 'reports to its server'; do [ ! -s /run/gateway.status ] || exit 1; sleep 0.2; done`,
		unitCapabilities(h.t, "blockrepl-shares.service"), h.server.admin, h.server.nbd)
}

func (h *gatewayHost) signalGateway(signal string) {
	h.t.Helper()
	h.run("read pid </run/gateway.pid; kill -%s $pid", signal)
}

// endGateway returns the gateway's exit status.
func (h *gatewayHost) endGateway(signal string) string {
	h.t.Helper()
	h.signalGateway(signal)
	return strings.TrimSpace(h.run("until [ -s /run/gateway.status ]; do sleep 0.2; done; cat /run/gateway.status"))
}

// awaitClean waits until nothing of any share is left on the host.
func (h *gatewayHost) awaitClean() {
	h.t.Helper()
	h.c.await(fsRecovery, "gateway "+h.name+" has left nothing", func() (bool, string) {
		traces := h.run("%s", gatewayTraces)
		return traces == h.clean, traces
	})
}

func (r *shareRig) logMachines() {
	for _, m := range r.machines {
		if m.process != nil {
			_ = m.process.Signal(resume) // the test may have failed while it hangs
			out, err := m.try("tail -n 40 /run/gateway.log 2>/dev/null; dmesg | tail -n 15")
			m.t.Logf("machine %s: %v\n%s", m.name, err, out)
		}
	}
}

// try runs a line that begins with "blockrepl", with the program that the server runs.
func (r *shareRig) try(format string, args ...any) outcome {
	r.t.Helper()
	line := strings.ReplaceAll(fmt.Sprintf(format, args...), "/root/", r.secrets+"/")
	return r.admin.ownCommand(strings.Fields(line)[1:]...)
}

// must is like try, but wants the exit status 0, and returns the output.
func (r *shareRig) must(format string, args ...any) string {
	r.t.Helper()
	o := r.try(format, args...)
	wantExit(r.t, o, 0)
	return o.stdout
}

func (r *shareRig) status(share string) (status client.ShareStatus) {
	r.t.Helper()
	if o := r.try("blockrepl share show %s --json", share); json.Unmarshal([]byte(o.stdout), &status) != nil {
		r.t.Fatal(o)
	}
	return status
}

// awaitShare waits until a share is served, and its status satisfies ok.
func (r *shareRig) awaitShare(share, what string, ok func(*client.ShareStatus) bool) {
	r.t.Helper()
	r.c.await(fsRecovery, "share "+share+": "+what, func() (bool, string) {
		status := r.status(share)
		return status.State == client.ShareServed && ok(&status), fmt.Sprintf("%+v", status)
	})
}

// awaitAble waits until all hosts that run could serve a share.
func (r *shareRig) awaitAble(share string) {
	r.t.Helper()
	r.awaitShare(share, "all gateways could serve it", func(s *client.ShareStatus) bool { return len(s.Able()) == len(r.hosts) })
}

func (r *shareRig) holder(share string) *gatewayHost {
	r.t.Helper()
	r.awaitAble(share)
	name := r.status(share).Gateway
	return r.hosts[slices.IndexFunc(r.hosts, func(h *gatewayHost) bool { return h.name == name })]
}

// connect types on a client what `share show` says. An NFS share is mounted at /fs/NAME.
func (r *shareRig) connect(m *machine, share string) {
	r.t.Helper()
	_, lines, found := strings.Cut(r.must("blockrepl share show %s", share), "on a Linux client, as root:\n")
	if !found {
		r.t.Fatalf("share show %s names no commands", share)
	}
	filled := strings.NewReplacer(" USER", " vm1", " SECRET", " "+chapSecret, " KEY", " "+nvmeKey, " /mnt", " /fs/"+share)
	for line := range strings.Lines(lines) {
		if words := strings.Fields(line); len(words) > 0 && slices.Contains([]string{"mount", "iscsiadm", "nvme"}, words[0]) {
			m.run("mkdir -p /fs/%s; %s", share, filled.Replace(line))
		}
	}
}

func (m *machine) startInitiator(name string) {
	m.t.Helper()
	m.run(`set -e; modprobe -a iscsi_tcp sd_mod; mkdir -p /run/lock/iscsi; echo InitiatorName=%s >/etc/iscsi/initiatorname.iscsi
		iscsid -f >/run/iscsid.log 2>&1 &
		until grep -q ISCSIADM /proc/net/unix; do sleep 0.1; done`, name)
}

func (m *machine) prepareNVMe() {
	m.t.Helper()
	m.run("set -e; modprobe nvme-tcp; mkdir -p /etc/nvme; echo %s >/etc/nvme/hostnqn; cat /proc/sys/kernel/random/uuid >/etc/nvme/hostid", nvmeHostName)
}

func (m *machine) awaitDevice(device string) string {
	m.t.Helper()
	m.run("until dd if=%s of=/dev/null count=1 2>/dev/null; do sleep 0.1; done", device)
	return device
}

// The next functions create a share, connect the rig's client, and return the share's directory or device there.

func (r *shareRig) useNFS(size string) string {
	r.t.Helper()
	r.must("blockrepl volume create files %s", size)
	r.must("blockrepl share create files --nfs --address 10.0.0.200/24 --allow 10.0.0.0/24")
	r.connect(r.m, "files")
	return "/fs/files"
}

func (r *shareRig) useISCSI(size string) string {
	r.t.Helper()
	r.must("blockrepl volume create vm1 %s", size)
	r.must("blockrepl share create vm1 --iscsi --address 10.0.0.201/24 --initiator %s --chap-file /root/vm1.chap", initiatorName)
	r.m.startInitiator(initiatorName)
	r.connect(r.m, "vm1")
	return r.m.awaitDevice("/dev/sda")
}

func (r *shareRig) useNVMe(size string) string {
	r.t.Helper()
	return r.useNVMeWith(size, "--dhchap-file /root/db.key")
}

func (r *shareRig) useNVMeWith(size, flags string) string {
	r.t.Helper()
	r.must("blockrepl volume create db %s", size)
	r.must("blockrepl share create db --nvme --address 10.0.0.202/24 --initiator %s %s", nvmeHostName, flags)
	r.m.prepareNVMe()
	r.connect(r.m, "db")
	return r.m.awaitDevice("/dev/nvme0n1")
}
