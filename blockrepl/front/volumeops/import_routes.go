package volumeops

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// Comes from: `volume import`, or a program. Does: declares the beginning and the end of an import. Goes to: import.go.

func (s *service) importRoutes() []operation.Route {
	return []operation.Route{{
		Name:    "volume import",
		Pattern: string(BeginImport), Action: access.Create, Changes: true, Adapter: true, PathNames: operation.NewName, Lookup: operation.NoLookup,
		Summary: "Create NAME.partial for an import, in place of an earlier import that is unfinished.",
		Handler: operation.Resource(s.beginImport),
	}, {
		Name:    "volume import",
		Pattern: string(FinishImport), Action: access.Import, Changes: true, Adapter: true, Lookup: operation.NoLookup,
		Summary: "Give NAME.partial its options and its final name. The parameter uuid is required.",
		Handler: operation.Resource(s.finishImport),
		// The rename checks this right too, but only after the options have changed.
		Needs: operation.InBody(func(q *FinishImportRequest, n *operation.Needs) { n.Right(access.Override, q.NoMajority) }),
	}}
}

func (s *service) beginImport(ctx context.Context, in *operation.Input, q client.CreateRequest) (BeginImportReport, error) {
	r, err := Importer{importCaller{operation.Volumes{Host: s.host}}}.Begin(ctx, in.Target.Name, q)
	return r, importFailure(err)
}

func (s *service) finishImport(ctx context.Context, in *operation.Input, q FinishImportRequest) (client.RenameReport, error) {
	if in.At().ID.IsZero() {
		return client.RenameReport{}, invalid("the parameter uuid is missing; give the uuid from the answer to begin-import")
	}
	if q.Receipt != client.ImportReceipt(in.Target.ID.String()) {
		return client.RenameReport{}, invalid("the field receipt is missing or wrong; give the receipt from the answer to the volume's last data")
	}
	r, err := Importer{importCaller{operation.Volumes{Host: s.host, At: operation.At{ID: in.Target.ID}}}}.Finish(ctx, in.Target.Name, q)
	return r, importFailure(err)
}

// importFailure answers an Importer's error as it is, with its advice apart from its text.
func importFailure(err error) error {
	if e, ok := err.(*client.CommandError); ok {
		err = &operation.Failure{Status: operation.FailureOf(e).Status, Body: *e}
	}
	return err
}

// importCaller implements ImportSteps with Go calls.
type importCaller struct{ operation.Volumes }

func (c importCaller) VolumesOf(ctx context.Context, volumes ...string) (client.VolumeList, error) {
	list := c.Host.VisibleVolumes(ctx, volumes...)
	return list, ctx.Err() // an interrupted list lacks volumes
}
