package server

import (
	"context"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/archiver"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// withArchive runs f on two servers whose volume is archived.
func withArchive(t *testing.T, f func(t *testing.T, c *cluster, b *simBucket)) {
	b := &simBucket{r: seeded(t), objects: map[string]simObject{}, logf: func(string, ...any) {}}
	with := func(o *Options) {
		o.Archive, o.Rand, o.PeerTimeout = &archiver.Options{Store: simStore{b, int(o.ID[0] - 'a')}}, rand.Uint64, 10*time.Second
	}
	inBubble(t, 2, with, func(t *testing.T, c *cluster) {
		c.start(0, 1)
		c.connect(0, "db").write(4096, []byte("data"))
		time.Sleep(time.Minute) // virtual time, which is cheaper than polling
		c.awaitArchive(0)
		f(t, c, b)
	})
}

// withArchivedVolume is like withArchive, and then checks that no drill left a trace.
func withArchivedVolume(t *testing.T, f func(t *testing.T, c *cluster, b *simBucket)) {
	withArchive(t, func(t *testing.T, c *cluster, b *simBucket) {
		f(t, c, b)
		time.Sleep(time.Minute) // virtual time
		for i, s := range c.servers {
			if volumes, removed, marks := len(s.Volumes()), s.Lifecycle().Removed(), c.vol(i).timeline.Bookmarks(); volumes != 1 || len(removed)+len(marks) > 0 {
				t.Errorf("server %d is left with %d volumes, removed volumes %v, bookmarks %v", i, volumes, removed, marks)
			}
		}
		store, _ := b.snapshot()
		if heads, _, err := archive.Heads(t.Context(), store, nil); len(heads) != 1 {
			t.Errorf("the archive has %d volumes (%v), want 1", len(heads), err)
		}
	})
}

// drill asks the slave, which forwards the request.
func (c *cluster) drill(ctx context.Context) (client.DrillReport, error) {
	return command[client.DrillReport](ctx, c.vol(1), "drill", "{}")
}

func (c *cluster) scratch() *Volume {
	return c.servers[0].Volume(client.DrillName(c.vol(0).UUID().String()))
}

// startSlowDrill returns once a drill is restoring. Its result arrives on the channel.
func (c *cluster) startSlowDrill(ctx context.Context, b *simBucket) <-chan client.DrillReport {
	b.setFaults(storeFaults{slow: time.Second}, 0)
	done := make(chan client.DrillReport, 1)
	go func() {
		r, _ := c.drill(ctx)
		done <- r
	}()
	for end := time.Now().Add(time.Minute); c.scratch() == nil; time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			c.t.Fatal("the drill creates no scratch volume")
		}
	}
	time.Sleep(time.Second)
	return done
}

func TestDrillPassesWhileClientsWrite(t *testing.T) {
	withArchivedVolume(t, func(t *testing.T, c *cluster, b *simBucket) {
		c.connect(0, "db").write(0, []byte("before"))
		done := c.startSlowDrill(t.Context(), b)
		c.connect(0, "db").write(0, []byte("during"))
		if _, err := c.drill(t.Context()); err == nil || !strings.Contains(err.Error(), "already running") {
			t.Errorf("second drill: %v, want a refusal", err)
		}
		if r := <-done; !r.Passed || len(r.Servers) != 2 || r.RestoreSeconds <= 0 || r.CleanupError != "" {
			t.Errorf("got %+v, want a passed drill on two servers", r)
		}
	})
}

func TestDrillReportsABadArchive(t *testing.T) {
	for want, spoil := range map[string]func(*cluster, *simBucket){
		"no such object": func(_ *cluster, b *simBucket) { b.lose("chunks/", func(all []string) []string { return all }) },
		"not restorable": func(_ *cluster, b *simBucket) { b.setFaults(storeFaults{refuse: 100}, 0, 1) },
		"at byte 700000": func(c *cluster, _ *simBucket) {
			if err := c.vol(0).img.Apply([]image.Change{{Kind: record.KindWrite, Off: 700000, Len: 1, Data: []byte{1}}}); err != nil {
				c.t.Fatal(err)
			}
		},
	} {
		withArchivedVolume(t, func(t *testing.T, c *cluster, b *simBucket) {
			spoil(c, b)
			if r, err := c.drill(t.Context()); err != nil || r.Passed || !strings.Contains(r.Failure, want) {
				t.Errorf("got %+v, %v; want a failure with %q", r, err, want)
			}
		})
	}
}

func TestCanceledDrillCleansUp(t *testing.T) {
	withArchivedVolume(t, func(t *testing.T, c *cluster, b *simBucket) {
		ctx, cancel := context.WithCancel(t.Context())
		done := c.startSlowDrill(ctx, b)
		b.setFaults(storeFaults{hang: 100}, 0)
		cancel()
		if r := <-done; r.Passed {
			t.Errorf("a canceled drill passed: %+v", r)
		}
	})
}

func TestDrillRemovesTheLeftoversOfACrash(t *testing.T) {
	withArchivedVolume(t, func(t *testing.T, c *cluster, b *simBucket) {
		name := client.DrillName(c.vol(0).UUID().String())
		if _, err := command[client.BookmarkReport](t.Context(), c.vol(0), "bookmark", `{"name":"`+name+`"}`); err != nil {
			t.Fatal(err)
		}
		if _, err := c.servers[0].CreateVolume(t.Context(), VolumeOptions{Name: name, Size: c.volume.Size, Servers: c.volume.Servers}, false); err != nil {
			t.Fatal(err)
		}
		if _, err := command[client.FromArchiveReport](t.Context(), c.scratch(), "from-archive", `{"volume":"vol0"}`); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute) // an ordinary volume would be archived by now
		if r, err := c.drill(t.Context()); !r.Passed {
			t.Errorf("got %+v, %v; want a passed drill", r, err)
		}
	})
}

// A lost chunk reaches the cluster's status without a write or a verify, and a new base clears it.
func TestStatusReportsAnUnrestorableArchive(t *testing.T) {
	withArchivedVolume(t, func(t *testing.T, c *cluster, b *simBucket) {
		check := func(want bool) {
			t.Helper()
			st, _ := ask[client.ClusterStatus](t, c.servers[0], "GET", "/v1/status?cluster", "")
			if v := st.ClusterVolumes[0]; v.ArchiveLate != want || strings.Contains(v.Reason, "archive") != want {
				t.Errorf("archive_late %v, reason %q; want %v", v.ArchiveLate, v.Reason, want)
			}
			if alert := min(c.vol(0).Archived().BaselessSeconds, c.vol(1).Archived().BaselessSeconds) > 300; alert != want {
				t.Errorf("the alert's condition is %v, want %v", alert, want)
			}
		}
		b.setFaults(storeFaults{noChunks: true}, 0, 1)
		b.lose("chunks/", func(all []string) []string { return all })
		time.Sleep(time.Hour + 10*time.Minute) // virtual time
		check(true)
		b.setFaults(storeFaults{}, 0, 1)
		time.Sleep(10 * time.Minute)
		check(false)
	})
}
