package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
)

// gatewayTraces lists all that a gateway makes on its host.
const gatewayTraces = `ip -oneline address | awk '{print $2, $4}' | grep -v fe80; ip rule; ls /run/blockrepl-shares
	cat /sys/block/nbd*/backend 2>/dev/null; grep blockrepl-shares /proc/mounts; find /sys/kernel/config/target -name 'iqn.*' -o -name 'iblock_*' 2>/dev/null
	ls /sys/class/net | grep share; /sbin/tc qdisc | grep clsact; find /sys/kernel/config/nvmet -mindepth 2 -maxdepth 2 2>/dev/null
	grep -sv '^0$' /sys/block/nbd*/bdi/strict_limit /sys/block/nbd*/bdi/min_ratio; grep -sv '^100$' /sys/block/nbd*/bdi/max_ratio; true`

// TestShareServeCleansUpAfterItself runs one gateway with the capabilities of its unit, and with a client on its own host.
func TestShareServeCleansUpAfterItself(t *testing.T) {
	guesttest.Campaign(t)
	r := startRig(t, "new", setup{size: "64MiB", onDegraded: "majority"})
	r.create("vol1", "64MiB")
	server := r.c.servers[0]
	serve := fmt.Sprintf("setpriv --no-new-privs --bounding-set %s blockrepl share serve --admin %s --nbd %s",
		unitCapabilities(t, "blockrepl-shares.service"), server.admin, server.nbd)
	defer func() {
		if t.Failed() {
			t.Log(r.m.try("cat /run/gateway.log; " + gatewayTraces))
		}
	}()
	start := func() {
		r.m.run(`rm -f /run/gateway.status; (%s & echo $! >/run/gateway.pid; wait $!; echo $? >/run/gateway.status) >>/run/gateway.log 2>&1 &`, serve)
	}
	end := func(signal string) string {
		return strings.TrimSpace(r.m.run("kill -%s $(cat /run/gateway.pid); until [ -s /run/gateway.status ]; do sleep 0.05; done; cat /run/gateway.status", signal))
	}
	r.m.run("%s --clean-up", serve)
	before := r.m.run("%s", gatewayTraces)
	wantNoTraces := func() {
		t.Helper()
		r.c.await(fsRecovery, "the gateway has left nothing", func() (bool, string) {
			after := r.m.run("%s", gatewayTraces)
			return after == before, after
		})
	}

	start()
	files := r.n.subnet + "200"
	for _, words := range [][]string{
		{"vol0", "--nfs", "--address", files + "/24", "--allow", r.n.subnet + "0/24"},
		{"vol1", "--iscsi", "--address", r.n.subnet + "201/24", "--initiator", "iqn.2026-01.test:client"},
	} {
		words = append([]string{"share", "create"}, words...)
		r.c.await(fsRecovery, "the gateway has reported", func() (bool, string) {
			result := server.command(append(words, "--dry-run")...)
			return result.code == 0, fmt.Sprint(result)
		})
		wantExit(t, server.command(words...), 0)
	}
	for _, flags := range []string{"", "--clean-up"} {
		if out, err := r.m.try(serve + " " + flags); err == nil || err.Error() != "exit status 3" {
			t.Errorf("a second gateway %s: got %v, want exit status 3: %s", flags, err, out)
		}
	}
	r.m.run("mkdir /fs/files; mount -t nfs4 %s:/ /fs/files && echo first >/fs/files/note && sync /fs/files/note", files)

	end("KILL")
	r.m.run("%s --clean-up", serve)
	wantNoTraces()
	start()
	r.m.run("echo second >>/fs/files/note && sync /fs/files/note")

	end("KILL") // now the next start cleans up
	start()
	if got := r.m.run("echo third >>/fs/files/note && sync /fs/files/note && cat /fs/files/note && umount /fs/files"); got != "first\nsecond\nthird\n" {
		t.Errorf("the file holds %q", got)
	}
	if status := end("TERM"); status != "0" {
		t.Errorf("after SIGTERM the exit status is %s", status)
	}
	wantNoTraces()
	r.c.finish()
}
