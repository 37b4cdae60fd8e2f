package lifecycle

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a creation or an undeletion, before it changes anything. Does: refuses it if a server would have too
// many volumes. Goes to: the command's answer.
//
// A start checks none of these counts: a server must open whatever it has stored.

// checkDirectorySpace returns an error if a directory with that many entries can list no further volume.
func checkDirectorySpace(entries int) error {
	if entries < directory.CreationsMax {
		return nil
	}
	return fmt.Errorf("%w: the cluster remembers %d volumes, deleted ones included, and can create no more; create the volume in another cluster", ErrInUse, entries)
}

// checkCatalogSpace returns an error if this server keeps too many volumes, removed ones included, to create another.
// Healing skips this check, because the safety of a living volume must not wait for removed ones to expire.
func (l *Volumes) checkCatalogSpace(ctx context.Context, e *datadir.Entry) error {
	if wire.Prefilled(e.UUID) { // a finished clone or restore replaces its NAME.partial volume, so the count does not grow
		return nil
	}
	l.mu.Lock()
	count := len(l.entries.byID) + len(l.lost)
	l.mu.Unlock()
	if count < datadir.EntriesMax {
		return nil
	}
	removed := l.Removed()
	if len(removed) == 0 { // the other entries mark deleted volumes of [[volume]] sections, and no command can remove them
		return nil
	}
	if sender, _ := access.From(ctx); sender.Limited() { // the removed volumes may be those of other projects
		return Errorf("%w: server %s keeps too many volumes, removed ones included; ask an admin of the cluster", ErrInUse, l.ID)
	}
	oldest := removed[0]
	for _, r := range removed {
		if r.Left < oldest.Left {
			oldest = r
		}
	}
	return Errorf("%w: server %s keeps %d volumes, of which %d are removed, and the limit is %d; wait until some expire, or delete them for good, as in `%v`; `%v` lists them",
		ErrInUse, l.ID, count, len(removed), datadir.EntriesMax, finding.Run("volume remove", oldest.Aside(oldest.Name)), finding.Run("volume list", "--all"))
}

// checkTeam calls Options.CheckTeam, except for a finished clone or restore, whose NAME.partial has passed the check.
func (l *Volumes) checkTeam(ctx context.Context, e *datadir.Entry) error {
	if l.CheckTeam == nil || wire.Prefilled(e.UUID) && !e.IsRemoved() {
		return nil
	}
	if err := l.CheckTeam(ctx, e); err != nil {
		return Errorf("%w", err)
	}
	return nil
}

// checkMembersHaveSpace returns an error if a member of a removed volume has too many volumes to take it back.
func (l *Volumes) checkMembersHaveSpace(id record.VolumeID) error {
	removed, _ := l.listing(id)
	if removed.State == directory.Living { // another server has just undeleted it
		return nil
	}
	counts := map[record.ServerID]int{}
	for e := range l.Directory.Metadata().All() {
		if e.Volume == nil || e.Volume.State != directory.Living {
			continue
		}
		for _, m := range e.Volume.Members {
			counts[m.ID]++
		}
	}
	for _, m := range removed.Members {
		if counts[m.ID] >= datadir.VolumesMax {
			return fmt.Errorf("%w: server %s has %d volumes, and can have no more; first remove another volume there", ErrInUse, m.ID, counts[m.ID])
		}
	}
	return nil
}
