package e2e

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
)

// TestShareRefusesBadInputAndHidesSecrets wants each refusal to name its cause, and to change nothing.
func TestShareRefusesBadInputAndHidesSecrets(t *testing.T) {
	inShareRig(t, "new", setup{}, func(r *shareRig) {
		const (
			files = "blockrepl share create vol0 --nfs --allow 10.0.0.0/24 --address "
			disk  = "blockrepl share create vol0 --iscsi --chap-file /root/vm1.chap --initiator " + initiatorName + " --address "
		)
		wantExit(t, r.try(files+"10.0.0.200/24"), 3, "no gateway runs", "blockrepl-shares")
		r.startGateways(1)
		r.m = r.bootClient(1)
		h := r.hosts[0]
		refused := func(line string, code int, says ...string) {
			t.Helper()
			o := r.try("%s", line)
			t.Logf("%s\n%s", line, o.stderr)
			wantExit(t, o, code, says...)
			wantExit(t, r.try("blockrepl share list"), 0, "no shares")
			h.awaitClean()
		}
		r.m.run("ip address add 10.0.0.12/24 dev vec1")
		refused(files+"10.0.0.11/24", 3, "10.0.0.11", "in use")
		r.m.run("echo 1 >/proc/sys/net/ipv4/icmp_echo_ignore_all")
		refused(disk+"10.0.0.12/24", 3, "10.0.0.12", "in use")
		refused(disk+"10.0.0.1/24", 3, "10.0.0.1", "in use")
		refused(files+"10.9.0.200/24", 3, "no address in the network 10.9.0.0/24")
		refused("blockrepl share create vol0 --nfs --address 10.0.0.200/24", 2, "--allow")
		refused("blockrepl share create vol0 --iscsi --address 10.0.0.200/24", 2, "--initiator")
		// User-mode Linux has no such module.
		refused("blockrepl share create vol0 --nvme --address 10.0.0.200/24 --dhchap-file /root/db.key --initiator "+nvmeHostName, 3, "module nvmet", "is missing")
		h.run("rm $(which mkfs.ext4)")
		refused(files+"10.0.0.200/24", 3, "install the package e2fsprogs")
		h.run("ln -s mke2fs /usr/sbin/mkfs.ext4")

		writer, err := dial(r.admin, "client=stranger")
		if err != nil {
			t.Fatal(err)
		}
		if err := writer.write(40<<20, []byte(strings.Repeat("foreign!", blockBytes/8))); err != nil {
			t.Fatal(err)
		}
		refused(disk+"10.0.0.201/24", 3, "clients are attached", "stranger")
		writer.close()
		r.c.quiesce()
		before := tool(t, "sha256sum", r.admin.image())
		refused(files+"10.0.0.200/24", 3, "zeroes")
		if r.c.quiesce(); tool(t, "sha256sum", r.admin.image()) != before {
			t.Error("a refused share has changed the volume")
		}

		r.useISCSI("64MiB")
		wantExit(t, r.try(disk+"10.0.0.201/24"), 3, "in use by share vm1")
		r.m.run("iscsiadm -m node --logout; iscsiadm -m node -o update -n node.session.auth.password -v wrongwrongwrong")
		if _, err := r.m.try("iscsiadm -m node --login"); err == nil {
			t.Error("a client has logged in with a wrong secret")
		}
		r.must("blockrepl share set vm1 --chap-file /root/vm1.chap --initiator %s,iqn.2026-01.com.example:host2", initiatorName)
		report := filepath.Join(t.TempDir(), "report.tar.gz")
		r.must("blockrepl report --output %s --config %s --log-file %s", report, r.admin.conf, r.admin.log)
		texts := map[string]string{
			"the bug report":                           tool(t, "tar", "-xOzf", report),
			"the gateway's log":                        h.run("cat /run/gateway.log"),
			"the gateway's notes and the kernel's log": h.run("cat /run/blockrepl-shares/*/note.json; dmesg"),
		}
		for _, line := range []string{"share list", "share show vm1", "status", "events", "audit"} {
			texts[line] = r.try("blockrepl %s", line).String() + r.try("blockrepl %s --json", line).String()
		}
		for _, s := range r.c.servers {
			texts["the log of "+s.id] = readIfThere(s.log)
		}
		for name, text := range texts {
			if !strings.Contains(text, "vm1") || strings.Contains(text, chapSecret) || strings.Contains(text, nvmeKey[10:30]) {
				t.Errorf("%s has a secret, or does not name the share:\n%s", name, text)
			}
		}
	})
}

// TestShareUnitServesEveryKind runs the gateway's unit with all its restrictions, under systemd as the first process.
func TestShareUnitServesEveryKind(t *testing.T) {
	need(t, "systemctl")
	inShareRig(t, guesttest.QEMU, setup{}, func(r *shareRig) {
		h := r.bootHost("SYSTEMD=1")
		r.m = h.machine // so the clients run on the gateway's own host
		deploy, err := filepath.Abs("../../../deploy/systemd")
		if err != nil {
			t.Fatal(err)
		}
		h.run(`set -e; cp %s/blockrepl-shares.service /run/units; mkdir -p /etc/blockrepl /run/units/blockrepl-shares.service.d
			printf 'BLOCKREPL_ADMIN=%s\nBLOCKREPL_SHARES_NBD=%s\n' >/etc/blockrepl/shares
			printf '[Service]\nStandardOutput=append:/run/gateway.log\nWatchdogSec=12\n' >/run/units/blockrepl-shares.service.d/test.conf
			until systemctl daemon-reload; do sleep 0.5; done; systemctl start blockrepl-shares`, deploy, h.server.admin, h.server.nbd)
		h.clean = h.run("%s", gatewayTraces)
		show := func(property string) string {
			return strings.TrimSpace(h.run("systemctl show --value --property %s blockrepl-shares", property))
		}
		if status := h.run("cat /proc/%s/status", show("MainPID")); !strings.Contains(status, "Seccomp:\t2") {
			t.Errorf("the gateway has no filter of system calls:\n%s", status)
		}
		dir := r.useNFS("64MiB")
		targets := []string{dir + "/file", r.useISCSI("64MiB"), r.useNVMe("64MiB")}
		r.must("blockrepl volume create big 320MiB")
		r.must("blockrepl share create big --nfs --file-system xfs --address 10.0.0.203/24 --allow 10.0.0.0/24")
		r.must("blockrepl share remove big")
		for _, target := range targets {
			h.run("echo first | dd of=%s bs=4096 oflag=direct conv=sync,fsync", target)
		}
		r.must("blockrepl volume resize files 128MiB")
		h.run(`until [ "$(df -m --output=size %s | tail -n 1)" -gt 100 ]; do sleep 0.5; done`, dir)
		if restarts := show("NRestarts"); restarts != "0" {
			t.Errorf("the unit has restarted %s times", restarts)
		}

		h.run("kill -STOP %s", show("MainPID"))
		h.run(`until [ "$(systemctl show --value --property NRestarts blockrepl-shares)" = 1 ]; do sleep 1; done; dmesg | grep 'Watchdog timeout'`)
		for _, target := range targets {
			h.run("dd if=%s bs=4096 count=1 iflag=direct | grep -a first", target)
		}
		r.awaitShare("db", "it has a client", func(s *client.ShareStatus) bool { return len(s.Clients) > 0 })
		h.run("set -e; umount %s; iscsiadm -m node --logout; nvme disconnect-all; systemctl stop blockrepl-shares", dir)
		if result := show("Result"); result != "success" {
			t.Errorf("the unit has ended with %s", result)
		}
		h.awaitClean()
	})
}
