package volumeops_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/transfer"
)

func copies(n int64) client.VolumeResource { return client.VolumeResource{Copies: &n} }

// withCopies runs f in a cluster of n servers, with a volume db on the given ones.
func withCopies(t *testing.T, n int, on []string, f func(c *servertest.Cluster, a *client.Client)) {
	servertest.InBubble(t, n, noTable, func(t *testing.T, c *servertest.Cluster) {
		c.Start([]int{0, 1, 2, 3, 4}[:n]...)
		c.Must(c.Operator(0).Create(t.Context(), "db", client.CreateRequest{SizeBytes: 1 << 20, Servers: on}))
		time.Sleep(10 * time.Second)
		f(c, c.Operator(n-1))
	})
}

// settled returns db after its copies had the time to be filled.
func settled(c *servertest.Cluster, a *client.Client) client.VolumeResource {
	c.T.Helper()
	time.Sleep(30 * time.Second)
	v, err := a.GetVolume(c.T.Context(), "db")
	c.Must(v, err)
	return v
}

func TestCopiesGoUpAndDownAndKeepDataAndSnapshots(t *testing.T) {
	withCopies(t, 4, []string{"a"}, func(c *servertest.Cluster, a *client.Client) {
		ctx := c.T.Context()
		c.PutDay("db", "monday", "gold")
		was := settled(c, a)
		for _, n := range []int64{2, 3, 2, 1, 4, 2, 4, 1, 3, 3} {
			c.Must(a.PatchVolume(ctx, "db", copies(n), client.ChangeFlags{AcceptLoss: true, DryRun: true}))
			if v := settled(c, a); !slices.Equal(v.Servers, was.Servers) || !slices.Equal(v.Witnesses, was.Witnesses) {
				c.T.Fatalf("the dry run of copies=%d has changed the members to %v and %v", n, v.Servers, v.Witnesses)
			}
			answer, err := a.PatchVolume(ctx, "db", copies(n), client.ChangeFlags{AcceptLoss: n == 1})
			c.Must(answer, err)
			was = settled(c, a)
			witnesses, policy := 0, "majority"
			switch n {
			case 1:
				policy = "suspend"
			case 2:
				witnesses = 1
			}
			want := fmt.Sprint(n, witnesses, " ", policy, " ", client.StateHealthy)
			if got := fmt.Sprint(*was.Copies, len(was.Witnesses), " ", *was.OnDegraded, " ", was.State); got != want {
				c.T.Fatalf("copies=%d: got %s, want %s", n, got, want)
			}
			if !slices.Equal(answer.Servers, was.Servers) || answer.Set.Copies != n || answer.Set.OnDegraded != policy {
				c.T.Errorf("copies=%d: the answer has %v and %+v, want %v", n, answer.Servers, answer.Set, was.Servers)
			}
			gold, err := c.Operator(0).GetSnapshot(ctx, "db", "gold")
			if err != nil || !slices.Equal(*gold.Servers, was.Servers) {
				c.T.Errorf("copies=%d: got the snapshot on %v, %v", n, gold.Servers, err)
			}
			for _, id := range was.Servers {
				c.WantDay(int(id[0]-'a'), "db", "monday")
			}
		}
	})
}

func TestRefusedNumberOfCopiesChangesNothing(t *testing.T) {
	withCopies(t, 4, []string{"a", "b", "c", "d"}, func(c *servertest.Cluster, a *client.Client) {
		ctx := c.T.Context()
		c.WantCause(client.CauseNeedsOverride)(a.PatchVolume(ctx, "db", copies(1), safely))
		c.WantCause(client.CauseState)(a.PatchVolume(ctx, "db", client.VolumeResource{Copies: new(int64(5)), Label: new("x")}, safely))
		c.WantCause(client.CauseInvalid)(a.PatchVolume(ctx, "db", client.VolumeResource{Copies: new(int64(3)), Apart: new("zone")}, safely))
		c.Must(a.Set(ctx, "db", client.SetRequest{OnDegraded: "majority"}))
		c.WantCause(client.CauseState)(a.PatchVolume(ctx, "db", copies(1), client.ChangeFlags{AcceptLoss: true}))
		if v := settled(c, a); *v.Copies != 4 || *v.Label != "" {
			c.T.Errorf("got copies on %v and the label %q", v.Servers, *v.Label)
		}
	})
}

