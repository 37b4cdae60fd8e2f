package team

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// projectPath is the path of a project as a resource.
const projectPath = "/v1/projects/{project}"

// The operations that this package calls.
var (
	createOp = operation.RefTo[client.ProjectRequest, client.ProjectReport]("project create")
	setOp    = operation.RefTo[client.ProjectRequest, client.ProjectReport]("project set")
	removeOp = operation.RefTo[client.RemoveProjectRequest, client.ProjectReport]("project remove")
)

func (s *service) resourceRoutes() []operation.Route {
	noMajority := operation.Parameter{Name: "no_majority", Type: operation.Flag, Summary: "Proceed without a majority of the servers."}
	keepShares := operation.Parameter{Name: "keep_shares", Type: operation.Flag, Summary: "Proceed although a volume with a share leaves the project."}
	return []operation.Route{{
		Name:    "project create",
		Pattern: "PUT " + projectPath, Action: access.ManageProjects, Changes: true, Adapter: true,
		Summary: "Create a project.",
		Query:   []operation.Parameter{operation.DryRun, noMajority},
		Handler: operation.Resource(s.put),
	}, {
		Name:    "project set",
		Pattern: "PATCH " + projectPath, Action: access.ManageProjects, Changes: true, Adapter: true,
		Summary: "Change a project's patterns or quotas.",
		Query:   []operation.Parameter{operation.DryRun, noMajority, keepShares},
		Handler: operation.Resource(s.patch),
	}, {
		Name:    "project remove",
		Pattern: "DELETE " + projectPath, Action: access.ManageProjects, Changes: true, Adapter: true,
		Summary: "Remove a project, but none of its volumes.",
		Query: []operation.Parameter{operation.DryRun, noMajority, keepShares,
			{Name: "keep_volumes", Type: operation.Flag, Summary: "Proceed although the project has volumes. They then belong to no project."}},
		Handler: operation.Resource(s.delete),
	}}
}

func (s *service) put(ctx context.Context, in *operation.Input, spec client.ProjectSpec) (client.Project, error) {
	return s.write(ctx, createOp, in, &spec)
}

func (s *service) patch(ctx context.Context, in *operation.Input, spec client.ProjectSpec) (client.Project, error) {
	return s.write(ctx, setOp, in, &spec)
}

// write calls op with the request that spec stands for.
func (s *service) write(ctx context.Context, op operation.Ref[client.ProjectRequest, client.ProjectReport], in *operation.Input, spec *client.ProjectSpec) (client.Project, error) {
	if name := in.Path["project"]; spec.Name != "" && spec.Name != name {
		return client.Project{}, fmt.Errorf("%w: the body names project %.80q, and the path %.80q; a project cannot be renamed", server.ErrBadRequest, spec.Name, name)
	}
	quota := &spec.Quota
	report, err := operation.Call(ctx, s.host, op, in.At(), client.ProjectRequest{
		ID: spec.ID, Patterns: spec.Patterns, KeepShares: in.Flag("keep_shares"), NoMajority: in.Flag("no_majority"), DryRun: in.Flag("dry_run"),
		SizeBytes: quota.SizeBytes, Volumes: quota.Volumes, Snapshots: quota.Snapshots, IOPS: quota.IOPS, BandwidthBytes: quota.BandwidthBytes,
		RetainedBytes: quota.RetainedBytes, ArchivedBytes: quota.ArchivedBytes,
	})
	return report.Project, err
}

func (s *service) delete(ctx context.Context, in *operation.Input, _ operation.None) (client.ProjectReport, error) {
	return operation.Call(ctx, s.host, removeOp, in.At(),
		client.RemoveProjectRequest{KeepVolumes: in.Flag("keep_volumes"), KeepShares: in.Flag("keep_shares"), NoMajority: in.Flag("no_majority"), DryRun: in.Flag("dry_run")})
}
