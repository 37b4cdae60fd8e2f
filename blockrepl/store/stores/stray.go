package stores

import (
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the sweep, the opening of a copy, and `volume init`. Does: judges the logs on the disks that no anchor names.
// A missing anchor proves nothing, because the data directory may be new, or restored from a backup. So a whole log goes at
// once only if the server knows what became of its copy.

// UnexplainedKept is how long a log stays if nothing shows that it is obsolete. Each opening of its store restarts that time.
const UnexplainedKept = 7 * 24 * time.Hour

type verdict int

const (
	needed      verdict = iota + 1 // a copy uses the log, or it may have the last writes of a known image
	unexplained                    // nothing shows what became of its copy
	obsolete                       // it is incomplete, or its copy was deleted or has another log
)

// judge returns the verdict on a log in st. deleted is set if its anchor was just deleted on purpose.
func (s *Set) judge(st *Store, id record.VolumeID, deleted bool, images func() (own, foreign disks.ImageVolumes)) verdict {
	home, err := s.HomeOf(id)
	if err != nil || home == st.ID {
		return needed
	}
	log, owner, err := st.ownedLog(id)
	switch {
	case err != nil || log != nil && owner != s.o.Data.Identity.Incarnation:
		if _, foreign := images(); foreign.MayHave(id) {
			return needed
		}
		if !deleted && !s.disks.Load().Settled(id) { // its image may lie on a disk that is not configured yet
			return unexplained
		}
	case log == nil || deleted:
	case !s.hasState(id): // the operator may still put the data directory's journal back
		if own, _ := images(); own.MayHave(id) {
			return needed
		}
	case home == s.Data.ID:
		if _, moved, _ := datadir.LoadTransit(log); !moved { // the data directory may date from before the log came here
			return unexplained
		}
	}
	return obsolete
}

// stillKept takes all unexplained logs of st, and returns those whose time has not run out. It runs during a sweep.
func (s *Set) stillKept(st *Store, ids []record.VolumeID, ahead time.Duration) (kept []record.VolumeID) {
	before := st.holds.doubted
	st.holds.doubted = map[record.VolumeID]time.Time{}
	for _, id := range ids {
		since, known := before[id]
		if !known {
			since = time.Now()
			s.o.Logger.Warn("a disk has writes and snapshots that no copy uses, and keeps them only for a time; check that all disks are configured",
				"disk", st.Disk, "uuid", id, "kept", UnexplainedKept)
		}
		st.holds.doubted[id] = since
		if time.Since(since)+ahead < UnexplainedKept {
			kept = append(kept, id)
		}
	}
	return kept
}

// Outdated returns a reason to distrust a copy if the data directory dates from before `disk upgrade`, and a disk has a
// longer log of that copy. Otherwise it returns "". The distrust gives the copy a new life, so the reason is given only once.
func (s *Set) Outdated(start *saved.Start) string {
	if s.o.Data.HasStores() {
		return ""
	}
	for _, st := range s.All()[1:] {
		log, owner, _ := st.ownedLog(start.Hard.State.UUID) // without a readable log, the samples of the image decide
		if log == nil || owner != s.o.Data.Identity.Incarnation || log.Last().Seq <= start.Last.Seq {
			continue
		}
		if hard, _, err := datadir.LoadHard(log); err == nil && hard.Life == start.Hard.Life {
			return fmt.Sprintf("the data directory is older than the copy's log on disk %s, which `blockrepl volume recover` can use "+
				"after a start with an empty data directory", st.Disk)
		}
	}
	return ""
}

// checkNotNewer keeps a distrusted log in the data directory from replacing a longer one in st.
func (s *Set) checkNotNewer(st *Store, id record.VolumeID) error {
	stray, owner, _ := st.ownedLog(id) // nothing can be recovered from an unreadable log
	if home, _ := s.HomeOf(id); home != s.Data.ID || stray == nil || owner != s.o.Data.Identity.Incarnation {
		return nil
	}
	log, err := s.Data.Journal.Log(id)
	if err != nil {
		return err
	}
	hard, _, err := datadir.LoadHard(log)
	if err == nil && hard.DistrustReason != "" && log.Last().Seq < stray.Last().Seq {
		return fmt.Errorf("disk %s keeps a longer log of the volume until the copy is resynced or promoted", st.Disk)
	}
	return err
}

// DiskOfForgottenLog returns a disk that has a whole log of a volume which the data directory's journal lacks, or "".
func (s *Set) DiskOfForgottenLog(id record.VolumeID) string {
	if id.IsZero() || s.hasState(id) {
		return ""
	}
	for _, st := range s.All()[1:] {
		if log, _, _ := st.ownedLog(id); log != nil { // nothing can be recovered from an unreadable log
			return st.Disk
		}
	}
	return ""
}
