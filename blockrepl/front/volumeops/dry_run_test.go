package volumeops_test

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func TestDryRunsCheckButChangeNothing(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Volume.Size = 8 << 20
		c.Start(0, 1, 2)
		c.AwaitLinks(1) // it places the new volumes
		c.Connect(0, "db1").Write(0, []byte("1"))
		c.Snapshot(0, "monday")
		name, before := c.Vol(0).Name(), uint64(c.Vol(0).State().Committed)
		for _, tt := range []struct {
			method, path, body string
			want               int
		}{
			{"PUT", "new?dry_run", `{"size_bytes":1048576,"history_seconds":86400}`, 200},
			{"PUT", name + "?dry_run", `{"size_bytes":1048576}`, 409},
			{"PATCH", name + "?dry_run", `{"size_bytes":16777216}`, 200},
			{"PATCH", name + "?dry_run", `{"size_bytes":1048576}`, 409},
			{"PUT", name + "/snapshots/tuesday?dry_run", "{}", 200},
			{"DELETE", name + "/snapshots/monday?dry_run", "", 200},
			{"PUT", name + "/snapshots/monday?dry_run", "{}", 409},
			{"POST", name + "/clones", `{"at":"monday","to":"new","dry_run":true}`, 200},
			{"POST", name + "/clones?wait", `{"at":"monday","to":"new","dry_run":true}`, 200},
			{"POST", name + "/clones?wait", `{"at":"tuesday","to":"new","dry_run":true}`, 404},
		} {
			report, status := servertest.Ask[map[string]any](t, c.Servers[1], tt.method, "/v1/volumes/"+tt.path, tt.body)
			if status != tt.want || report["partial"] != nil {
				t.Errorf("%s %s: %d %v, want %d", tt.method, tt.path, status, report, tt.want)
			}
			if got, n := uint64(c.Vol(0).State().Committed), len(c.Servers[0].Volumes()); got != before || n != 1 {
				t.Fatalf("%s %s: %d volumes, and %d new records", tt.method, tt.path, n, got-before)
			}
		}
	})
}
