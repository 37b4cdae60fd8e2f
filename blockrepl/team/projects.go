package team

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/team/tenancy"
)

// Comes from: the routes of projects. Does: hides foreign projects. Goes to: package tenancy.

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
		Name: "project create", ReplacedBy: "PUT " + projectPath,
		Pattern: "POST /v1/projects/{project}/create", Action: access.ManageProjects, Changes: true,
		Summary: "Create a project.",
		Handler: projectCommand(s, "project create", (*tenancy.Service).Create),
	}, {
		Name: "project set", ReplacedBy: "PATCH " + projectPath,
		Pattern: "POST /v1/projects/{project}/set", Action: access.ManageProjects, Changes: true,
		Summary: "Change a project's patterns or quotas.",
		Handler: projectCommand(s, "project set", (*tenancy.Service).Set),
	}, {
		Name: "project remove", ReplacedBy: "DELETE " + projectPath,
		Pattern: "POST /v1/projects/{project}/remove", Action: access.ManageProjects, Changes: true,
		Summary: "Remove a project, but none of its volumes.",
		Handler: projectCommand(s, "project remove", (*tenancy.Service).Remove),
	}}
}

// projectCommand is like operation.Here, for a command about the project that the path names.
func projectCommand[Body any](s *service, what string, do func(*tenancy.Service, context.Context, string, Body) (client.ProjectReport, error)) operation.Handler {
	return operation.Here(what, func(ctx context.Context, q Body) (client.ProjectReport, error) {
		name := operation.InputOf(ctx).Path["project"]
		return aboutProject(ctx, s, name, func() (client.ProjectReport, error) { return do(s.host.Server.Projects(), ctx, name, q) })
	})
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
