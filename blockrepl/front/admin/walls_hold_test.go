package admin_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

// refusedFor returns a function that checks the result of a command.
func (w *teams) refusedFor(want client.Cause) func(any, error) {
	return func(_ any, err error) {
		w.T.Helper()
		if !client.IsRefusal(err) || client.CauseOf(err) != want {
			w.T.Errorf("got %v, want a refusal with the cause %s", err, want)
		}
	}
}

func TestAdminsHoldBindsAnOperator(t *testing.T) {
	withTeams(t, func(t *testing.T, w *teams) {
		root, b, held := t.Context(), w.Operator(1), w.refusedFor(client.CauseHeld)
		w.create(w.shop, "shop-db")
		w.Must(b.Snapshot(w.shop, "shop-db", client.SnapshotRequest{Name: "csi-x"}))
		group := []string{"shop-db"}
		for _, q := range []client.SnapshotRequest{{Name: "snap", Existing: true}, {Name: "csi-x", Existing: true}, {Name: "new"}, {Name: "group"}} {
			q.Hold = true
			if q.Name == "group" {
				w.Must(b.GroupSnapshot(root, client.GroupSnapshotRequest{Volumes: group, Name: q.Name, Hold: true}))
			} else {
				w.Must(b.Snapshot(root, "shop-db", q))
			}
			release := client.SnapshotRequest{Name: q.Name, Existing: true}
			w.Must(b.Snapshot(w.shop, "shop-db", client.SnapshotRequest{Name: q.Name, Existing: true, Hold: true}))
			held(b.Snapshot(w.shop, "shop-db", release))
			held(b.Snapshot(w.shop, "shop-db", client.SnapshotRequest{Name: q.Name, Remove: true}))
			if _, err := b.GroupSnapshot(w.shop, client.GroupSnapshotRequest{Volumes: group, Name: q.Name, Remove: true}); !client.IsRefusal(err) {
				t.Errorf("the removal of %s as a group gives %v", q.Name, err)
			}
			held(b.Remove(w.shop, "shop-db", client.RemoveRequest{DryRun: true}))
			held(b.Remove(w.shop, "shop-db", client.RemoveRequest{}))
			held(b.Remove(w.shop, "shop-db", client.RemoveRequest{AcceptLoss: true}))
			w.Must(b.Snapshot(root, "shop-db", release))
		}
		w.Must(b.Snapshot(w.shop, "shop-db", client.SnapshotRequest{Name: "snap", Existing: true, Hold: true}))
		w.Must(b.PatchSnapshot(root, "shop-db", "snap", client.SnapshotResource{Held: new(true)}, client.ChangeFlags{}))
		held(b.Remove(w.shop, "shop-db", client.RemoveRequest{}))
		w.Must(b.PatchSnapshot(root, "shop-db", "snap", client.SnapshotResource{Held: new(false)}, client.ChangeFlags{}))
		for _, hold := range []bool{true, false, true} {
			w.Must(b.Snapshot(w.shop, "shop-db", client.SnapshotRequest{Name: "snap", Existing: true, Hold: hold}))
		}
		w.Must(b.Remove(w.shop, "shop-db", client.RemoveRequest{AcceptLoss: true}))
	})
}

func TestHoldFailsIfARemovalHasOverlookedIt(t *testing.T) {
	withTeams(t, func(t *testing.T, w *teams) {
		w.create(w.shop, "shop-db")
		outcome := make(chan error, 1)
		w.Servers[0].Lifecycle().CheckHolds = func(context.Context, record.VolumeID, bool) error {
			go func() {
				_, err := w.Operator(0).Snapshot(t.Context(), "shop-db", client.SnapshotRequest{Name: "snap", Existing: true, Hold: true})
				outcome <- err
			}()
			time.Sleep(time.Second) // virtual time, in which the hold commits
			return nil
		}
		w.Must(w.Operator(0).Remove(w.shop, "shop-db", client.RemoveRequest{}))
		if err := <-outcome; err == nil || !strings.Contains(err.Error(), "volume undelete shop-db") {
			t.Errorf("the hold gives %v", err)
		}
	})
}
