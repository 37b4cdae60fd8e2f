package clusterops_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/balance"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func TestRefusalsHaveTheirCauses(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		ctx, a := t.Context(), c.Operator(0)
		c.WantCause(client.CauseState)(a.Retire(ctx, client.RetireRequest{Server: "a"}))
		c.WantCause(client.CauseInUse)(a.Retire(ctx, client.RetireRequest{Server: "b"}))
		c.WantCause(client.CauseState)(a.Heal(ctx, client.HealRequest{Servers: []string{"b"}}))
		c.WantCause(client.CauseInvalid)(a.Forget(ctx, "vol0", client.ForgetRequest{Server: "b", NoMajority: true, Undo: true}))
		c.WantCause(client.CauseInvalid)(a.Cordon(ctx, client.CordonRequest{Servers: []string{"b"}, Undrain: true}))
		c.WantCause(client.CauseInvalid)(a.Cordon(ctx, client.CordonRequest{All: true, Undo: true, Undrain: true}))
		c.WantCause(client.CauseNeedsOverride)(a.Cordon(ctx, client.CordonRequest{Servers: []string{"b", "c"}, MaintenanceSeconds: 60}))
		if _, err := a.Revoke(ctx, client.RevokeRequest{Certificate: []byte{1}, Older: true}); err == nil || !strings.Contains(err.Error(), "nor older") {
			t.Errorf("one certificate, and older ones: got %v", err)
		}
		c.Kill(0)
		c.Kill(2)
		time.Sleep(time.Minute)
		b := c.Operator(1)
		c.WantCause(client.CauseUnavailable)(b.Drain(ctx, client.DrainRequest{Server: "c"}))
		if r, err := b.Promote(ctx, "vol0", client.PromoteRequest{}); err != nil || r.Cause != client.CauseNeedsOverride {
			t.Errorf("a promotion in a minority: got %+v, %v", r, err)
		}
	})
}

func TestUncordonEndsADrainIfAsked(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		a := c.Operator(0)
		c.Must(a.Drain(t.Context(), client.DrainRequest{Server: "c"}))
		for _, q := range []client.CordonRequest{{}, {Undrain: true, DryRun: true}, {Undrain: true}} {
			q.Servers = []string{"b", "c"}
			q.Undo = true
			r, err := a.Cordon(t.Context(), q)
			draining := pollAt(c, 0).Servers[2].Draining
			if err != nil || slices.Equal(r.Undrained, []string{"c"}) != q.Undrain || draining != (q.DryRun || !q.Undrain) {
				t.Errorf("%+v: got %+v, %v; c is draining: %v", q, r, err, draining)
			}
		}
	})
}

func TestPlanOfADrainNamesRemovedVolumes(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		ctx, a := t.Context(), c.Operator(0)
		c.Must(a.Create(ctx, "old", client.CreateRequest{SizeBytes: 1 << 20, Copies: 3}))
		c.Must(a.Snapshot(ctx, "old", client.SnapshotRequest{Name: "s"}))
		c.Must(a.Remove(ctx, "old", client.RemoveRequest{}))
		for _, server := range []string{"a", "c"} {
			if r, err := a.Drain(ctx, client.DrainRequest{Server: server, DryRun: true}); err != nil || len(r.Removed) != 1 {
				t.Errorf("%s: got %+v, %v", server, r, err)
			}
		}
	})
}

func TestOneRequestSpreadsTheMasters(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		for _, name := range []string{"v", "w"} {
			c.Must(c.Operator(0).Create(t.Context(), name, client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "b", "c"}}))
		}
		for i, want := range []string{"map[a:3 b:0 c:0]", "map[a:1 b:1 c:1]"} {
			time.Sleep(time.Second)
			r, err := c.Operator(1).Balance(t.Context(), client.BalanceRequest{DryRun: i == 0})
			if got := fmt.Sprint(balance.Leads(new(pollAt(c, 0)))); err != nil || len(r.Moves) != 2 || got != want {
				t.Errorf("got %+v, %v and the masters %s, want %s", r, err, got, want)
			}
		}
	})
}
