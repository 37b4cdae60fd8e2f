package uploader

import (
	"context"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: each round, and the counts in the directory. Does: pauses the uploads of a project whose backups exceed
// its bound, but goes on auditing and pruning. Goes to: the status.

// projectSums caches Metadata.Archived for one version of the directory. It is immutable.
type projectSums struct {
	of   *directory.Metadata
	byID map[string]client.ProjectArchived
}

// whyPaused returns the reason for the status if the volume's project is beyond its bound, and otherwise "".
func (s *Service) whyPaused(id record.VolumeID) string {
	t := s.metadata()
	p, found := t.ProjectOfVolume(id)
	if !found || t.ArchiveBoundOf(p.ID).Bytes == 0 {
		return ""
	}
	sums := s.sums.Load()
	if sums == nil || sums.of != t {
		sums = &projectSums{t, t.Archived()}
		s.sums.Store(sums)
	}
	sum := sums.byID[p.ID]
	if !sum.IsExceeded() {
		return ""
	}
	return fmt.Sprintf("the backups of project %s are paused, because they take %s and its bound is %s; see: %v",
		p.Name, units.Bytes(sum.Bytes), units.Bytes(sum.BoundBytes), finding.Run("project show", p.Name))
}

// decidePause decides whether this round uploads. A base (full backup) in progress is finished, because its chunks take
// their space anyway.
func (a *Archiver) decidePause(now time.Time) {
	why := a.host.Service.whyPaused(a.v.UUID())
	if why == "" || a.base.copy != nil || a.mustCorrect() || a.mustRepair(now) || a.mustRenew(now) {
		a.pause.Store(nil)
	} else {
		a.pause.Store(&why)
	}
}

func (a *Archiver) isPaused() bool { return a.pause.Load() != nil }

// mustCorrect reports whether the archive has yet to learn that a backup may be wrong, because of a break, a difference,
// a history that the volume has left, a fork, or a lost manifest. A restore can refuse such a backup only once the
// archive knows, so this round must upload.
func (a *Archiver) mustCorrect() bool {
	end, _ := a.up.End()
	differs := a.proving.unsaved.Load() && a.up.HasUnstoredVerdicts()
	return a.status.Bases > 0 && (end.Seq < a.v.LastBreak() || differs || !a.up.Agrees() || a.up.LacksManifest() || a.up.SuspectsFork())
}

// mustRepair reports whether the newest base is damaged, gone or wrong, or precedes a break or a gap. A paused project
// gets a new one, because the volume may have no other backup.
func (a *Archiver) mustRepair(now time.Time) bool {
	_, usable := a.usableBase()
	lacksBase := a.base.lost || a.status.Bases > 0 && !usable
	return (lacksBase || a.isMendingDue()) && a.baseDue(now)
}

// mustRenew reports whether pruning needs a new base, and this server can make one once it has sent the records. baseDue
// cannot tell, because it sees only the records in the archive.
func (a *Archiver) mustRenew(now time.Time) bool {
	if now.Before(a.base.notBefore) || a.v.Filling() != "" {
		return false
	}
	bases := a.status.Bases // a.mu is not needed, because only the rounds write the fields that are read here
	if !a.hasSoundBase() {
		bases -= a.status.ExpiredBases // these are not pruned before there is a sound base
	}
	base, usable := a.usableBase()
	wall := a.host.Wall()
	outdated := records{a}.Committed() > base.At.Seq && wall.Sub(time.Unix(0, base.Time)).Abs() >= a.o.Bases
	return (!usable || outdated) && pruningNeedsBase(a.o.Keep, bases, wall.Sub(a.status.Oldest))
}

// pruningNeedsBase reports whether the oldest base and its records stay only for lack of a newer base. A paused project
// gets that one base, because it could otherwise never shrink.
func pruningNeedsBase(keep retention.Keep, bases int, ageOfOldest time.Duration) bool {
	return keep.Age > 0 && ageOfOldest >= keep.Age && bases > 0 && bases <= max(1, keep.Count)
}

// tendPaused replaces the uploads of a round. It prunes on a timer, because no new base triggers that.
func (a *Archiver) tendPaused(ctx context.Context, now time.Time) error {
	a.refreshed = time.Time{}
	due := now.Sub(a.pauseChecked) >= min(busyAudit, a.o.Bases/4)
	if due {
		a.audited.time = time.Time{}
	}
	if !a.auditDue(now) && !a.up.HasUnstoredVerdicts() {
		return nil
	}
	if err := a.up.Refresh(ctx); err != nil {
		return err
	}
	if a.up.HasUnstoredVerdicts() { // the server that found them may have died
		a.proving.unsaved.Store(true)
	}
	if err := a.audit(ctx, now); err != nil || !due {
		return err
	}
	a.pauseChecked = now
	a.mu.Lock()
	expired := a.status.ExpiredBases
	a.mu.Unlock()
	if expired == 0 || !a.up.Agrees() || !a.mayPruneNow(now) {
		return nil
	}
	if keep := a.retention(ctx); keep.Prunes() {
		return a.pruneNow(ctx, keep, now)
	}
	return nil
}
