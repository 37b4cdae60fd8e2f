package commands

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/capacity"
)

func TestNearlyFullDiskWarnsButKeepsTheExitStatus(t *testing.T) {
	s := clusterOf(1, false)
	for i := range s.Servers {
		s.Servers[i].Disks = []client.DiskStatus{{Name: "data", State: client.DiskOK, Store: "one", DiskSpace: client.DiskSpace{SizeBytes: 100 << 30, FreeBytes: 10 << 30}}}
	}
	s.Capacity = capacity.Of(&client.ClusterStatus{Servers: s.Servers})
	addr := adminServer(t, answering(s))
	for args, want := range map[string]string{"status": "90% of 100 GiB used", "server list": "90% of 100 GiB used", "disk list": "share their space"} {
		code, out, errs := runHere(t, append(strings.Fields(args), "--admin", addr)...)
		if code != term.ExitOK || !strings.Contains(out, want) || !strings.Contains(out, "warning: disk a/data is 90% full") {
			t.Errorf("%s: exit %d, want 0, %q and a warning:\n%s%s", args, code, want, out, errs)
		}
	}
}
