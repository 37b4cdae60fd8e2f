package volume

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: `backup wait` and restores. Does: notices archived writes that the volume has forgotten, because its
// servers were put back in time (rule E2). Goes to: the commands' reports.

// ArchiveEndsOutside asks the store whether the archive ends with records that this server does not have. It also
// demands an audit that began after since; see uploader.Switch.EndsOutside.
func (v *Volume) ArchiveEndsOutside(ctx context.Context, since time.Time) (bool, error) {
	return v.archiver.EndsOutside(ctx, since)
}

// HasForgotten reports whether this server knows that the volume does not have the archived record at a position.
// The archived epochs decide if the journal is trimmed past that position.
func (v *Volume) HasForgotten(at record.Pos, archived []archive.Epoch) bool {
	log := v.Journal()
	if log == nil || v.archiver == nil || at.Sum == 0 {
		return false
	}
	if own, err := log.Position(at.Seq); err == nil {
		return own != at
	}
	if at.Seq <= log.Last().Seq {
		return v.archiver.ForksBefore(archived, at.Seq)
	}
	return v.State().Leads || v.archiver.Disagrees()
}
