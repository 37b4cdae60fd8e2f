package team_test

import (
	"encoding/json"
	"net/http"
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

var (
	shop  = client.ProjectSpec{Patterns: []string{"shop-*"}, Quota: client.ProjectQuotaSpec{Volumes: new(int64(5)), IOPS: new(int64(2000))}}
	plain = client.ProjectFlags{}
)

func TestProjectIsAResource(t *testing.T) {
	servertest.InBubble(t, 2, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		ctx, a := t.Context(), c.Operator(0)
		c.Must(a.PutProject(ctx, "shop", shop, client.ProjectFlags{DryRun: true}))
		c.WantCause(client.CauseNotFound)(a.GetProject(ctx, "shop"))
		c.WantCause(client.CauseNotFound)(a.PatchProject(ctx, "shop", shop, plain))
		c.Must(a.PutProject(ctx, "shop", shop, plain))
		c.WantCause(client.CauseExists)(a.PutProject(ctx, "shop", shop, plain))
		for _, spec := range []client.ProjectSpec{{Name: "mall"}, {ID: "00000000000000a1"}, {Patterns: []string{}}} {
			c.WantCause(client.CauseInvalid)(a.PatchProject(ctx, "shop", spec, plain))
		}
		c.WantCause(client.CauseOverQuota)(a.Create(ctx, "shop-db", client.CreateRequest{SizeBytes: 1 << 20, IOPS: 3000}))
		c.Must(a.Create(ctx, "shop-db", client.CreateRequest{SizeBytes: 1 << 20}))

		c.Must(a.PatchProject(ctx, "shop", client.ProjectSpec{Quota: client.ProjectQuotaSpec{IOPS: new(int64), Snapshots: new(int64(7))}}, plain))
		read, _ := servertest.Ask[json.RawMessage](t, c.Servers[1], http.MethodGet, "/v1/projects/shop", "")
		got, status := servertest.Ask[client.Project](t, c.Servers[1], http.MethodPatch, "/v1/projects/shop", string(read))
		if want := (client.ProjectQuota{Volumes: 5, Snapshots: 7}); got.Quota != want || !slices.Equal(got.Patterns, shop.Patterns) {
			t.Errorf("writing back %s gives %d %+v, want the quota %+v", read, status, got, want)
		}

		c.WantCause(client.CauseInUse)(a.DeleteProject(ctx, "shop", client.RemoveProjectRequest{}))
		c.Must(a.DeleteProject(ctx, "shop", client.RemoveProjectRequest{KeepVolumes: true, DryRun: true}))
		c.Must(a.DeleteProject(ctx, "shop", client.RemoveProjectRequest{KeepVolumes: true}))
		c.WantCause(client.CauseNotFound)(a.DeleteProject(ctx, "shop", client.RemoveProjectRequest{}))
	})
}

// Bug: a server that had missed a project answered 404 for it, and to its team for each of its volumes.
func TestServerInAMinorityDeniesNoProject(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		root := t.Context()
		c.Must(c.Operator(2).PutProject(root, "blog", client.ProjectSpec{Patterns: []string{"blog-*"}}, plain))
		c.Kill(2)
		c.Must(c.Operator(0).PutProject(root, "shop", shop, plain))
		c.Kill(0)
		c.Kill(1)
		c.Start(2)

		alone := c.Operator(2)
		ann := access.With(root, access.Identity{Kind: access.Certificate, Name: "ann", Role: access.Operator, Projects: []string{"shop"}})
		unavailable := c.WantCause(client.CauseUnavailable)
		unavailable(alone.Project(root, "shop"))
		unavailable(alone.Project(ann, "shop"))
		unavailable(alone.Snapshots(ann, "shop-db"))
		unavailable(alone.GetProject(root, "blog"))
		c.Must(alone.Project(root, "blog"))
		for _, forced := range []bool{false, true} {
			unavailable(alone.PatchProject(root, "shop", shop, client.ProjectFlags{NoMajority: forced}))
			unavailable(alone.DeleteProject(root, "shop", client.RemoveProjectRequest{NoMajority: forced}))
		}
	})
}
