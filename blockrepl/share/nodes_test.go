package share_test

import (
	"slices"
	"sync"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func wantNodes(c *servertest.Cluster, want ...string) {
	c.T.Helper()
	if got, err := c.Operator(0).Share(c.T.Context(), "v"); err != nil || !slices.Equal(got.Initiators, want) {
		c.T.Errorf("the share admits %q, %v; want %q", got.Initiators, err, want)
	}
}

func TestNodesThatComeAtOnceAreAllAdmitted(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, _ *servertest.Gateways) {
		nodes := []string{"n0", "n1", "n2"}
		var all sync.WaitGroup
		for i, node := range nodes {
			all.Go(func() {
				if _, err := c.Operator(i).ChangeShareNodes(t.Context(), "v", client.ShareNodesRequest{Add: node}); err != nil {
					t.Errorf("add %s: %v", node, err)
				}
			})
		}
		all.Wait()
		for _, bad := range []client.ShareNodesRequest{{}, {Add: "n3", Remove: "n0"}, {Remove: "n0", RemoveAll: true}} {
			c.WantCause(client.CauseInvalid)(c.Operator(0).ChangeShareNodes(t.Context(), "v", bad))
		}
		wantNodes(c, nodes...)
	})
}

func TestShareExistsWhileItHasNodes(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, _ *servertest.Gateways) {
		ctx := t.Context()
		a := c.Operator(2)
		for _, q := range []client.ShareNodesRequest{{Add: "n0"}, {Add: "n1"}, {Add: "n1"}, {Remove: "n0"}} {
			c.Must(a.ChangeShareNodes(ctx, "v", q))
		}
		wantNodes(c, "n1")
		for _, want := range []bool{true, false} {
			if r, err := a.ChangeShareNodes(ctx, "v", client.ShareNodesRequest{Remove: "n1"}); err != nil || r.Removed != want {
				t.Errorf("got %+v, %v; want removed to be %t", r, err, want)
			}
		}

		c.Must(a.PutShare(ctx, "v", files, plain))
		c.WantCause(client.CauseExists)(a.ChangeShareNodes(ctx, "v", client.ShareNodesRequest{Add: "n0"}))
		c.Must(a.ChangeShareNodes(ctx, "v", client.ShareNodesRequest{RemoveAll: true}))
		c.Must(a.DeleteShare(ctx, "v", client.RemoveShareRequest{})) // the operator's share has stayed
	})
}
