package restorer

import (
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/storage"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: restore.go. Does: estimates the space that a restore needs, and warns of the snapshots that it endangers.
// Goes to: package storage.

// ignoresSpace reports whether a restore goes ahead without enough space; see client.FromArchiveRequest.CheckSpace.
func ignoresSpace(ctx context.Context, q *client.FromArchiveRequest) bool {
	id, _ := access.From(ctx)
	return q.IgnoreSpace || !q.CheckSpace && !q.WithSnapshots && !id.Limited()
}

// journalBytesMax is how much of a restore's data the journal is assumed to hold at once.
const journalBytesMax = 1 << 30

// spaceWarnings returns a warning for each server that may delete snapshots of other volumes because of a restore. It
// names only the snapshots that the identity in ctx may know of.
func (s *Service) spaceWarnings(ctx context.Context, servers []record.ServerID, load storage.Load) (warnings []string) {
	scope := s.server.Scope(ctx)
	for id, volumes := range s.server.Storage().Endangers(ctx, servers, load) {
		var names []string
		for _, v := range volumes {
			if scope.HasVolume(v.Volume, v.UUID) {
				names = append(names, v.Volume+"@"+v.Snapshot)
			}
		}
		text := fmt.Sprintf("the restore leaves server %s so little space that it may delete snapshots which are not held", id)
		slices.Sort(names)
		if len(names) > 0 {
			text += fmt.Sprintf(", first %s; `blockrepl events` shows each deletion; to protect a snapshot: blockrepl snapshot hold %s", units.Some(names, namedMax), names[0])
		}
		warnings = append(warnings, text)
	}
	slices.Sort(warnings)
	return warnings
}

// dataBytes estimates the data that the restore writes. If the operator has overridden the estimate, only the base
// counts, because the records after it may overwrite each other.
func (r *restoration) dataBytes(ctx context.Context) int64 {
	if r.plan.cost.Data > 0 {
		return r.plan.cost.Data
	}
	estimate := r.plan.DataBytes
	if r.ignoreSpace {
		estimate = r.plan.BaseBytes
	}
	bytes, err := estimate(ctx)
	if err != nil {
		bytes = r.plan.Base.Bytes() // the replay waits for the store, or reports its error
	}
	return min(bytes, r.report.VolumeBytes, max(r.plan.size, r.plan.Base.Size))
}

// warnOfJournalLoad sets the warnings of a restore that writes dataBytes through the journal.
func (r *restoration) warnOfJournalLoad(ctx context.Context, dataBytes int64) {
	load := storage.Load{Volume: r.v.UUID(), DataBytes: dataBytes, JournalBytes: min(dataBytes, journalBytesMax) + r.plan.cost.Old}
	r.report.Warnings = r.spaceWarnings(ctx, storage.CopiesInSync(r.v), load)
}
