package directory

import (
	"cmp"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

// ArchiveUse is the last count of the space that one volume's backups take. Only the volumes of projects are counted.
type ArchiveUse struct {
	Volume  record.VolumeID `json:"id"`
	Version uint64          `json:"version"` // when the count began, in microseconds since 1970
	Archive string          `json:"archive"` // the archive's location
	Bytes   int64           `json:"bytes"`
	// Listed is when all objects were last listed. Later counts have only added log segments, up to LastSegment.
	Listed      time.Time `json:"listed"`
	LastSegment string    `json:"last_segment,omitempty"`
}

// archiveUseKind has no index, because loading thousands of entries under one word takes quadratic time.
const archiveUseKind = "archive_use"

func init() {
	Define(Kind[ArchiveUse]{
		Name:  archiveUseKind,
		Key:   func(u *ArchiveUse) Key { return KeyOf(archiveUseKind, u.Volume.String()) },
		Check: (*ArchiveUse).check,
		Merge: func(a, b *ArchiveUse) ArchiveUse { return *Later(cmp.Compare(a.Version, b.Version), a, b) },
	})
}

func (u *ArchiveUse) check() error {
	if u.Volume == (record.VolumeID{}) || u.Bytes < 0 {
		return fmt.Errorf("volume %s cannot have %d bytes of backups", u.Volume, u.Bytes)
	}
	return nil
}

// ArchiveUseOf returns the last count of a volume's backups, which is zero if there was none.
func (t *Metadata) ArchiveUseOf(id record.VolumeID) ArchiveUse {
	use, _ := Lookup[ArchiveUse](t, KeyOf(archiveUseKind, id.String()))
	return use
}

// Archived returns the space that each project's backups take, with its bound, by project id.
func (t *Metadata) Archived() map[string]client.ProjectArchived {
	sums := map[string]client.ProjectArchived{}
	for _, p := range t.Projects() {
		sums[p.ID] = client.ProjectArchived{BoundBytes: t.ArchiveBoundOf(p.ID).Bytes}
	}
	if len(sums) == 0 {
		return sums
	}
	for e := range t.All() {
		use := As[ArchiveUse](e)
		if use == nil || use.Bytes == 0 {
			continue
		}
		p, found := t.ProjectOfVolume(use.Volume)
		if !found {
			continue
		}
		sum := sums[p.ID]
		sum.Bytes += use.Bytes
		if v, _ := t.Volume(use.Volume); v.IsRemoved() {
			sum.RemovedBytes += use.Bytes
		}
		sums[p.ID] = sum
	}
	return sums
}
