package volumeops_test

import (
	"net/http"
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
			path, fields string
			want         int
		}{
			{"new/create", `"size_bytes":1048576,"history_seconds":86400`, 200},
			{name + "/create", `"size_bytes":1048576`, 409},
			{name + "/resize", `"size_bytes":16777216`, 200},
			{name + "/resize", `"size_bytes":1048576`, 409},
			{name + "/bookmark", `"name":"tuesday"`, 200},
			{name + "/bookmark", `"name":"monday","remove":true`, 200},
			{name + "/bookmark", `"name":"monday"`, 409},
			{name + "/clone", `"at":"monday","to":"new"`, 200},
			{name + "/clone?wait", `"at":"monday","to":"new"`, 200},
			{name + "/clone?wait", `"at":"tuesday","to":"new"`, 404},
		} {
			report, status := servertest.Ask[map[string]any](t, c.Servers[1], http.MethodPost, "/v1/volumes/"+tt.path, `{"dry_run":true,`+tt.fields+`}`)
			if status != tt.want || report["partial"] != nil {
				t.Errorf("%s %s: %d %v, want %d", tt.path, tt.fields, status, report, tt.want)
			}
			if got, n := uint64(c.Vol(0).State().Committed), len(c.Servers[0].Volumes()); got != before || n != 1 {
				t.Fatalf("%s %s: %d volumes, and %d new records", tt.path, tt.fields, n, got-before)
			}
		}
	})
}
