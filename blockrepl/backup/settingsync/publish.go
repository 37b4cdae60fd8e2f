package settingsync

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/team"
	"github.com/blockrepl/blockrepl/blockrepl/team/settings"
)

// Comes from: a volume that was just restored or activated. Does: gives it the templates that the description of its
// source lists. Goes to: the operations snapshot publish and snapshot unpublish.

// publishWait bounds the work for one volume.
const publishWait = time.Minute

var (
	publishOp   = operation.RefTo[team.PublishRequest, team.Template]("snapshot publish")
	unpublishOp = operation.RefTo[team.UnpublishRequest, team.Template]("snapshot unpublish")
)

// AdoptTemplates publishes the snapshots of a volume as those of its source were published.
func AdoptTemplates(ctx context.Context, h *operation.Host, volume operation.At, source *archive.Description) (r Result) {
	if source.StateVersion.Templates == 0 { // the source's cluster has never had one
		return r
	}
	ctx, cancel := context.WithTimeout(ctx, publishWait)
	defer cancel()
	volume.Step = true
	note := func(change, snapshot string, err error) {
		what := fmt.Sprintf("the %s of the template %s@%s", change, volume.Volume, snapshot)
		if err != nil {
			r.Problems = append(r.Problems, settings.Problem{Text: fmt.Sprintf("%s is left out: %v", what, err)})
		} else {
			r.Taken = append(r.Taken, what)
		}
	}
	for _, own := range h.Server.Directory().Metadata().TemplateList().Templates { // from before a switch of sites
		if own.Volume == volume.ID && !slices.ContainsFunc(source.Templates, func(m archive.Template) bool { return m.Snapshot == own.Snapshot }) {
			_, err := operation.Call(ctx, h, unpublishOp, volume, team.UnpublishRequest{Snapshot: own.Snapshot})
			note("withdrawal", own.Snapshot, err)
		}
	}
	for _, m := range source.Templates {
		note("publication", m.Snapshot, publish(ctx, h, volume, m))
	}
	return r
}

func publish(ctx context.Context, h *operation.Host, volume operation.At, m archive.Template) error {
	q := team.PublishRequest{Snapshot: m.Snapshot, DryRun: true}
	for _, id := range m.Projects {
		if p, found := h.Server.Directory().Metadata().ProjectWithID(id); found {
			q.Projects = append(q.Projects, p.Name)
		}
	}
	if len(m.Projects) > 0 && len(q.Projects) == 0 { // the request would mean all projects
		return errors.New("this cluster has none of its projects")
	}
	planned, err := operation.Call(ctx, h, publishOp, volume, q)
	if err != nil {
		return err
	}
	if !planned.Time.Equal(m.Time) {
		return errors.New("the volume has another snapshot of that name")
	}
	q.DryRun = false
	_, err = operation.Call(ctx, h, publishOp, volume, q)
	return err
}
