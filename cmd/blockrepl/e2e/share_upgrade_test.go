package e2e

import (
	"testing"
)

// TestShareHandoverWithThePreviousRelease passes shares between a gateway of that release and a new one. One lock belongs
// to an idle client, which notices a takeover only when it renews its lease.
func TestShareHandoverWithThePreviousRelease(t *testing.T) {
	inShareRig(t, "new", setup{}, func(rig *shareRig) {
		previous := releasedProgram(t, previousCommit)
		older := rig.bootHost()
		newer := rig.bootHost()
		rig.m = rig.bootClient(1)
		idle := rig.bootClient(2)
		r := &takeoverTrial{shareRig: rig, rival: rig.bootClient(3), shares: []string{"files", "vm1"}}
		older.startGatewayOf(previous)
		r.dir = r.useNFS("64MiB")
		r.disk = r.useISCSI("64MiB")
		r.lockAndReserve()
		r.writeAndCompare()
		r.connect(idle, "files")
		idle.run("flock %s/idle sh -c ': >/run/locked; exec sleep infinity' >/dev/null 2>&1 & until [ -e /run/locked ]; do sleep 0.2; done", r.dir)
		step := func(what string, next *gatewayHost, act func()) {
			t.Log(what)
			r.takeOver(next, act)
			if got := r.m.run("flock --nonblock --conflict-exit-code 7 %s/idle true; echo $?", r.dir); got != "7\n" {
				t.Fatalf("another client tries the idle client's lock, and gets %q", got)
			}
		}

		newer.startGateway()
		step("a move to the new gateway", newer, func() { r.moveTo(newer) })
		step("a move back", older, func() { r.moveTo(older) })
		step("the old gateway crashes", newer, func() { older.endGateway("KILL") })
		older.startGateway()
		r.moveTo(newer)
		step("the new gateway crashes", older, func() { newer.endGateway("KILL") })
		newer.startGateway()
		r.moveTo(older)
		step("the old gateway is upgraded", newer, func() {
			older.endGateway("TERM")
			older.startGatewayOf(program)
		})
		step("the upgrade is undone", older, func() {
			older.endGateway("TERM")
			older.startGatewayOf(previous)
			r.moveTo(older)
		})
	})
}

func (h *gatewayHost) startGatewayOf(program string) {
	h.t.Helper()
	h.run("ln -sf %s /usr/local/bin/blockrepl", program)
	h.startGateway()
}
