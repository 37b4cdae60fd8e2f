package restorer_test

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// withArchive runs f on two servers whose volume is archived.
func withArchive(t *testing.T, f func(t *testing.T, c *servertest.Cluster, b *archivetest.Bucket)) {
	b := &archivetest.Bucket{Rand: servertest.Seeded(t), Objects: map[string]archivetest.Object{}, Logf: func(string, ...any) {}}
	with := func(o *server.Options) {
		o.Archive, o.Rand, o.PeerTimeout = &uploader.Options{Store: b.At(int(o.ID[0] - 'a'))}, rand.Uint64, 10*time.Second
	}
	servertest.InBubble(t, 2, with, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1)
		c.Connect(0, "db").Write(4096, []byte("data"))
		time.Sleep(time.Minute) // virtual time, which is cheaper than polling
		c.AwaitArchive(0)
		f(t, c, b)
	})
}

// withArchivedVolume is like withArchive, and then checks that no drill left a trace.
func withArchivedVolume(t *testing.T, f func(t *testing.T, c *servertest.Cluster, b *archivetest.Bucket)) {
	withArchive(t, func(t *testing.T, c *servertest.Cluster, b *archivetest.Bucket) {
		f(t, c, b)
		time.Sleep(time.Minute) // virtual time
		for i, s := range c.Servers {
			if volumes, removed, snapshots := len(s.Volumes()), s.Lifecycle().Removed(), c.Vol(i).PointInTime().Snapshots(); volumes != 1 || len(removed)+len(snapshots) > 0 {
				t.Errorf("server %d is left with %d volumes, removed volumes %v, snapshots %v", i, volumes, removed, snapshots)
			}
		}
		store, _ := b.Copy()
		if all, err := inventory.ReadCatalog(t.Context(), store, nil); err != nil || len(all.Entries) != 1 {
			t.Errorf("the archive has %+v (%v), want one volume", all, err)
		}
	})
}

// drill asks the slave, which forwards the request.
func drill(c *servertest.Cluster, ctx context.Context) (client.DrillReport, error) {
	return servertest.Command[client.DrillReport](ctx, c.Vol(1), "drill", "{}")
}

func scratch(c *servertest.Cluster) *volume.Volume {
	return c.Servers[0].Volume(client.DrillName(c.Vol(0).UUID().String()))
}

// startSlowDrill returns once a drill is restoring. Its result arrives on the channel.
func startSlowDrill(c *servertest.Cluster, ctx context.Context, b *archivetest.Bucket) <-chan client.DrillReport {
	b.SetFaults(archivetest.Faults{Slow: time.Second}, 0)
	done := make(chan client.DrillReport, 1)
	go func() {
		r, _ := drill(c, ctx)
		done <- r
	}()
	for end := time.Now().Add(time.Minute); scratch(c) == nil; time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			c.T.Fatal("the drill creates no scratch volume")
		}
	}
	time.Sleep(time.Second)
	return done
}

func TestDrillPassesWhileClientsWrite(t *testing.T) {
	withArchivedVolume(t, func(t *testing.T, c *servertest.Cluster, b *archivetest.Bucket) {
		c.Connect(0, "db").Write(0, []byte("before"))
		done := startSlowDrill(c, t.Context(), b)
		c.Connect(0, "db").Write(0, []byte("during"))
		if _, err := drill(c, t.Context()); err == nil || !strings.Contains(err.Error(), "already running") {
			t.Errorf("second drill: %v, want a refusal", err)
		}
		if r := <-done; !r.Passed || len(r.Servers) != 2 || r.RestoreSeconds <= 0 || r.CleanupError != "" {
			t.Errorf("got %+v, want a passed drill on two servers", r)
		}
	})
}

// Bug: a dry run had checks of its own, and passed where the drill failed.
func TestDryRunOfADrillGivesTheDrillsAnswer(t *testing.T) {
	withArchivedVolume(t, func(t *testing.T, c *servertest.Cluster, b *archivetest.Bucket) {
		op, name := c.Operator(0), client.DrillName(c.Vol(0).UUID().String())
		both := func(failure string) {
			t.Helper()
			for _, dryRun := range []bool{true, false} {
				r, err := op.Drill(t.Context(), "vol0", client.DrillRequest{DryRun: dryRun})
				if err != nil || (r.Failure == "") != (failure == "") || !strings.Contains(r.Failure, failure) {
					t.Errorf("dry run %t: got %+v, %v; want the failure %q", dryRun, r, err, failure)
				}
				if dryRun && r.Seconds != 0 {
					t.Errorf("the dry run reports a duration of %v s", r.Seconds)
				}
				if dryRun && failure == "" && scratch(c) == nil {
					t.Error("the dry run has removed a volume")
				}
			}
		}
		c.Must(op.Snapshot(t.Context(), "vol0", client.SnapshotRequest{Name: name})) // as a crashed drill leaves them
		c.Must(op.Create(t.Context(), name, client.CreateRequest{SizeBytes: 1 << 20}))
		both("")
		b.SetFaults(archivetest.Faults{Refuse: 100}, 0, 1)
		c.Connect(0, "db").Write(0, []byte("more"))
		both("not restorable")
	})
}

