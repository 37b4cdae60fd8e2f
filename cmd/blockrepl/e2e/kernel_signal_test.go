package e2e

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestKernelWriteSurvivesSignals interrupts a writer with signals while its server hangs, and then restarts the
// server. attach has only the capabilities of its unit.
func TestKernelWriteSurvivesSignals(t *testing.T) {
	inCampaign(t)
	need(t, "setpriv")
	functions, err := filepath.Abs("testdata/kernel/signal.sh")
	if err != nil {
		t.Fatal(err)
	}
	m := newNetwork(t).boot(new(cluster), "new", "host1")
	for _, step := range []struct{ name, script string }{
		{"Start", "sysctl_set core/wmem_max 65536; sysctl_set ipv4/tcp_notsent_lowat 16384; serve"},
		{"UnixSocket", "attach nbd0 unix:/run/nbd.sock; interrupt nbd0; blockrepl detach /dev/nbd0"},
		{"TCP", "attach nbd1 127.0.0.1:10809; interrupt nbd1"},
		{"AfterARestartOfAttach", `kill -9 "$(cat /run/nbd1.pid)"; attach nbd1 127.0.0.1:10809
			[ "$(cat /sys/block/nbd1/queue/io_timeout)" = 1000 ]
			interrupt nbd1; await grep -x 200 /sys/block/nbd1/queue/io_timeout`},
	} {
		out, err := m.try("CAPS=" + unitCapabilities(t, "blockrepl-attach@.service") + "; . " + functions + "\n" + step.script)
		if err != nil {
			logs, _ := m.try("tail /run/*.log; dmesg | tail")
			t.Fatalf("%s: %v\n%s\n%s", step.name, err, out, logs)
		}
		t.Log(step.name, out)
	}
}

// unitCapabilities returns the bounding set of a systemd unit as an argument of setpriv.
func unitCapabilities(t *testing.T, unit string) string {
	t.Helper()
	return unitSetting(t, unit, "CapabilityBoundingSet")
}

// unitSetting returns any list of capabilities in a systemd unit as an argument of setpriv.
func unitSetting(t *testing.T, unit, key string) string {
	t.Helper()
	line := regexp.MustCompile(`(?m)^` + key + `=(.+)$`).FindStringSubmatch(readIfThere("../../../deploy/systemd/" + unit))
	if line == nil {
		t.Fatalf("%s has no %s", unit, key)
	}
	return "-all" + strings.NewReplacer("cap_", ",+", " ", "").Replace(strings.ToLower(line[1]))
}

func TestUnitsAllowAttachToForceASendBuffer(t *testing.T) {
	for _, unit := range []string{"blockrepl-attach@.service", "blockrepl-docker.service", "blockrepl-shares.service"} {
		if caps := unitCapabilities(t, unit); !strings.Contains(caps, "+net_admin") {
			t.Errorf("%s lacks CAP_NET_ADMIN: %s", unit, caps)
		}
	}
}
