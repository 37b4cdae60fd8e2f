package populate_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// withSource runs f on n servers with real files. The volume src is on a, b and c, and has changed since its
// snapshot gold, which holds want.
func withSource(t *testing.T, n int, f func(t *testing.T, c *servertest.Cluster, want []byte)) {
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewDiskCluster(t, n, func(o *server.Options) { o.Volumes = nil })
		c.Start([]int{0, 1, 2, 3}[:n]...)
		want, r := make([]byte, 3<<20+512), servertest.Seeded(t)
		c.Must(c.Operator(0).Create(t.Context(), "src", client.CreateRequest{SizeBytes: int64(len(want)), Servers: []string{"a", "b", "c"}, HealAfterSeconds: new(int64(7200))}))
		cl := c.ConnectTo(0, "src")
		for _, off := range []int{0, len(want) - 300<<10} {
			cl.Write(int64(off), want[off:][:copy(want[off:], servertest.Noise(r, 300<<10))])
		}
		c.Must(c.Operator(0).Snapshot(t.Context(), "src", client.SnapshotRequest{Name: "gold"}))
		for range 30 {
			cl.Write(512*r.Int64N(int64(len(want))/512-20), servertest.Noise(r, 512*(1+r.IntN(20))))
		}
		c.Must(nil, cl.Change(volume.OpTrim, 64<<10, nil, 2<<20))
		cl.Close()
		f(t, c, want)
	})
}

func cloneGold(c *servertest.Cluster, ctx context.Context, q client.CloneRequest) client.CloneReport {
	c.T.Helper()
	q.At = "gold"
	r, err := c.Operator(0).Clone(ctx, "src", q, nil)
	if err != nil {
		c.T.Errorf("clone to %s: %v", q.To, err)
	}
	return r
}

// wantClone checks the images of a clone once all its members had time to catch up, and that nothing else is left.
func wantClone(c *servertest.Cluster, name string, want []byte, which ...int) {
	c.T.Helper()
	time.Sleep(10 * time.Second)
	for _, i := range which {
		v := c.Servers[i].Volume(name)
		if v == nil {
			c.T.Fatalf("server %d has no %s", i, name)
		}
		if got, err := os.ReadFile(v.Local().Image); err != nil || !bytes.Equal(got, want) || !bytes.Equal(c.ConnectTo(i, name).Read(0, len(want)), want) {
			c.T.Errorf("%s has other content on server %d: %v", name, i, err)
		}
		files, _ := filepath.Glob(filepath.Join(c.Options(i).DataDir, "images", "*"))
		if j := slices.IndexFunc(files, func(f string) bool { return !strings.HasSuffix(f, ".img") || strings.Contains(f, ".partial") }); j >= 0 {
			c.T.Errorf("%s is left", files[j])
		}
	}
}

// refuse makes server i fail the requests whose path ends in step, after it has served them if late is set.
func refuse(c *servertest.Cluster, i int, step string, late bool) {
	c.Servers[i].Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
		if !strings.HasSuffix(call.Path, step) {
			return serve()
		}
		if late {
			_ = serve() // its answer is lost
		}
		return errors.New("broken")
	})
}

func TestServersCloneFromTheirOwnCopies(t *testing.T) {
	withSource(t, 3, func(t *testing.T, c *servertest.Cluster, want []byte) {
		c.Must(c.Operator(0).Set(t.Context(), "src", client.SetRequest{ScrubEverySeconds: new(int64(3600)), Snapshots: new("daily:7")}))
		c.Must(c.Operator(0).Set(t.Context(), "src", client.SetRequest{Label: new("shop/db"), Origin: new("1f")})) // not inherited
		r := cloneGold(c, t.Context(), client.CloneRequest{To: "test"})
		wantClone(c, "test", want, 0, 1, 2)
		v := c.Servers[0].Volume("test")
		status, err := v.Status(t.Context())
		if err != nil || status.Last != 1 || len(status.Config.InSync) != 3 || r.State != "" || r.UUID != v.UUID().String() {
			t.Errorf("the clone has %d records and %v in sync, and is reported as %+v: %v", status.Last, status.Config.InSync, r, err)
		}
		if st := &status.Config; st.HealAfter != 2*time.Hour || st.Settings != "default_policy=majority scrub_every=1h0m0s" || st.OnDegraded != roster.Majority {
			t.Errorf("the clone has the options %+v and %+v", st.Options, st.Placement)
		}
		c.Must(c.Operator(0).Remove(t.Context(), "src", client.RemoveRequest{Disconnect: true, NoMajority: true}))
		for i := range 3 {
			c.Kill(i)
		}
		c.Start(0, 1, 2)
		if got := c.ConnectTo(1, "test").Read(0, len(want)); !bytes.Equal(got, want) {
			t.Error("the clone has other content after a crash")
		}
	})
}

