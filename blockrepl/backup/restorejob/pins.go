package restorejob

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: run.go. Does: pins the backups of all pending volumes, because the last ones may wait for hours before
// their restores begin. Goes to: the archive, where every pruning finds the pins.

// pinAll pins the chosen state of each pending volume. The result has the indexes of volumes.
func (r *run) pinAll(ctx context.Context, volumes []volumeRow, pending []int) []*archive.Pin {
	pins := make([]*archive.Pin, len(volumes))
	store, key, err := r.server.OpenArchive(r.spec.Request.ArchivePlace)
	if err != nil { // the attempts report that
		return pins
	}
	by := r.server.Uploader().Pinner(archive.RestoreJob, r.spec.Job)
	by.All = r.spec.Request.WithSnapshots
	jobs.Each(pending, lookupsMax, func(_, i int) {
		a := &archive.Archive{Store: store, Key: key}
		if a.Volume.UnmarshalText([]byte(volumes[i].Reads)) == nil {
			pins[i] = a.Pin(ctx, record.Seq(volumes[i].Number), by)
		}
	})
	return pins
}

// unpin ends the pin of a volume, which may be nil. If the job still has to restore the volume, as when this server
// stops, the pin stays for a while, so that the job can be resumed.
func (r *run) unpin(pin *archive.Pin, v *volumeRow) {
	now := specAt(r.server.Directory().Metadata(), r.spec.Slot)
	if pin != nil && v.isPending() && now != nil && now.Job == r.spec.Job && !now.Ended {
		pin.Leave()
	} else {
		pin.Release()
	}
}
