package admin_test

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/team"
)

func TestOperatorClonesOnlyAPublishedSnapshot(t *testing.T) {
	withTeams(t, func(t *testing.T, w *teams) {
		root, b, hidden := t.Context(), w.Operator(1), w.refusedFor(client.CauseNotFound)
		publish := team.Publish.Via(b)
		clone := func(ctx context.Context, at, to string) (client.CloneReport, error) {
			return b.Clone(ctx, "debian", client.CloneRequest{At: at, To: to}, nil)
		}
		w.create(root, "debian")
		w.PutDay("debian", "friday", "later")
		hidden(clone(w.shop, "snap", "shop-vm"))
		w.Must(publish(root, "debian", team.PublishRequest{Snapshot: "snap", Projects: []string{"shop"}}))
		for ctx, want := range map[context.Context]int{root: 1, w.shop: 1, w.blog: 0} {
			if list, err := team.ListTemplates.Via(b)(ctx, "", operation.None{}); err != nil || len(list.Templates) != want {
				t.Errorf("got %+v, %v; want %d templates", list, err, want)
			}
		}
		hidden(clone(w.blog, "snap", "blog-vm"))
		hidden(clone(w.shop, "later", "shop-vm"))
		hidden(b.Snapshots(w.shop, "debian"))
		w.refusedFor(client.CauseForbidden)(clone(w.shop, "snap", "blog-vm"))
		w.Must(clone(w.shop, "snap", "shop-vm"))
		w.WantDay(0, "shop-vm", "monday")
		release := client.SnapshotRequest{Name: "snap", Existing: true}
		w.refusedFor(client.CauseHeld)(b.Snapshot(root, "debian", release))

		w.Must(publish(root, "debian", team.PublishRequest{Snapshot: "snap"}))
		var job client.VolumeJob
		_, answer := send(root, w.apis(), blogOperator, direct, call{http.MethodPost, "/v1/volumes/debian/clones", `{"at":"snap","to":"blog-vm"}`})
		w.Must(nil, json.Unmarshal([]byte(answer), &job))
		time.Sleep(time.Minute) // virtual time, in which the clone ends
		for _, id := range []access.Identity{blogOperator, shopOperator} {
			_, answer := send(root, w.apis(), id, direct, call{method: http.MethodGet, path: "/v1/jobs/" + job.ID})
			if strings.Contains(answer, "blog-vm") != id.Sees("blog") {
				t.Errorf("%s reads the job as %s", id, answer)
			}
		}

		w.Must(team.Unpublish.Via(b)(root, "debian", team.UnpublishRequest{Snapshot: "snap"}))
		hidden(clone(w.shop, "snap", "shop-two"))
		w.Must(b.Snapshot(root, "debian", release))
	})
}
