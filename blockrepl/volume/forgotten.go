package volume

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: `backup wait` and restores. Does: notices archived writes that the volume has forgotten, because its
// servers were put back in time (rule E2). Goes to: the commands' reports.

// archiveCheckWait bounds the requests of CheckArchived, because `backup status` must answer while the store hangs.
const archiveCheckWait = 4 * time.Second

// CheckArchived is Archived, but also asks the store where the archive ends. Only the master may call it, because a
// slave may lag behind the archive.
func (v *Volume) CheckArchived(ctx context.Context) *client.ArchiveStatus {
	if v.archiver == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, archiveCheckWait)
	defer cancel()
	return v.archiver.CheckedStatus(ctx)
}

// HasForgotten reports whether this server knows that the volume does not have the archived record at a position.
func (v *Volume) HasForgotten(at record.Pos) bool {
	log := v.Journal()
	if log == nil || v.archiver == nil || at.Sum == 0 {
		return false
	}
	if own, err := log.Position(at.Seq); err == nil {
		return own != at
	}
	return at.Seq > log.Last().Seq && (v.State().Leads || v.archiver.Disagrees())
}
