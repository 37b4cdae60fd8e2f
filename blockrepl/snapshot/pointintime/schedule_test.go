package pointintime_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
)

func wantSnapshots(t *testing.T, c *servertest.Cluster, want ...string) {
	t.Helper()
	for i := range 3 {
		var got []string
		for _, b := range c.Vol(i).PointInTime().Snapshots() {
			got = append(got, b.Name[:min(len(b.Name), len("hourly.20000101-00"))])
		}
		if !slices.Equal(got, want) {
			t.Errorf("server %s has the snapshots %v, want %v", c.Addrs[i].ID, got, want)
		}
	}
}

func TestScheduleOutlivesRestartsAndFailovers(t *testing.T) {
	slowBeats := func(o *server.Options) { o.PeerTimeout = 30 * time.Second }
	servertest.InBubble(t, 3, slowBeats, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		c.Snapshot(0, "mine")
		c.Must(c.Operator(0).Set(t.Context(), c.Volume.Name, client.SetRequest{Snapshots: new("hourly:2")}))
		time.Sleep(5 * time.Second)
		wantSnapshots(t, c, "mine", "hourly.20000101-00")

		c.Stop(1, false)
		c.Start(1)
		c.AwaitHealthy(0, 1, 2)
		c.Kill(0)
		c.Must(c.Promote(1, replica.Promote{OldMasterDead: true}))
		c.Start(0)
		time.Sleep(2*time.Hour + time.Minute)
		wantSnapshots(t, c, "mine", "hourly.20000101-01", "hourly.20000101-02")
	})
}

func TestHoldReachesAllCopiesAndOutlivesARestart(t *testing.T) {
	servertest.InBubble(t, 3, servertest.Patient, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		for _, q := range []client.SnapshotRequest{
			{Name: "held", Hold: true}, {Name: "released", Hold: true}, {Name: "later"}, {Name: "plain"}, {Name: "csi-snapshot"},
			{Name: "released", Existing: true}, {Name: "later", Existing: true, Hold: true},
		} {
			c.Must(c.Operator(1).Snapshot(t.Context(), c.Volume.Name, q))
		}
		for _, q := range []client.SnapshotRequest{{Name: "csi-snapshot", Existing: true}, {Name: "missing", Existing: true, Hold: true}} {
			if _, err := c.Operator(1).Snapshot(t.Context(), c.Volume.Name, q); err == nil {
				t.Errorf("%+v is accepted", q)
			}
		}
		c.Kill(2)
		c.Start(2)
		c.AwaitHealthy(0, 1, 2)
		c.EqualImages(0, 1, 2)
		wantSnapshots(t, c, "held", "released", "later", "plain", "csi-snapshot")
		for i := range 3 {
			for _, b := range c.Vol(i).PointInTime().Snapshots() {
				if want := b.Name != "released" && b.Name != "plain"; b.Held() != want {
					t.Errorf("server %s: snapshot %s is held: %v", c.Addrs[i].ID, b.Name, b.Held())
				}
			}
		}
	})
}

func TestHeldSnapshotStaysUntilItIsReleased(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		do := func(q client.SnapshotRequest) error {
			_, err := c.Operator(1).Snapshot(t.Context(), c.Volume.Name, q)
			return err
		}
		c.Must(nil, errors.Join(do(client.SnapshotRequest{Name: "monday", KeepSeconds: 5}), do(client.SnapshotRequest{Name: "monday", Existing: true, Hold: true})))
		time.Sleep(15 * time.Second)
		if err := do(client.SnapshotRequest{Name: "monday", Remove: true}); err == nil || !strings.Contains(err.Error(), "snapshot release vol0@monday") {
			t.Errorf("the removal of a held snapshot: %v", err)
		}
		wantSnapshots(t, c, "monday")

		c.Must(nil, do(client.SnapshotRequest{Name: "monday", Existing: true})) // it has expired meanwhile
		var want []string
		for i := range 20 { // more than the log lets pass of one topic
			want = append(want, fmt.Sprint("b", i))
			c.Must(nil, errors.Join(do(client.SnapshotRequest{Name: want[i]}), do(client.SnapshotRequest{Name: want[i], Remove: true})))
		}
		time.Sleep(time.Second)
		wantSnapshots(t, c)
		events, _, err := c.Operator(2).ReadEvents(client.EventQuery{}).Next(t.Context())
		var got []string
		for _, e := range events {
			if e.Kind == client.EventSnapshotRemoved {
				got = append(got, e.Args["bookmark"])
			}
		}
		if slices.Sort(got); err != nil || !slices.Equal(got, slices.Sorted(slices.Values(want))) {
			t.Errorf("the events name %v, %v; want %v", got, err, want)
		}
	})
}

func TestOnlyNamedSnapshotsCountForTheLimit(t *testing.T) {
	list := client.VolumeSnapshots{Snapshots: make([]client.Snapshot, snapshot.NamedMax-1), Missing: []client.Snapshot{{}}}
	if pointintime.CheckRoom(list) == nil {
		t.Error("a further snapshot is accepted")
	}
	list.Snapshots[0].Automatic = true
	if err := pointintime.CheckRoom(list); err != nil {
		t.Error(err)
	}
}

// Bug: the snapshot after the 1024th destroyed the oldest, and its command did not say so.
func TestFullListRefusesCommandsButTheScheduleContinues(t *testing.T) {
	servertest.InBubble(t, 1, func(o *server.Options) { o.PeerTimeout = 30 * time.Second }, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		c.AwaitHealthy(0)
		op := c.Operator(0)
		c.Must(op.Set(t.Context(), c.Volume.Name, client.SetRequest{Snapshots: new("hourly:1")}))
		time.Sleep(5 * time.Second)
		for i := range snapshot.NamedMax - 1 {
			c.Snapshot(0, fmt.Sprint("b", i))
		}
		_, one := op.Snapshot(t.Context(), c.Volume.Name, client.SnapshotRequest{Name: "more"})
		_, group := op.GroupSnapshot(t.Context(), client.GroupSnapshotRequest{Volumes: []string{c.Volume.Name}, Name: "more"})
		_, rollback := op.Rollback(t.Context(), c.Volume.Name, client.RollbackRequest{To: "b5", IgnoreSpace: true, Disconnect: true})
		for _, err := range []error{one, group, rollback} {
			if err == nil || !strings.Contains(err.Error(), "has 1024 snapshots") {
				t.Errorf("a further snapshot: %v", err)
			}
		}
		time.Sleep(time.Hour + time.Minute)
		list := c.Vol(0).PointInTime().Snapshots()
		if last := list[len(list)-1].Name; len(list) != snapshot.NamedMax || list[0].Name != "b0" || !strings.HasPrefix(last, "hourly.20000101-01") {
			t.Errorf("%d snapshots, from %s to %s", len(list), list[0].Name, last)
		}
	})
}
