package volumeops_test

import (
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func TestEventsAndTheTrailSayWhatWasDone(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, _ client.VolumeResource) {
		ctx := client.OnBehalfOf(t.Context(), "ann")
		c.Must(a.Set(ctx, "db", client.SetRequest{ScrubEverySeconds: new(int64(7 * 24 * 3600)), HistorySeconds: new(int64(3600))}))
		c.Must(a.Snapshot(ctx, "db", client.SnapshotRequest{Name: "one"}))
		c.Must(a.Clone(ctx, "db", client.CloneRequest{At: "one", To: "twin"}, nil))
		c.Must(a.Cordon(ctx, client.CordonRequest{Servers: []string{"a"}, Undo: true}))
		time.Sleep(time.Second)
		var got []string
		for _, s := range c.Servers[0].EventLog(ctx, new(client.EventQuery), false).Servers {
			for _, e := range s.Events {
				got = append(got, e.Volume+": "+e.Text+" by "+e.Actor)
				if e.Kind == client.EventRemoved {
					t.Errorf("a clone reports %+v", e)
				}
			}
		}
		for _, want := range []string{"db: changed: scrub_every 7d", "db: changed: history 1h", "twin: the volume is a clone of db@one"} {
			if !slices.Contains(got, want+` by root (uid 0), for "ann"`) {
				t.Errorf("the events lack %q: %q", want, got)
			}
		}
		trail, err := a.Audit(ctx, client.AuditQuery{Last: 1})
		if err != nil || len(trail.Entries) != 1 || trail.Entries[0].Command != "server uncordon" {
			t.Errorf("got %+v, %v", trail.Entries, err)
		}
	})
}