// All records of the clone are still kept, but they do not hold its content.
func TestMemberWithoutAStagingImageGetsAResync(t *testing.T) {
	for _, down := range []bool{false, true} {
		withSource(t, 3, func(t *testing.T, c *servertest.Cluster, want []byte) {
			if refuse(c, 2, "/draft", false); down {
				c.Kill(2)
				time.Sleep(3 * time.Second)
			}
			if r := cloneGold(c, t.Context(), client.CloneRequest{To: "test"}); r.State != client.StateDegraded || !slices.Equal(r.Absent, []string{"c"}) {
				t.Errorf("the clone is reported as %+v", r)
			}
			if down {
				c.Start(2)
			}
			wantClone(c, "test", want, 0, 1, 2)
		})
	}
}

// Server d has no draft, and the master dies before it has told d of the clone.
func TestFreshDegradedCloneSurvivesItsMaster(t *testing.T) {
	withSource(t, 4, func(t *testing.T, c *servertest.Cluster, want []byte) {
		refuse(c, 3, "/fetch-draft", false)
		r := cloneGold(c, t.Context(), client.CloneRequest{To: "test", Servers: []string{"a", "b", "d"}})
		if !slices.Equal(r.Absent, []string{"d"}) {
			t.Fatalf("the clone is reported as %+v", r)
		}
		master := int(r.Servers[0][0] - 'a')
		c.Kill(master)
		wantClone(c, "test", want, 1-master, 3)
	})
}

