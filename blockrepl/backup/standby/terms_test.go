package standby_test

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestRestoreReadsTheSiteThatWasInForce(t *testing.T) {
	inWorld(t, 1, 1, func(w *world) {
		a, b := w.a, w.b
		type moment struct{ at, volume string }
		var moments []moment
		work := func(s *site) {
			s.put("db", uint16(1+len(moments)), 0)
			s.awaitArchived("db")
			time.Sleep(2 * time.Second) // virtual time
			moments = append(moments, moment{time.Now().UTC().Format(time.RFC3339), s.volume("db").UUID().String()})
			time.Sleep(2 * time.Second)
		}
		switchTo := func(to, from *site) {
			to.follow(client.FollowRequest{})
			to.awaitFollowed(from, "db")
			to.activate(client.ActivateRequest{All: true})
		}
		a.create("db", archive.ChunkBytes)
		work(a)
		for to, from := b, a; len(moments) < 4; to, from = from, to {
			switchTo(to, from)
			work(to)
			from.awaitState("db", client.StandbySuperseded)
		}
		time.Sleep(2 * archive.HeartbeatEvery) // in which the superseded site gives a sign of life
		for i, m := range moments {
			plan, err := b.operator().PlanRestore(w.t.Context(), "old", client.FromArchiveRequest{Volume: "db", To: m.at})
			if err != nil || plan.SourceUUID != m.volume || i > 0 && !strings.Contains(strings.Join(plan.Remarks, ""), moments[i-1].volume[:8]) {
				w.t.Errorf("moment %d: got %+v, %v; want volume %s, and a remark about the other", i, plan, err, m.volume)
			}
		}

		// The archive learns of the next activation, but gets no record after it. Its own last state of that volume is stale.
		a.follow(client.FollowRequest{})
		a.awaitFollowed(b, "db")
		a.activate(client.ActivateRequest{All: true})
		a.killAll()
		for _, name := range []string{"db", moments[0].volume} {
			plan, err := b.operator().PlanRestore(w.t.Context(), "new", client.FromArchiveRequest{Volume: name})
			if err != nil || plan.SourceUUID != moments[3].volume || plan.Baseless != moments[0].volume {
				w.t.Errorf("the newest state of %s: got %+v, %v; want that of %s", name, plan, err, moments[3].volume)
			}
		}
	})
}
