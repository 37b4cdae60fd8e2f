package restorejob

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// PlanDrill is the dry run of a drill. It has the volume's master check both steps: the restore, and the creation of
// the scratch volume. v is the master's view of the volume.
func PlanDrill(ctx context.Context, master Operations, v *client.VolumeStatus, q client.DrillRequest) (r client.DrillReport, err error) {
	none := &client.CommandError{Code: client.CodeRefused, Cause: client.CauseState, Text: fmt.Sprintf("backup drill: %s has no backup", v.Name), Next: finding.Run("backup status").Text}
	if v.State == client.StateSplitBrain {
		none.Code = client.CodeSplitBrain
		none.Next = v.Next
	}
	if v.Archive == nil || v.Archive.Unused {
		return r, none
	}
	if why := v.Archive.LeftOut; why != "" {
		return r, refusal(fmt.Sprintf("backup drill: %s is not archived: %s", v.Name, why), "")
	}
	scratch := client.DrillName(v.UUID)
	plan, err := master.PlanRestore(ctx, scratch, client.FromArchiveRequest{ArchivePlace: client.ArchivePlace{AsOf: q.AsOf}, Volume: v.UUID})
	if err != nil {
		return r, err
	}
	if plan.Baseless != "" {
		return r, none
	}
	_, err = master.Create(ctx, scratch, client.CreateRequest{SizeBytes: v.SizeBytes, DataBytes: plan.DataBytes, Servers: v.InSync,
		IgnoreSpace: q.IgnoreSpace, NoMajority: q.NoMajority, DryRun: true})
	return client.DrillReport{Volume: v.Name, Number: plan.Number, Time: plan.Time, SizeBytes: v.SizeBytes, Servers: v.InSync}, err
}
