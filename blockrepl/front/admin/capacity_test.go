package admin_test

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

const mib = 1 << 20

// allowing returns settings that allow that many MiB on a disk in memory, which has 1 TiB.
func allowing(n float64) heal.Settings { return heal.Settings{Overcommit: n / (1 << 20)} }

// limited runs f with servers whose disks may be promised 16 MiB, of which vol0 has 1 on the first three.
func limited(t *testing.T, servers int, f func(*testing.T, *servertest.Cluster)) {
	servertest.InBubble(t, servers, func(o *server.Options) { o.Fleet = allowing(16) }, func(t *testing.T, c *servertest.Cluster) {
		c.Volume.Servers = c.Volume.Servers[:3]
		c.Start([]int{0, 1, 2, 3}[:servers]...)
		c.AwaitLinks([]int{0, 1, 2, 3}[:servers]...)
		c.AwaitHealthy(0, 1, 2)
		f(t, c)
	})
}

func wantOvercommitted(t *testing.T, what string) func(any, error) {
	return func(_ any, err error) {
		t.Helper()
		if e, ok := errors.AsType[*client.CommandError](err); !ok || !e.Overcommitted || !strings.Contains(e.Error(), " lacks ") || !strings.Contains(e.Error(), "reload") {
			t.Errorf("%s: got %v, want a refusal that names the lack and the way out", what, err)
		}
	}
}

func TestCommandsKeepToTheOvercommitLimit(t *testing.T) {
	limited(t, 3, func(t *testing.T, c *servertest.Cluster) {
		ctx, op := t.Context(), c.Operator(0)
		c.Must(op.Create(ctx, "gone", client.CreateRequest{SizeBytes: 4 * mib}))
		c.Must(op.Remove(ctx, "gone", client.RemoveRequest{}))
		c.Must(op.Create(ctx, "pair", client.CreateRequest{SizeBytes: 4 * mib, Servers: []string{"a"}}))
		c.Must(op.Create(ctx, "voted", client.CreateRequest{SizeBytes: 4 * mib, Servers: []string{"a", "b"}, Witnesses: []string{"c"}}))
		c.Must(op.Create(ctx, "big", client.CreateRequest{SizeBytes: 15 * mib, Servers: []string{"c"}}))
		c.PutDay("vol0", "monday", "monday")

		commands := []struct {
			what string
			do   func() (any, error)
		}{
			{"create", func() (any, error) {
				return op.Create(ctx, "new", client.CreateRequest{SizeBytes: mib, IgnoreSpace: true, NoMajority: true})
			}},
			{"create on named servers", func() (any, error) {
				return op.Create(ctx, "named", client.CreateRequest{SizeBytes: mib, Servers: []string{"a"}, Async: []string{"c"}})
			}},
			{"dry resize", func() (any, error) {
				return op.Resize(ctx, "vol0", client.ResizeRequest{SizeBytes: 2 * mib, DryRun: true})
			}},
			{"clone", func() (any, error) {
				return op.Clone(ctx, "vol0", client.CloneRequest{At: "monday", To: "twin"}, func(client.WorkStatus) {})
			}},
			{"resize", func() (any, error) {
				return op.Resize(ctx, "vol0", client.ResizeRequest{SizeBytes: 2 * mib, IgnoreSpace: true, NoMajority: true})
			}},
			{"restore", func() (any, error) { return op.Restore(ctx, "gone", client.RestoreRequest{}) }},
			{"member add", func() (any, error) {
				return op.Member(ctx, "pair", client.MemberRequest{Server: "c", Role: client.RoleCopy})
			}},
			{"witness to copy", func() (any, error) {
				return op.Member(ctx, "voted", client.MemberRequest{Server: "c", Role: client.RoleCopy})
			}},
		}
		for _, command := range commands {
			wantOvercommitted(t, command.what)(command.do())
		}
		for _, s := range c.Servers {
			s.Healer().Configure(allowing(32))
		}
		for _, command := range commands {
			if _, err := command.do(); err != nil {
				t.Errorf("%s with a higher limit: %v", command.what, err)
			}
		}
	})
}

func TestCloneMayTakeTheLastOfTheLimit(t *testing.T) {
	limited(t, 3, func(t *testing.T, c *servertest.Cluster) {
		c.Must(c.Operator(0).Create(t.Context(), "big", client.CreateRequest{SizeBytes: 14 * mib}))
		c.PutDay("vol0", "monday", "monday")
		c.Must(c.Operator(0).Clone(t.Context(), "vol0", client.CloneRequest{At: "monday", To: "twin"}, func(client.WorkStatus) {}))
	})
}

func TestVolumesThatAreCreatedAtOnceFillTheLimitExactly(t *testing.T) {
	limited(t, 3, func(t *testing.T, c *servertest.Cluster) {
		var made atomic.Int64
		var all sync.WaitGroup
		for i := range 9 {
			all.Go(func() {
				if r, err := c.Operator(i%3).Create(t.Context(), fmt.Sprint("v", i), client.CreateRequest{SizeBytes: 5 * mib}); err == nil {
					made.Add(1)
				} else {
					wantOvercommitted(t, "create")(r, err)
				}
			})
		}
		if all.Wait(); made.Load() != 3 {
			t.Errorf("%d volumes were created, want 3", made.Load())
		}
	})
}

func TestLargestVolumeIsTheLargestThatCreateAccepts(t *testing.T) {
	limited(t, 4, func(t *testing.T, c *servertest.Cluster) {
		ctx, op := t.Context(), c.Operator(0)
		c.Must(op.Create(ctx, "one", client.CreateRequest{SizeBytes: 3 * mib, Servers: []string{"a", "b"}}))
		c.Must(op.Create(ctx, "two", client.CreateRequest{SizeBytes: 5 * mib, Servers: []string{"a"}}))
		check := func(want int64) {
			t.Helper()
			st, err := op.ClusterStatus(ctx, "")
			if err != nil || st.Capacity.LargestBytes != want {
				t.Fatalf("got %+v, %v, want %d as the largest", st.Capacity, err, want)
			}
			if got := st.ClusterVolume("one").Disks; len(got) != 2 || got[1].Server != "b" || got[1].Disk != "data" {
				t.Errorf("got the disks %+v", got)
			}
			c.Must(op.Create(ctx, "new", client.CreateRequest{SizeBytes: want, DryRun: true}))
			wantOvercommitted(t, "a larger one")(op.Create(ctx, "new", client.CreateRequest{SizeBytes: want + mib, DryRun: true}))
		}
		check(12 * mib)
		c.Kill(2)
		time.Sleep(time.Minute)
		check(12 * mib) // b and d found it, and c follows
	})
}
