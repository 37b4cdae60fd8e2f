package volumeops_test

import (
	"context"
	"errors"
	"maps"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// chosen has a value other than the default for each option that can change, except those that need tagged servers.
var chosen = option.Values{option.OnDegraded: "continue", option.Keep: "1GiB", option.History: "36h", option.Snapshots: "daily:7", option.ScrubEvery: "7d",
	option.Follow: "copy", option.IOPS: "2000", option.Bandwidth: "100MiB/s", option.HealAfter: "30m", option.Label: "team a"}

func optionsOf(c *servertest.Cluster, name string) option.Values {
	c.T.Helper()
	s, err := c.Operator(0).ClusterStatus(c.T.Context(), name)
	v := s.ClusterVolume(name)
	if err != nil || v == nil || v.Detail == nil {
		c.T.Fatalf("status of %s: %+v, %v", name, v, err)
	}
	return option.OfStatus(v.Detail).Changed()
}

func wantOptions(c *servertest.Cluster, name string, want option.Values) {
	c.T.Helper()
	if got := optionsOf(c, name); !maps.Equal(got, want) {
		c.T.Errorf("%s has %v, want %v", name, got, want)
	}
}

func noTable(o *server.Options) { o.Volumes = nil }

func createChosen(ctx context.Context, c *servertest.Cluster, at int) error {
	q := client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "b"}}
	option.Fill(&q, chosen)
	_, err := c.Operator(at).Create(ctx, "db", q)
	return err
}

func TestOptionsAreInForceWhenCreateAndCloneReturn(t *testing.T) {
	servertest.InBubble(t, 3, noTable, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.Must(nil, createChosen(t.Context(), c, 2))
		wantOptions(c, "db", chosen)
		c.Must(c.Operator(0).Snapshot(t.Context(), "db", client.SnapshotRequest{Name: "gold"}))
		other := option.Values{option.OnDegraded: "suspend", option.Snapshots: "hourly:2", option.IOPS: "50", option.Label: "test", option.Shared: "yes"}
		for name, given := range map[string]option.Values{"plain": nil, "other": other} {
			q := client.CloneRequest{At: "gold", To: name}
			q.Options = option.Fill(&q, given)
			c.Must(c.Operator(2).Clone(t.Context(), "db", q, nil))
			wantOptions(c, name, chosen.Only(option.Except(option.Snapshots, option.Label)).With(given))
		}

		q := option.Values{option.History: option.Off, option.IOPS: "10"}.Set()
		q.DryRun, q.AcceptLoss = true, true
		if r, err := c.Operator(0).Set(t.Context(), "db", q); err != nil || r.Settings.IOPS != 10 {
			t.Errorf("a dry run reports %+v, %v", r.Settings, err)
		}
		wantOptions(c, "db", chosen)
	})
}

func TestHistoryBeginsAlthoughTheCreatingServerDies(t *testing.T) {
	servertest.InBubble(t, 3, noTable, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		for i := range 2 {
			c.Servers[i].Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
				if call.Path == server.SetRoute.Path {
					return errors.New("the request was lost")
				}
				return serve()
			})
		}
		done := make(chan error, 1)
		go func() { done <- createChosen(t.Context(), c, 2) }()
		time.Sleep(5 * time.Second)
		c.Kill(2)
		if err := <-done; err == nil {
			t.Fatal("the creation has set the history")
		}
		wantOptions(c, "db", chosen)
	})
}

func TestTablesGiveTheirOptionsAndCreateOnlyOnce(t *testing.T) {
	tables := func(o *server.Options) {
		placed := volume.Options{Name: "placed", Size: 1 << 20, Copies: 2}
		for _, v := range []*volume.Options{&o.Volumes[0], &placed} {
			if err := v.Use(chosen); err != nil {
				t.Error(err)
			}
		}
		o.Unlisted = []volume.Options{placed}
	}
	servertest.InBubble(t, 3, tables, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		time.Sleep(time.Minute)
		wantOptions(c, "vol0", chosen)
		wantOptions(c, "placed", chosen)
		c.Must(c.Operator(0).Rename(t.Context(), "placed", client.RenameRequest{To: "db"}))
		for i := range 3 {
			c.Kill(i)
		}
		c.Start(0, 1, 2)
		time.Sleep(time.Minute)
		list, err := c.Operator(0).Volumes(t.Context())
		if err != nil || len(list.Volumes) != 2 || len(list.Volumes[0].InSync) != 2 || len(list.Volumes[0].Members) != 3 {
			t.Errorf("got %+v, %v; want db with two copies and a witness, and vol0", list.Volumes, err)
		}
	})
}

func TestArchiveFollowsTheOptionsOfAnIdleVolume(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	archived := func(o *server.Options) { o.Archive = &uploader.Options{Store: store, Every: 2 * time.Second} }
	servertest.InBubble(t, 1, archived, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		c.Connect(0, "db").Write(0, []byte("1"))
		c.AwaitArchive(0)
		for _, values := range []option.Values{chosen, {option.IOPS: "50"}} {
			c.Must(c.Operator(0).Set(t.Context(), "vol0", values.Set()))
			time.Sleep(time.Minute)
			want := chosen.With(values).With(option.Values{option.Copies: "1"}).Changed()
			if plan, err := c.Operator(0).PlanRestore(t.Context(), "vol0", client.FromArchiveRequest{}); err != nil || !maps.Equal(option.Values(plan.Options).Changed(), want) {
				t.Errorf("the archive has %v, %v; want %v", plan.Options, err, want)
			}
		}
	})
}
