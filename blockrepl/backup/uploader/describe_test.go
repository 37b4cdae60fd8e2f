package uploader_test

import (
	"bytes"
	"errors"
	"maps"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// slowly makes virtual time cheap.
func slowly(o uploader.Options) func(*server.Options) {
	return func(s *server.Options) { s.Archive, s.PeerTimeout = &o, historyPeerTimeout }
}

// entryOf waits for a minute, and returns the archived volume of that name.
func entryOf(t *testing.T, store objstore.Store, name string) *inventory.Entry {
	t.Helper()
	time.Sleep(time.Minute) // virtual time
	e, err := inventory.Find(t.Context(), store, nil, name)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// signOf returns what the heartbeats say of a volume.
func signOf(t *testing.T, a *archive.Archive) archive.Sign {
	t.Helper()
	beats := archive.NewHeartbeats()
	if err := beats.Poll(t.Context(), a.Store, a.Key, 0); err != nil {
		t.Fatal(err)
	}
	return beats.Of(a.Volume).Sign
}

func TestDescriptionFollowsTheLifeOfAVolume(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	servertest.InBubble(t, 3, slowly(uploader.Options{Store: store}), func(t *testing.T, c *servertest.Cluster) {
		ctx := t.Context()
		c.Start(0, 1, 2)
		op := c.Operator(0)
		c.Must(op.Create(ctx, "db", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"b", "a"}, Witnesses: []string{"c"}, Shared: true, Label: "shop", IOPS: 50}))
		c.Must(op.Snapshot(ctx, "db", client.SnapshotRequest{Name: "empty", KeepSeconds: 3600, Hold: true}))
		e := entryOf(t, store, "db")
		want := option.Values{option.Copies: "2", option.Servers: "a,b", option.Witnesses: "c", option.Shared: "yes", option.Label: "shop", option.IOPS: "50"}
		if !maps.Equal(option.Values(e.Options).With(want), option.Values(e.Options)) || len(e.Snapshots) != 1 || !e.Snapshots[0].Held || e.Snapshots[0].Expires.IsZero() {
			t.Errorf("got %+v, want the options %v and a held snapshot", e, want)
		}
		a := &archive.Archive{Store: store, Volume: e.Volume}
		wantSign := func(when string) {
			if s := signOf(t, a); time.Since(s.Time) > archive.HeartbeatEvery || s.Number < e.Number {
				t.Fatalf("the sign of life of an idle volume %s: %+v", when, s)
			}
		}
		for range 30 {
			time.Sleep(10 * time.Second) // virtual time
			wantSign("on two servers")
		}
		c.Servers[0].Uploader().Use(nil)
		time.Sleep(3 * time.Minute) // virtual time
		wantSign("on one server")
		if again := entryOf(t, store, "db"); !again.Written.Equal(e.Written) {
			t.Errorf("the description of an idle volume was rewritten: %+v", again)
		}

		c.Must(op.Rename(ctx, "db", client.RenameRequest{To: "orders"}))
		if got := entryOf(t, store, "orders"); got.Volume != e.Volume {
			t.Errorf("after the rename: %+v", got)
		}
		store.Away.Store(true)
		c.Must(op.Remove(ctx, "orders", client.RemoveRequest{AcceptLoss: true}))
		removed := time.Now()
		time.Sleep(10 * time.Minute) // virtual time
		store.Away.Store(false)
		if got := entryOf(t, store, "orders"); got.Removed.Sub(removed).Abs() > time.Minute || len(got.Snapshots) != 1 {
			t.Errorf("after a removal at %v, during an outage: %+v", removed, got)
		}
		c.Must(op.Restore(ctx, "orders", client.RestoreRequest{}))
		time.Sleep(3 * time.Minute) // virtual time
		if got := entryOf(t, store, "orders"); !got.Removed.IsZero() {
			t.Errorf("after the undelete: %+v", got)
		}

		c.Kill(0)
		c.Kill(1)
		time.Sleep(time.Minute) // virtual time
		c.Must(c.Operator(2).Remove(ctx, "orders", client.RemoveRequest{Disconnect: true, NoMajority: true, AcceptLoss: true}))
		if got := entryOf(t, store, "orders"); got.Removed.IsZero() {
			t.Errorf("after a removal without any of its copies: %+v", got)
		}
	})
}

