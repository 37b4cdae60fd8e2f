package volumeops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// Comes from: import_routes.go. Does: checks and orders the steps before and after the data of an import. Goes to: the
// operations on volumes.

// ImportSteps are the steps of an import.
type ImportSteps interface {
	VolumesOf(ctx context.Context, volumes ...string) (client.VolumeList, error)
	Create(ctx context.Context, volume string, q client.CreateRequest) (client.CreateReport, error)
	Remove(ctx context.Context, volume string, q client.RemoveRequest) (client.RemoveReport, error)
	Set(ctx context.Context, volume string, q client.SetRequest) (client.SetReport, error)
	Rename(ctx context.Context, volume string, q client.RenameRequest) (client.RenameReport, error)
}

// Importer runs BeginImport and FinishImport.
type Importer struct{ Steps ImportSteps }

// CheckImportName returns an error unless an imported volume can have the name.
func CheckImportName(name string) error {
	if !client.ValidName(name+client.PartialSuffix) || !client.ValidName(name) || strings.HasSuffix(name, client.PartialSuffix) {
		return fmt.Errorf("name %q: want 1 to %d letters, digits, dots, dashes and underscores that do not end in %s", name, 64-len(client.PartialSuffix), client.PartialSuffix)
	}
	return nil
}

// Begin creates NAME.partial, in place of the remains of an earlier import.
func (im Importer) Begin(ctx context.Context, name string, q client.CreateRequest) (r BeginImportReport, err error) {
	if err := CheckImportName(name); err != nil {
		return r, invalid("%w", err)
	}
	if q.Label != "" {
		return r, invalid("an unfinished import has a label of its own; give the label to finish-import")
	}
	q.Label = client.ImportLabel
	if r.Restarted, err = im.freeNames(ctx, name, q.DryRun); err != nil {
		return r, err
	}
	if q.DryRun {
		r.CreateReport, err = im.Steps.Create(ctx, name, q)
		return r, err
	}
	q.Image = cmp.Or(q.Image, name+".img") // name the image file after the final volume, because a rename does not move it
	r.CreateReport, err = im.Steps.Create(ctx, name+client.PartialSuffix, q)
	if r.Restarted {
		err = operation.AfterChange(err)
	}
	return r, err
}

// freeNames checks that neither NAME nor NAME.partial is taken. It deletes the remains of an earlier import, except in a
// dry run, and reports whether there were any.
func (im Importer) freeNames(ctx context.Context, name string, dryRun bool) (remains bool, err error) {
	partial := name + client.PartialSuffix
	list, err := im.Steps.VolumesOf(ctx, name, partial)
	if err != nil {
		return false, err
	}
	called := func(name string) int {
		return slices.IndexFunc(list.Volumes, func(v client.VolumeLine) bool { return v.Name == name })
	}
	at := called(partial)
	switch {
	case called(name) >= 0:
		return false, importRefusal(client.CauseExists, "choose another name", "there is a volume %s already, and an import replaces nothing", name)
	case at < 0:
		return false, nil
	case list.Volumes[at].Label != client.ImportLabel:
		return false, importRefusal(client.CauseExists, "choose another name; or, if nobody needs it: "+finding.Run("volume remove", partial).Text,
			"there is a volume %s, and it is no unfinished import", partial)
	case dryRun:
		return true, nil
	}
	// Remove the partial volume by name and not by uuid, because the uuid could also reach an import that has just
	// finished and renamed its volume.
	_, err = im.Steps.Remove(ctx, partial, client.RemoveRequest{AcceptLoss: true})
	if e, ok := errors.AsType[*client.CommandError](err); ok && e.Code == client.CodeRefused && e.Cause != client.CauseUnclassified {
		return false, importRefusal(client.CauseInUse, "wait for that import, or choose another name; if none runs: "+finding.Run("volume remove", partial).Text,
			"%s cannot be removed now, so another import may be filling it", partial)
	}
	if err != nil {
		return false, err
	}
	uuid := list.Volumes[at].UUID
	list, _ = im.Steps.VolumesOf(ctx, uuid) // delete the removed volume for good; after an error it expires like any other
	for _, kept := range list.Removed {
		if kept.UUID == uuid {
			_, _ = im.Steps.Remove(ctx, kept.Name, client.RemoveRequest{AcceptLoss: true})
		}
	}
	return true, nil
}

func importRefusal(cause client.Cause, next, format string, args ...any) error {
	return &client.CommandError{Code: client.CodeRefused, Cause: cause, Text: fmt.Sprintf(format, args...), Next: next}
}

// Finish sets the remaining options of the filled volume partial, and gives that volume its final name. im.Steps must
// reach only one uuid, because another import may take the name at any time.
func (im Importer) Finish(ctx context.Context, partial string, q FinishImportRequest) (r client.RenameReport, err error) {
	name, ok := strings.CutSuffix(partial, client.PartialSuffix)
	if !ok {
		return r, invalid("volume %q is no unfinished import: want a name that ends in %s", partial, client.PartialSuffix)
	}
	if err := im.checkUnfinished(ctx, partial); err != nil {
		return r, err
	}
	q.Label, q.AcceptLoss = cmp.Or(q.Label, new("")), true // the volume has no past that anybody could want
	if _, err := im.Steps.Set(ctx, partial, q.SetRequest); err != nil {
		return r, err
	}
	r, err = im.Steps.Rename(ctx, partial, client.RenameRequest{To: name, NoMajority: q.NoMajority, DryRun: q.DryRun})
	if !q.DryRun {
		err = operation.AfterChange(err)
	}
	return r, err
}

// checkUnfinished refuses any volume but an unfinished import. Clones and restores have the same suffix, and a uuid
// reaches a volume of any name.
func (im Importer) checkUnfinished(ctx context.Context, partial string) error {
	// An empty dry run has the master's answer, whereas a list may be stale or incomplete.
	v, err := im.Steps.Set(ctx, partial, client.SetRequest{DryRun: true})
	if err != nil {
		return err
	}
	next := "see `" + finding.Run("volume show", v.Volume).Text + "`"
	switch {
	case v.Volume != partial:
		return importRefusal(client.CauseState, next, "the volume with that uuid is called %s, not %s", v.Volume, partial)
	case v.Label != client.ImportLabel:
		return importRefusal(client.CauseState, next, "volume %s lacks the label %q, so it may be an unfinished clone or restore", partial, client.ImportLabel)
	}
	return nil
}
