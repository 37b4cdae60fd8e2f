package provision_test

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func TestShareDoesNotLeaveItsProjectUnasked(t *testing.T) {
	withVolumes(t, func(t *testing.T, c *servertest.Cluster, _ *servertest.Gateways) {
		ctx, a := t.Context(), c.Operator(0)
		refused := func(_ any, err error) {
			t.Helper()
			if client.CauseOf(err) != client.CauseInUse || !strings.Contains(err.Error(), "would leave project shop") {
				t.Errorf("got %v, want a refusal for the share", err)
			}
		}
		for _, name := range []string{"v0", "v1", "v2"} {
			c.Must(a.CreateShare(ctx, name, atAnyPort))
		}
		c.Must(a.CreateProject(ctx, "shop", client.ProjectRequest{Patterns: []string{"v?"}}))
		for _, dry := range []bool{true, false} {
			refused(a.Rename(ctx, "v1", client.RenameRequest{To: "other", DryRun: dry}))
			refused(a.SetProject(ctx, "shop", client.ProjectRequest{Patterns: []string{"v0"}, DryRun: dry}))
			refused(a.DeleteProject(ctx, "shop", client.RemoveProjectRequest{KeepVolumes: true, DryRun: dry}))
		}
		c.Must(a.SetProject(ctx, "shop", client.ProjectRequest{Patterns: []string{"v?", "w?"}}))
		c.Must(a.Rename(ctx, "v1", client.RenameRequest{To: "w1"}))
		c.Must(a.Rename(ctx, "w1", client.RenameRequest{To: "other", KeepShares: true}))
		c.Must(a.SetProject(ctx, "shop", client.ProjectRequest{Patterns: []string{"v0"}, KeepShares: true}))
		c.Must(a.DeleteProject(ctx, "shop", client.RemoveProjectRequest{KeepVolumes: true, KeepShares: true}))
	})
}

func TestOperatorsShareLosesARaceWithItsVolumesMove(t *testing.T) {
	withVolumes(t, func(t *testing.T, c *servertest.Cluster, _ *servertest.Gateways) {
		ctx, a := t.Context(), c.Operator(0)
		c.Must(a.CreateProject(ctx, "shop", client.ProjectRequest{Patterns: []string{"v?"}}))
		unlock, err := c.Servers[0].Shares().LockLeaving(ctx, false, "shop", func(*directory.Volume) bool { return true })
		c.Must(nil, err)
		created := make(chan error)
		go func() {
			_, err := a.CreateShare(access.With(ctx, access.Identity{Name: "ann", Role: access.Operator, Projects: []string{"shop"}}), "v0", atAnyPort)
			created <- err
		}()
		time.Sleep(time.Second) // virtual time, in which the creation reaches the lock
		c.Must(a.Rename(ctx, "v0", client.RenameRequest{To: "other", KeepShares: true}))
		unlock()
		if err := <-created; client.CauseOf(err) != client.CauseNotFound {
			t.Errorf("got %v, want that the volume is not found", err)
		}
	})
}