func TestDrillReportsABadArchive(t *testing.T) {
	for want, spoil := range map[string]func(*servertest.Cluster, *archivetest.Bucket){
		"no such object": func(_ *servertest.Cluster, b *archivetest.Bucket) {
			b.Lose("chunks/", func(all []string) []string { return all })
		},
		"not restorable": func(_ *servertest.Cluster, b *archivetest.Bucket) { b.SetFaults(archivetest.Faults{Refuse: 100}, 0, 1) },
		"at byte 700000": func(c *servertest.Cluster, _ *archivetest.Bucket) {
			if err := c.Vol(0).Image.Apply([]image.Change{{Kind: record.KindWrite, Off: 700000, Len: 1, Data: []byte{1}}}); err != nil {
				c.T.Fatal(err)
			}
		},
	} {
		withArchivedVolume(t, func(t *testing.T, c *servertest.Cluster, b *archivetest.Bucket) {
			spoil(c, b)
			if r, err := drill(c, t.Context()); err != nil || r.Passed || !strings.Contains(r.Failure, want) {
				t.Errorf("got %+v, %v; want a failure with %q", r, err, want)
			}
		})
	}
}

func TestCanceledDrillCleansUp(t *testing.T) {
	withArchivedVolume(t, func(t *testing.T, c *servertest.Cluster, b *archivetest.Bucket) {
		ctx, cancel := context.WithCancel(t.Context())
		done := startSlowDrill(c, ctx, b)
		b.SetFaults(archivetest.Faults{Hang: 100}, 0)
		cancel()
		if r := <-done; r.Passed {
			t.Errorf("a canceled drill passed: %+v", r)
		}
	})
}

func TestDrillRemovesTheLeftoversOfACrash(t *testing.T) {
	withArchivedVolume(t, func(t *testing.T, c *servertest.Cluster, b *archivetest.Bucket) {
		name := client.DrillName(c.Vol(0).UUID().String())
		if _, err := servertest.Command[client.SnapshotReport](t.Context(), c.Vol(0), "bookmark", `{"name":"`+name+`"}`); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Servers[0].CreateVolume(t.Context(), volume.Options{Name: name, Size: c.Volume.Size, Servers: c.Volume.Servers}, false); err != nil {
			t.Fatal(err)
		}
		if _, err := servertest.Command[client.FromArchiveReport](t.Context(), scratch(c), "from-archive", `{"volume":"vol0"}`); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute) // an ordinary volume would be archived by now
		if r, err := drill(c, t.Context()); !r.Passed {
			t.Errorf("got %+v, %v; want a passed drill", r, err)
		}
	})
}

// A lost chunk reaches the cluster's status without a write or a verify, and a new base clears it.
func TestStatusReportsAnUnrestorableArchive(t *testing.T) {
	withArchivedVolume(t, func(t *testing.T, c *servertest.Cluster, b *archivetest.Bucket) {
		check := func(want bool) {
			t.Helper()
			synctest.Wait() // the sender may be changing at this very instant
			st, _ := servertest.Ask[client.ClusterStatus](t, c.Servers[0], "GET", "/v1/status?cluster", "")
			if v := st.ClusterVolumes[0]; v.ArchiveLate != want || strings.Contains(v.Reason, "archive") != want {
				t.Errorf("archive_late %v, reason %q; want %v", v.ArchiveLate, v.Reason, want)
			}
			for i := range c.Servers {
				if a := c.Vol(i).Archived(); (a.Sends || !want) && (a.BaselessSeconds > 300) != want {
					t.Errorf("server %d has lacked a base for %v s; want over 300: %v", i, a.BaselessSeconds, want)
				}
			}
		}
		b.SetFaults(archivetest.Faults{NoChunks: true}, 0, 1)
		b.Lose("chunks/", func(all []string) []string { return all })
		c.Connect(0, "db").Write(8192, []byte("more")) // an idle volume is audited only once a day
		time.Sleep(time.Hour + 10*time.Minute)         // virtual time
		// The senders take turns, and each may find the lock of the one before.
		for range 15 {
			time.Sleep(time.Minute)
			check(true)
		}
		b.SetFaults(archivetest.Faults{}, 0, 1)
		time.Sleep(10 * time.Minute)
		check(false)
	})
}

// Bug: the code was "refused", although the drill's snapshot stayed.
func TestRefusedDrillThatCannotCleanUpIsIncomplete(t *testing.T) {
	withArchive(t, func(t *testing.T, c *servertest.Cluster, _ *archivetest.Bucket) {
		var refuses atomic.Bool
		for _, s := range c.Servers {
			s.Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
				if call.Path == "/peer/lifecycle-check" || refuses.Load() && call.Path == server.SnapshotRoute.Path {
					refuses.Store(true)
					return replica.ErrRefused
				}
				return serve()
			})
		}
		_, err := c.Operator(0).Drill(t.Context(), "vol0", client.DrillRequest{})
		wantCode(t, err, client.CodeIncomplete, "remove snapshot")
	})
}