func TestFewerCopiesDropTheAbsentOneFirst(t *testing.T) {
	withCopies(t, 4, []string{"a", "b", "c", "d"}, func(c *servertest.Cluster, a *client.Client) {
		c.Kill(1)
		settled(c, a)
		c.Must(a.PatchVolume(c.T.Context(), "db", copies(3), safely))
		if v := settled(c, a); strings.Join(v.Servers, "") != "acd" || v.State != client.StateHealthy {
			c.T.Errorf("got a %s volume on %v", v.State, v.Servers)
		}
	})
}

func TestSameNumberOfCopiesAddsAMissingWitness(t *testing.T) {
	withCopies(t, 3, []string{"a", "b"}, func(c *servertest.Cluster, a *client.Client) {
		c.Must(a.PatchVolume(c.T.Context(), "db", settled(c, a), safely))
		if v := settled(c, a); len(v.Witnesses) != 0 {
			c.T.Errorf("a volume that was read and sent back has got the witnesses %v", v.Witnesses)
		}
		c.Must(a.PatchVolume(c.T.Context(), "db", copies(2), safely))
		if v := settled(c, a); strings.Join(v.Witnesses, "") != "c" {
			c.T.Errorf("got the witnesses %v, want c", v.Witnesses)
		}
	})
}

func TestFewerCopiesWaitForTheLastContentOfASnapshot(t *testing.T) {
	withCopies(t, 3, []string{"a", "b"}, func(c *servertest.Cluster, a *client.Client) {
		ctx := c.T.Context()
		c.PutDay("db", "monday", "gold")
		c.PutDay("db", "friday", "silver")
		var sends atomic.Bool
		for _, s := range c.Servers {
			s.Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
				if call.Path == transfer.PageRoute.Path && !sends.Load() {
					return errors.New("not now")
				}
				return serve()
			})
		}
		c.Must(a.PatchVolume(ctx, "db", copies(3), safely))
		settled(c, a)
		c.Must(a.Promote(ctx, "db", client.PromoteRequest{}))
		for _, dryRun := range []bool{true, false} {
			_, err := a.PatchVolume(ctx, "db", copies(1), client.ChangeFlags{AcceptLoss: true, DryRun: dryRun})
			if !client.IsRefusal(err) || !strings.Contains(err.Error(), "snapshot gold") {
				c.T.Fatalf("dry run %v: got %v, want a refusal that names the snapshot", dryRun, err)
			}
		}
		sends.Store(true)
		time.Sleep(10 * time.Minute)
		c.Must(a.PatchVolume(ctx, "db", copies(1), client.ChangeFlags{AcceptLoss: true}))
	})
}

func TestOnlyAnAdminChangesTheNumberOfCopies(t *testing.T) {
	withCopies(t, 4, []string{"a", "b", "c"}, func(c *servertest.Cluster, a *client.Client) {
		projects := directory.ProjectList{Version: directory.Ballot{Number: 1}, Projects: []directory.Project{{ID: "00000000000000a1", Name: "shop", Patterns: access.Patterns{"db"}}}}
		for _, s := range c.Servers {
			c.Must(nil, s.Directory().Put(projects.Entry()))
		}
		db := settled(c, a)
		ctx := access.With(c.T.Context(), access.Identity{Kind: access.Certificate, Name: "tom", Role: access.Operator, Projects: []string{"shop"}})
		c.Must(a.PatchVolume(ctx, "db", db, safely))
		c.WantCause(client.CauseForbidden)(a.PatchVolume(ctx, "db", copies(2), safely))
		c.WantCause(client.CauseForbidden)(a.PatchVolume(ctx, "db", copies(4), safely))
	})
}
