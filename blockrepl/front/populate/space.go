package populate

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/overcommit"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/storage"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a restore or a clone whose data reaches a server in another way than by a staging image, which reserves
// its own space. Does: reserves the space for that data. Goes to: package overcommit.

// reserveData reserves the space for dataBytes of a volume's data on the servers, until release is called.
func (s *Service) reserveData(ctx context.Context, volume record.VolumeID, servers []record.ServerID, dataBytes int64, ignoreSpace bool) (release func(), err error) {
	space := s.server.Storage().NewFill(volume, servers, needOf(ignoreSpace))
	return func() { space.Release(ctx) }, explainLack(space.Reserve(ctx, dataBytes))
}

// explainLack turns a lack of space into a refusal that names the flag which overrides it.
func explainLack(err error) error {
	if _, lacks := errors.AsType[*overcommit.Error](err); lacks {
		return fmt.Errorf("%w: %w", replica.ErrNeedsFlag, overcommit.WithAdvice(err))
	}
	return err
}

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

func needOf(ignoreSpace bool) overcommit.Need {
	if ignoreSpace {
		return overcommit.NeedNone
	}
	return overcommit.NeedAll
}

// dataBytes estimates the data that the restore writes. If the operator has overridden the estimate, only the base
// counts, because the records after it may overwrite each other.
func (r *restore) dataBytes(ctx context.Context) int64 {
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

// dataBytes estimates the data that the clone copies. Without a copy of the source, this server assumes the full size.
func (c *clone) dataBytes() int64 {
	if v := c.s.server.VolumeByID(c.sourceID); v != nil && v.Image != nil && v.State().Consistent {
		return min(v.DataBytes(), c.Bookmark.SizeBytes)
	}
	return c.Bookmark.SizeBytes
}

// warnOfJournalLoad sets the warnings of a restore that writes dataBytes through the journal.
func (r *restore) warnOfJournalLoad(ctx context.Context, dataBytes int64) {
	load := storage.Load{Volume: r.v.UUID(), DataBytes: dataBytes, JournalBytes: min(dataBytes, journalBytesMax) + r.plan.cost.Old}
	r.report.Warnings = r.spaceWarnings(ctx, storage.CopiesInSync(r.v), load)
}
