package team

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/team/audit"
)

// auditRoutes returns the route of the audit trail.
func (s *service) auditRoutes() []operation.Route {
	return []operation.Route{{
		Pattern: "GET " + client.AuditPath, Action: access.See, Filtered: true,
		Summary: "List one page of the audit trail: the commands that have changed something, and the refused requests.",
		Query: []operation.Parameter{
			{Name: "since", Type: operation.Text, Summary: "Only the commands that began at this time or later, such as 2026-01-31T15:04:05Z."},
			{Name: "until", Type: operation.Text, Summary: "Only the commands that began at this time or earlier."},
			{Name: "volume", Type: operation.Text, Summary: "Only the commands about the volume with this uuid, or the volumes that have or had this name, under any of their names."},
			{Name: "project", Type: operation.Text, Summary: "Only the commands about this project or its volumes."},
			{Name: "actor", Type: operation.Text, Summary: "Only the commands of the sender with this name or uid, or of a plugin whose claim contains this text."},
			{Name: "after", Type: operation.Text, Summary: "Where the page begins: the field cursor of an earlier page or entry."},
			{Name: "cursors", Type: operation.Flag, Summary: "Give each entry its cursor."},
			{Name: "last", Type: operation.Number, Summary: "Only so many of the newest entries, at most 500."},
		},
		Handler: operation.Get(s.readAudit),
	}}
}

func (s *service) readAudit(ctx context.Context, in *operation.Input) (client.AuditTrail, error) {
	q, err := client.ParseAuditQuery(in.Query)
	if err != nil {
		return client.AuditTrail{}, fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	t := s.host.Server.Directory().Metadata()
	sender, _ := access.From(ctx)
	reader := audit.ScopeOf(sender, t)
	for _, id := range reader.Projects {
		reader.Projects = append(reader.Projects, t.OtherIDs(id)...)
	}
	reader.HasLost = func(uuid string) bool {
		_, listed := t.Volume(directory.ParseUUID(uuid))
		project, _ := t.ProjectOfVolume(directory.ParseUUID(uuid))
		return listed && !slices.Contains(reader.Projects, project.ID)
	}
	page, err := s.host.Server.Audit().Read(ctx, q, reader)
	if errors.Is(err, audit.ErrCursor) {
		err = fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	return page, err
}

func (s *service) addAuditTrouble(r *overview.Report) {
	if err := s.host.Server.Audit().Trouble(); err != nil {
		finding.AddToServer(&r.Server, finding.New(finding.FailingAudit, "the audit trail cannot be written: "+err.Error(),
			finding.Manual("on "+s.host.Server.ID().String()+": free space in the data directory, or repair its disk")))
	}
}
