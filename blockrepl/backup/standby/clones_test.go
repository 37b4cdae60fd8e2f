package standby_test

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestStandbyFollowsACloneBeforeAndAfterItsFirstWrite(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		a.put("db", 2, 1)
		a.snapshot("db", client.SnapshotRequest{Name: "monday"})
		a.put("db", 3, 0, 1)
		for _, name := range []string{"idle", "busy"} {
			a.must(a.operator().Clone(w.t.Context(), "db", client.CloneRequest{At: "monday", To: name}, func(client.WorkStatus) {}))
			a.snapshot(name, client.SnapshotRequest{Name: "fresh"})
			b.awaitFollowed(a, name)
			w.await("the snapshot at the standby", func() bool { _, taken := b.snapshots(name)["fresh"]; return taken })
			b.want(name, "fresh", row(1, 2))
			if st := a.volume(name).Archived(); !st.SharesOrigin {
				w.t.Errorf("%s has backups of its own: %+v", name, st)
			}
		}
		a.put("busy", 4, 2)
		b.awaitFollowed(a, "busy")
		a.killAll()
		b.activate(client.ActivateRequest{All: true})
		b.want("idle", "", row(1, 2))
		b.want("busy", "", row(1, 2, 4))
	})
}
