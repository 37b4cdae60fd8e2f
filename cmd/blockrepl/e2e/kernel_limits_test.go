package e2e

import (
	"strings"
	"testing"
)

// TestKernelQueueWaitsForALimit keeps eight seconds of requests in flight, which is more than the kernel's timeout.
// No write may fail. Which server attach uses is not checked, since a busy host can miss a probe.
func TestKernelQueueWaitsForALimit(t *testing.T) {
	inCampaign(t)
	r := startRig(t, "new", setup{size: "64MiB", onDegraded: "majority"})
	wantExit(t, r.c.master().command("volume", "set", volumeName, "bandwidth=2MiB"), 0)
	const load = `pids=; for i in $(seq 16); do dd if=/dev/zero of=/dev/%[1]s bs=1M seek=$((2*i)) count=2 oflag=direct 2>/dev/null & pids="$pids $!"; done
		for pid in $pids; do wait $pid || exit 1; done; cat /run/%[1]s.log`

	r.m.attach("nbd0", volumeName)
	t.Log(r.m.run(load, "nbd0"))
	r.m.endAttach("nbd0")

	r.m.attach("nbd1", volumeName, "--connections", "2")
	log := r.m.run(load, "nbd1")
	if t.Log(log); !strings.Contains(log, "the kernel's timeout of /dev/nbd1") {
		t.Error("attach kept the timeout that cuts its connections")
	}
	r.m.endAttach("nbd1")
}
