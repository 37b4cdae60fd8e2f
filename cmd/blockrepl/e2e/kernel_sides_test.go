package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// A copy is cut off from the other copy, the witness and the client, and is promoted by mistake. When the
// network heals, the mounted file system must never reach the side that lacks its writes. It resumes on its
// own side, at the latest when the operator chooses that side.
func TestKernelClientStaysOnItsSide(t *testing.T) {
	r := startRig(t, "new", setup{size: "64MiB", servers: []string{"a", "b"}, witness: "c", onDegraded: "majority"})
	v := r.m.mount(volumeName, "ext4")
	r.m.awaitSteps()
	a, b := r.c.server("a"), r.c.server("b")
	if r.c.master() != a {
		r.c.promote(a)
	}
	r.n.unplug(b.id)
	r.m.awaitSteps() // without b
	r.m.run("cd %s && for i in $(seq 50); do echo $i >kept$i; done && sync -f .", v.dir)
	there := append(r.n.prefix(b.id)[1:], program)
	tool(t, "ip", append(there, "volume", "promote", volumeName, "--old-master-dead", "--admin", b.admin)...)
	r.n.plug(b.id)
	for _, s := range []*server{a, b} {
		r.c.awaitVolume(s, soon, "names the split brain", func(v *client.VolumeStatus) bool { return v.State == client.StateSplitBrain })
	}
	resolved := a.command("volume", "resolve", volumeName, "--winner", a.id)
	// TCP may still back off towards b. Each refusal has waited for b, and says to repeat the command.
	for until := time.Now().Add(soon); strings.Contains(resolved.stderr, "type the same command again") && time.Now().Before(until); {
		resolved = a.command("volume", "resolve", volumeName, "--winner", a.id)
	}
	wantExit(t, resolved, 0)
	r.m.awaitSteps()
	if lost := r.m.run(`echo 3 >/proc/sys/vm/drop_caches; cd %s
		for i in $(seq 50); do [ "$(cat kept$i 2>/dev/null)" = $i ] || echo kept$i; done`, v.dir); lost != "" {
		t.Fatalf("these files were fsynced, and are gone: %v", strings.Fields(lost))
	}
	r.m.unharmed()
	r.awaitHealthy()
	r.m.unmount(v)
	r.c.leave(r.c.server("c")) // has no image
	r.c.finish()
}