func TestRotOfTheSourceStaysVisibleInTheClone(t *testing.T) {
	withSource(t, 3, func(t *testing.T, c *servertest.Cluster, want []byte) {
		c.Must(c.Operator(0).Create(t.Context(), "one", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a"}}))
		cl := c.ConnectTo(0, "one")
		cl.Write(8192, want[:8192])
		cl.Close()
		c.Must(c.Operator(0).Snapshot(t.Context(), "one", client.SnapshotRequest{Name: "gold"}))
		f, err := os.OpenFile(c.Servers[0].Volume("one").Local().Image, os.O_WRONLY, 0)
		c.Must(nil, err)
		c.Must(f.WriteAt([]byte("rotten"), 8192))
		f.Close()
		c.Must(c.Operator(0).Clone(t.Context(), "one", client.CloneRequest{At: "gold", To: "test"}, nil))
		if cl = c.ConnectTo(0, "test"); !bytes.Equal(cl.Read(12288, 4096), want[4096:8192]) {
			t.Error("the block beside the rotten one has other content")
		}
		if err := cl.ReadAt(t.Context(), make([]byte, 4096), 8192); err == nil {
			t.Error("the clone serves the rotten block")
		}
	})
}

func TestTenClonesAtOnceSpreadTheirMasters(t *testing.T) {
	withSource(t, 3, func(t *testing.T, c *servertest.Cluster, want []byte) {
		var all sync.WaitGroup
		masters := make([]string, 10)
		for i := range masters {
			all.Go(func() {
				masters[i] = append(cloneGold(c, t.Context(), client.CloneRequest{To: fmt.Sprint("vm", i)}).Servers, "")[0]
			})
		}
		all.Wait()
		for i := range masters {
			wantClone(c, fmt.Sprint("vm", i), want, i%3)
		}
		for _, id := range []string{"a", "b", "c"} {
			if n := strings.Count(strings.Join(masters, ""), id); n < 2 {
				t.Errorf("the masters are %v", masters)
			}
		}
	})
}

func TestCloneAvoidsServersThatAreDownOrDraining(t *testing.T) {
	for _, down := range []bool{false, true} {
		withSource(t, 4, func(t *testing.T, c *servertest.Cluster, want []byte) {
			if down {
				c.Kill(2)
				time.Sleep(3 * time.Second)
			} else {
				c.Must(c.Operator(2).Drain(t.Context(), client.DrainRequest{Server: "c"}))
			}
			r := cloneGold(c, t.Context(), client.CloneRequest{To: "test"})
			if got := slices.Sorted(slices.Values(r.Servers)); !slices.Equal(got, []string{"a", "b", "d"}) {
				t.Errorf("the clone is on %v", got)
			}
			wantClone(c, "test", want, 0, 1, 3)
		})
	}
}

func TestCloneIsPlacedAnewOnRequest(t *testing.T) {
	withSource(t, 4, func(t *testing.T, c *servertest.Cluster, want []byte) {
		if r := cloneGold(c, t.Context(), client.CloneRequest{To: "two", Copies: 2}); len(r.Servers) != 2 {
			t.Errorf("two copies are on %v", r.Servers)
		}
		cloneGold(c, t.Context(), client.CloneRequest{To: "far", Servers: []string{"d"}})
		wantClone(c, "far", want, 3)
		if status, _ := c.Servers[3].Volume("far").Status(t.Context()); status.Config.HealAfter != 2*time.Hour {
			t.Errorf("the clone heals after %v", status.Config.HealAfter)
		}
		if _, err := c.Operator(0).Clone(t.Context(), "src", client.CloneRequest{At: "gold", To: "fast", Tags: []string{"ssd"}}, nil); err == nil || !strings.Contains(err.Error(), "no tag ssd") {
			t.Errorf("with a tag that no server has: %v", err)
		}
	})
}

func TestInterruptedCloneKeepsItsStagingImagesUntilARestart(t *testing.T) {
	for _, restart := range []bool{false, true} {
		withSource(t, 3, func(t *testing.T, c *servertest.Cluster, want []byte) {
			ctx, cancel := context.WithCancel(t.Context())
			c.Before("create-clone", cancel, "/create-clone")
			if _, err := c.Operator(0).Clone(ctx, "src", client.CloneRequest{At: "gold", To: "test"}, nil); err == nil || c.Servers[0].Volume("test") != nil {
				t.Fatalf("the clone was not interrupted: %v", err)
			}
			if restart {
				c.Kill(1)
				c.Start(1)
			}
			time.Sleep(time.Minute)
			if stagingImages, _ := filepath.Glob(filepath.Join(c.Options(1).DataDir, "images", "*.draft")); (len(stagingImages) == 0) != restart {
				t.Errorf("after a restart (%v) the drafts are %v", restart, stagingImages)
			}
			c.Before("create-clone", func() {})
			cloneGold(c, t.Context(), client.CloneRequest{To: "test"})
			wantClone(c, "test", want, 0, 1, 2)
		})
	}
}

func TestCloneOutlivesAnInitialMemberAndALostAnswer(t *testing.T) {
	withSource(t, 3, func(t *testing.T, c *servertest.Cluster, want []byte) {
		var refused atomic.Bool
		c.Servers[1].Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
			if strings.HasSuffix(call.Path, "/create-clone") && !refused.Swap(true) {
				return errors.New("broken")
			}
			return serve()
		})
		cloneGold(c, t.Context(), client.CloneRequest{To: "again", Servers: []string{"b", "a", "c"}})
		refuse(c, 1, "/create-clone", true)
		cloneGold(c, t.Context(), client.CloneRequest{To: "unheard", Servers: []string{"b", "a", "c"}})
		wantClone(c, "again", want, 0, 1, 2)
		wantClone(c, "unheard", want, 0, 1, 2)
	})
}

func TestPartialVolumeBesideItsCompleteCloneIsDeleted(t *testing.T) {
	withSource(t, 3, func(t *testing.T, c *servertest.Cluster, want []byte) {
		c.Before("create-clone", func() {}, "/remove")
		cloneGold(c, t.Context(), client.CloneRequest{To: "test"})
		if c.Servers[0].Volume("test.partial") == nil {
			t.Fatal("the partial volume was removed")
		}
		c.Before("remove", func() {})
		wantClone(c, "test", want, 0, 1, 2)
	})
}

// Bug: a rename is kept in the roster's settings, and a clone inherited it as a claim to its source's name.
func TestCloneOfARenamedVolumeHasOnlyItsOwnName(t *testing.T) {
	withSource(t, 3, func(t *testing.T, c *servertest.Cluster, want []byte) {
		c.Must(c.Servers[0].RenameVolume(t.Context(), "src", "base"))
		c.Must(c.Operator(0).Clone(t.Context(), "base", client.CloneRequest{At: "gold", To: "test"}, nil))
		wantClone(c, "test", want, 0, 1, 2)
		if holders := c.Servers[0].Directory().Metadata().Holders("base"); len(holders) != 1 {
			t.Errorf("the name belongs to %+v", holders)
		}
	})
}