// It runs in real time, because an image in memory has no holes.
func TestUnwrittenVolumeIsOnlyDescribed(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	c := servertest.NewCluster(t, 1, func(o *server.Options) { o.Archive = &uploader.Options{Store: store, Every: time.Second} })
	c.Start(0)
	c.Await(0, "described", func(st client.VolumeStatus) bool { return st.Archive != nil && st.Archive.HasAll(st.Committed) })
	if e, err := inventory.Find(t.Context(), store, nil, "vol0"); err != nil || !e.Unwritten || e.Manifest != nil || e.Size != c.Volume.Size {
		t.Errorf("got %+v, %v", e, err)
	}
}

func TestVolumeIsLeftOutOfTheArchive(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	servertest.InBubble(t, 1, slowly(uploader.Options{Store: store}), func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		c.Must(c.Operator(0).Create(t.Context(), "cache", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a"}, Backup: new(false)}))
		conn := c.Connect(0, "db")
		defer conn.Close()
		conn.Write(0, []byte("1"))
		c.AwaitArchive(0)
		c.Must(c.Operator(0).Set(t.Context(), "vol0", client.SetRequest{Backup: new(false)}))
		before := entryOf(t, store, "vol0")
		conn.Write(0, []byte("2"))
		if e := entryOf(t, store, "vol0"); !e.LeftOut() || e.Manifest.End() != before.Manifest.End() || c.Vol(0).Archived().LeftOut == "" {
			t.Errorf("with backup=no: %+v, %+v", e, c.Vol(0).Archived())
		}
		time.Sleep(time.Minute) // virtual time
		if s := signOf(t, &archive.Archive{Store: store, Volume: before.Volume}); time.Since(s.Time) < 2*archive.HeartbeatEvery || s.Time.IsZero() {
			t.Errorf("the heartbeat should only remember a volume with backup=no: %+v", s)
		}
		if _, err := inventory.Find(t.Context(), store, nil, "cache"); !errors.Is(err, objstore.ErrMissing) {
			t.Errorf("a volume that never had a backup: %v", err)
		}
		c.Must(c.Operator(0).Set(t.Context(), "vol0", client.SetRequest{Backup: new(true)}))
		c.Await(0, "archived again", func(st client.VolumeStatus) bool { return st.Archive != nil && st.Archive.HasAll(st.Committed) })
	})
}

// The volume's base is published when its copy ends, and that of the snapshot follows. Neither waits for the next round.
func TestSnapshotBeforeTheFirstBaseIsArchivedAtOnce(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	servertest.InBubble(t, 1, func(o *server.Options) { o.PeerTimeout = historyPeerTimeout }, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		conn := c.Connect(0, "db")
		defer conn.Close()
		conn.Write(0, []byte("before"))
		c.Must(c.Operator(0).Snapshot(t.Context(), "vol0", client.SnapshotRequest{Name: "early"}))
		conn.Write(0, []byte("after"))
		c.Servers[0].Uploader().Use(&uploader.Options{Store: store, Every: time.Hour})
		time.Sleep(time.Minute) // virtual time
		if st := c.Vol(0).Archived(); !st.HasAll(uint64(c.Vol(0).State().Committed)) {
			t.Errorf("after the first round: %+v, %+v", st, st.Description)
		}
	})
}

