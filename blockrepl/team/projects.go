package team

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/team/tenancy"
)

// Comes from: the routes of projects. Does: hides foreign projects. Goes to: package tenancy.

const projectPath = "/v1/projects/{project}"

var (
	keepShares  = operation.Parameter{Name: "keep_shares", Type: operation.Flag, Summary: "Proceed although a volume with a share leaves the project."}
	keepVolumes = operation.Parameter{Name: "keep_volumes", Type: operation.Flag, Summary: "Proceed although the project has volumes. They then belong to no project."}
)

func (s *service) projectRoutes() []operation.Route {
	return []operation.Route{{
		Pattern: "GET /v1/projects", Action: access.See, Filtered: true,
		Summary: "List the projects that the sender may see, with their quotas and use.",
		Handler: operation.Get(s.listProjects),
	}, {
		Pattern: "GET " + projectPath, Action: access.See, Filtered: true,
		Summary: "Show a project with its volumes.",
		Handler: operation.Get(s.showProject),
	}, {
		Name:    "project create",
		Pattern: "PUT " + projectPath, Action: access.ManageProjects, Changes: true,
		Summary: "Create a project.",
		Query:   []operation.Parameter{operation.DryRun, operation.NoMajority},
		Handler: s.writeProject("project create", (*tenancy.Service).Create),
	}, {
		Name:    "project set",
		Pattern: "PATCH " + projectPath, Action: access.ManageProjects, Changes: true,
		Summary: "Change a project's patterns or quotas.",
		Query:   []operation.Parameter{operation.DryRun, operation.NoMajority, operation.AcceptLoss, keepShares},
		Handler: s.writeProject("project set", (*tenancy.Service).Set),
	}, {
		Name:    "project remove",
		Pattern: "DELETE " + projectPath, Action: access.ManageProjects, Changes: true,
		Summary: "Remove a project, but none of its volumes.",
		Query:   []operation.Parameter{operation.DryRun, operation.NoMajority, keepShares, keepVolumes},
		Handler: operation.Here("project remove", s.removeProject),
	}}
}

// writeProject returns the Handler of a PUT or a PATCH.
func (s *service) writeProject(what string, do func(*tenancy.Service, context.Context, string, client.ProjectRequest) (client.ProjectReport, error)) operation.Handler {
	return operation.Here(what, func(ctx context.Context, spec client.ProjectSpec) (client.ProjectReport, error) {
		in := operation.InputOf(ctx)
		name, quota := in.Path["project"], &spec.Quota
		if spec.Name != "" && spec.Name != name {
			return client.ProjectReport{}, fmt.Errorf("%w: the body names project %.80q, and the path %.80q; a project cannot be renamed", server.ErrBadRequest, spec.Name, name)
		}
		q := client.ProjectRequest{
			ID: spec.ID, Patterns: spec.Patterns, KeepShares: in.Has(keepShares), NoMajority: in.Has(operation.NoMajority), DryRun: in.DryRun,
			SizeBytes: quota.SizeBytes, Volumes: quota.Volumes, Snapshots: quota.Snapshots, IOPS: quota.IOPS, BandwidthBytes: quota.BandwidthBytes,
			RetainedBytes: quota.RetainedBytes, ArchivedBytes: quota.ArchivedBytes, AcceptLoss: in.Has(operation.AcceptLoss),
		}
		return aboutProject(ctx, s, name, func() (client.ProjectReport, error) { return do(s.host.Server.Projects(), ctx, name, q) })
	})
}

func (s *service) removeProject(ctx context.Context, _ operation.None) (client.ProjectReport, error) {
	in := operation.InputOf(ctx)
	name := in.Path["project"]
	q := client.RemoveProjectRequest{KeepVolumes: in.Has(keepVolumes), KeepShares: in.Has(keepShares), NoMajority: in.Has(operation.NoMajority), DryRun: in.DryRun}
	return aboutProject(ctx, s, name, func() (client.ProjectReport, error) { return s.host.Server.Projects().Remove(ctx, name, q) })
}

func (s *service) listProjects(ctx context.Context, _ *operation.Input) (client.ProjectList, error) {
	sender, _ := access.From(ctx)
	return s.host.Server.Projects().List(ctx, sender.Sees), nil
}

func (s *service) showProject(ctx context.Context, in *operation.Input) (client.ProjectDetail, error) {
	name := in.Path["project"]
	return aboutProject(ctx, s, name, func() (client.ProjectDetail, error) {
		if sender, _ := access.From(ctx); !sender.Sees(name) {
			return client.ProjectDetail{}, tenancy.NotFound(name)
		}
		return s.host.Server.Projects().Show(ctx, name)
	})
}

// aboutProject runs do, which may deny that the project exists only if this server can know.
func aboutProject[Report any](ctx context.Context, s *service, name string, do func() (Report, error)) (Report, error) {
	return operation.UnlessIgnorant(ctx, s.host, fmt.Sprintf("there is a project %.80q", name), []directory.Key{directory.ProjectsKey}, do)
}
