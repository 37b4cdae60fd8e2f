package volumeops_test

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func wantLoss(t *testing.T, want string) func(any, error) {
	return func(_ any, err error) {
		t.Helper()
		if got := client.LossOf(err); !strings.Contains(got, want) || !client.IsRefusal(err) {
			t.Errorf("got the loss %q (%v), want a refusal for %q", got, err, want)
		}
	}
}

func TestPlatformRemovesAVolumeWithItsOwnSnapshots(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, _ client.VolumeResource) {
		c.Must(a.Snapshot(t.Context(), "db", client.SnapshotRequest{Name: "pve-one"}))
		wantLoss(t, "the held snapshot pve-one of db")(a.Remove(t.Context(), "db", client.RemoveRequest{}))
		c.Must(a.Remove(t.Context(), "db", client.RemoveRequest{AsPlatform: true}))
	})
}

func TestRemovedVolumeIsDeletedOnlyOnRequest(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, db client.VolumeResource) {
		ctx, removed := t.Context(), "db~"+db.UUID[:8]
		c.Must(a.Remove(ctx, "db", client.RemoveRequest{}))
		for _, dryRun := range []bool{true, false} {
			wantLoss(t, removed+" for good, with any snapshots and history")(a.Remove(ctx, removed, client.RemoveRequest{DryRun: dryRun}))
		}
		c.Must(a.Remove(ctx, removed, client.RemoveRequest{AcceptLoss: true}))
	})
}

// Bug: the request for one copy deleted the removed volume on all servers.
func TestOneCopyOfARemovedVolumeIsNotDeletedAlone(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, db client.VolumeResource) {
		c.Must(a.Remove(t.Context(), "db", client.RemoveRequest{}))
		c.WantCause(client.CauseInvalid)(c.Operator(0).Remove(t.Context(), "db~"+db.UUID[:8], client.RemoveRequest{Copy: true}))
		c.Must(a.Restore(t.Context(), "db", client.RestoreRequest{}))
	})
}

func TestRefusalCarriesItsAdviceFromAnyServer(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, _ client.VolumeResource) {
		c.Must(a.Snapshot(t.Context(), "db", client.SnapshotRequest{Name: "one", Hold: true}))
		for i := range c.Servers {
			_, err := c.Operator(i).Snapshot(t.Context(), "db", client.SnapshotRequest{Name: "one", Remove: true})
			if steps := finding.StepsOf(err); len(steps) != 1 || steps[0].Operation != "snapshot release" || steps[0].Arguments[0] != "db@one" {
				t.Errorf("server %d: %v has the steps %+v", i, err, steps)
			}
		}
	})
}

// Bug: Set accepted every loss.
func TestSetDeletesHistoryOnlyOnRequest(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, _ client.VolumeResource) {
		c.Must(a.Set(t.Context(), "db", client.SetRequest{HistorySeconds: new(int64(3600))}))
		time.Sleep(time.Minute)
		off := client.SetRequest{HistorySeconds: new(int64)}
		wantLoss(t, "the whole history")(a.Set(t.Context(), "db", off))
		off.AcceptLoss = true
		if r, err := a.Set(t.Context(), "db", off); err != nil || !strings.Contains(r.Loss, "the whole history") {
			t.Errorf("got %+v, %v", r, err)
		}
	})
}

// Bug: the client dropped Hold, and removed the snapshot.
func TestContradictorySnapshotRequestIsRefused(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, _ client.VolumeResource) {
		c.Must(a.Snapshot(t.Context(), "db", client.SnapshotRequest{Name: "one"}))
		for _, q := range []client.SnapshotRequest{{Remove: true, Hold: true}, {Remove: true, Existing: true}, {Remove: true, KeepSeconds: 60}} {
			q.Name = "one"
			c.WantCause(client.CauseInvalid)(a.Snapshot(t.Context(), "db", q))
		}
	})
}

func TestVolumeHasTheSmallestSizeAtLeast(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, _ *client.Client, _ client.VolumeResource) {
		c.Change = func(o *server.Options) { o.TinyVolumes = false }
		c.Stop(0, false)
		c.Start(0)
		c.WantCause(client.CauseInvalid)(c.Operator(0).Create(t.Context(), "tiny", client.CreateRequest{SizeBytes: 10240}))
	})
}