// The archive is set up after the first snapshot, and keeps less than the age of the others.
func TestSnapshotsOutliveTheRecords(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	servertest.InBubble(t, 1, func(o *server.Options) { o.PeerTimeout = historyPeerTimeout }, func(t *testing.T, c *servertest.Cluster) {
		ctx, r := t.Context(), servertest.Seeded(t)
		c.Volume.Size = 2*archive.ChunkBytes + 4096
		c.Start(0)
		conn := c.Connect(0, "db")
		defer conn.Close()
		now, want := make([]byte, c.Volume.Size), map[string][]byte{}
		write := func(chunk int64) {
			p := servertest.Noise(r, 4096)
			conn.Write(chunk*archive.ChunkBytes, p)
			copy(now[chunk*archive.ChunkBytes:], p)
		}
		for i, name := range []string{"before", "second", "third", "removed"} {
			write(int64(i % 3))
			c.Must(c.Operator(0).Snapshot(ctx, "vol0", client.SnapshotRequest{Name: name}))
			want[name] = bytes.Clone(now)
			if i == 0 {
				write(0)
				c.Servers[0].Uploader().Use(&uploader.Options{Store: store, Bases: time.Minute, Keep: retention.Keep{Age: 2 * time.Minute}})
				c.Await(0, "archived", func(st client.VolumeStatus) bool { return st.Archive != nil && st.Archive.HasAll(st.Committed) })
			}
		}
		var gone archive.Snapshot
		for i := range 10 {
			write(2)
			if e := entryOf(t, store, "vol0"); i == 4 {
				gone = e.Snapshots[3]
				c.Must(c.Operator(0).Snapshot(ctx, "vol0", client.SnapshotRequest{Name: gone.Name, Remove: true}))
			}
		}
		e := entryOf(t, store, "vol0")
		a := &archive.Archive{Store: store, Volume: e.Volume}
		if s, err := a.Overview(ctx); err != nil || len(e.Snapshots) != 3 || s.Spans[0].First.Seq <= gone.Number || len(s.Lacking(append(e.Snapshots, gone))) != 1 {
			t.Fatalf("got %+v, %v, and snapshots %v; want three, and neither their records nor the base of the fourth", s, err, e.Snapshots)
		}
		for _, s := range e.Snapshots {
			got := make(bytesSink, c.Volume.Size)
			plan, err := restore.PlanSnapshot(ctx, a, s)
			if err == nil {
				_, err = plan.Restore(ctx, got, func(int) {})
			}
			if err != nil || !bytes.Equal(got, want[s.Name]) {
				t.Errorf("snapshot %s is not restored as it was: %v", s.Name, err)
			}
		}
		if s := signOf(t, a); uint64(s.Number) != c.Status(0).Committed {
			t.Errorf("the heartbeat lacks the last record: %+v", s)
		}
		if found, err := restore.Verify(ctx, a, true, func(int, int) {}); err != nil || found.Snapshots != 3 || len(found.Damage) > 0 {
			t.Errorf("verify: %+v, %v", found, err)
		}
	})
}

// A copy that was resynced without the list of snapshots cannot know that they are gone.
func TestDescriptionKeepsTheSnapshotsWhileTheirListIsUnknown(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewDiskCluster(t, 2, func(o *server.Options) { o.Archive = &uploader.Options{Store: store} })
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		c.Connect(0, "db").Write(0, []byte("1"))
		c.Snapshot(0, "old")
		if e := entryOf(t, store, "vol0"); len(e.Snapshots) != 1 {
			t.Fatalf("got the snapshots %v, want old", e.Snapshots)
		}

		c.Hide(0, "inventory")
		c.Kill(1)
		c.Must(nil, c.Forget(0, "b", true))
		c.Must(nil, os.RemoveAll(c.Options(1).DataDir))
		c.Start(1)
		c.Await(0, "with b", func(s client.VolumeStatus) bool { return slices.Contains(s.InSync, "b") })
		c.Must(c.Promote(1, replica.Promote{}))
		c.Await(1, "leading", func(s client.VolumeStatus) bool { return s.Role == "master" && len(s.InSync) == 2 })
		c.Stop(0, false)
		c.Must(nil, c.Forget(1, "a", true))

		c.Must(c.Operator(1).Set(t.Context(), "vol0", client.SetRequest{Label: new("shop")})) // shows that b has stored a description
		if e := entryOf(t, store, "vol0"); e.Options[option.Label] != "shop" || len(e.Snapshots) != 1 {
			t.Errorf("got the options %v and the snapshots %v, want the label and the snapshot old", e.Options, e.Snapshots)
		}
	})
}
