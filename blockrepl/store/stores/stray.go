package stores

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the sweep, the opening of a copy, and `volume init`. Does: judges the logs on the disks that no anchor names.
// A missing anchor proves nothing, because the data directory may be new, or restored from a backup. So a whole log goes at
// once only if the server knows what became of its copy.

// UnexplainedKept is how long a log stays at least if nothing shows that it is obsolete. Each opening of its store restarts that time.
const UnexplainedKept = 7 * 24 * time.Hour

type verdict int

const (
	needed      verdict = iota + 1 // a copy uses the log, or it may have the last writes of a known image
	unexplained                    // nothing shows what became of its copy
	obsolete                       // it is incomplete or superseded, or its copy was deleted
)

// logState is what the judgement needs to know of a log.
type logState struct {
	store   string
	owner   record.Incarnation
	hard    saved.Hard
	last    record.Seq
	transit datadir.Transit // zero unless the log is marked
}

func readLogState(store string, log *journal.Log) (*logState, error) {
	hard, _, hardErr := datadir.LoadHard(log)
	transit, _, transitErr := datadir.LoadTransit(log)
	return &logState{store: store, hard: hard, last: log.Last().Seq, transit: transit}, cmp.Or(hardErr, transitErr)
}

func (l *logState) isEmpty() bool   { return l.last == 0 || l.hard.State.IsZero() }
func (l *logState) isMarked() bool  { return l.transit != datadir.Transit{} }
func (l *logState) isTrusted() bool { return l.hard.DistrustReason == "" && l.hard.Resync == nil }

// supersedes reports whether l, the log that the server self uses, has taken the place of stray. To be further ahead is not
// enough, because a log from a restored data directory may have run on alone.
func (l *logState) supersedes(stray *logState, self record.ServerID) bool {
	reaches := cmp.Or(l.hard.Following.Compare(stray.hard.Following), cmp.Compare(l.last, stray.last)) >= 0
	switch {
	case !l.isTrusted(), l.hasOtherInit(stray):
		return false
	case stray.transit == datadir.Transit{From: l.store, To: stray.store}: // the move was never committed
		return true
	case stray.isMarked():
		return reaches
	}
	return reaches && l.hasPeer(self) && l.hard.State.Compare(&stray.hard.State.Roster) > 0
}

// hasOtherInit reports whether the volume has begun anew between the two logs, so that l has none of the writes of stray.
func (l *logState) hasOtherInit(stray *logState) bool {
	return stray != nil && !stray.isEmpty() && l.hard.State.Settings.Get(roster.KeyInit) != stray.hard.State.Settings.Get(roster.KeyInit)
}

// hasLaterInit reports whether the operator has given up stray by the init that began l. The id of an init is its time.
func (l *logState) hasLaterInit(stray *logState) bool {
	return l.hard.State.Lineage()[0] > stray.hard.State.Lineage()[0]
}

func (l *logState) hasPeer(self record.ServerID) bool {
	r := &l.hard.State
	return slices.ContainsFunc(r.Members, func(m roster.Member) bool { return m.ID != self && r.HasInSync(m.ID) })
}

// mayExpire reports whether an unexplained log may go after its time: if no recovery can use it, or if its volume is in sync
// with another server. Any other may have the only acknowledged writes, and stays like the last image of a volume. stray is
// nil if the log is unreadable, and used if the server has no copy.
func mayExpire(stray, used *logState, self record.ServerID) bool {
	if stray != nil && !stray.hard.State.IsZero() && !stray.isTrusted() {
		return true
	}
	return used != nil && used.isTrusted() && used.hasPeer(self) && !used.hasOtherInit(stray)
}

// wholeLog returns the state of a volume's log in st, or nil if there is no complete and readable one.
func (st *Store) wholeLog(id record.VolumeID) (*logState, error) {
	log, owner, err := st.ownedLog(id)
	if log == nil {
		return nil, err
	}
	l, err := readLogState(st.ID, log)
	if err != nil {
		return nil, err
	}
	l.owner = owner
	return l, nil
}

// logInUse returns what the data directory knows of the log that a volume uses, or nil. It waits for no other disk.
func (s *Set) logInUse(id record.VolumeID) *logState {
	if !s.hasState(id) {
		return nil
	}
	log, err := s.Data.Journal.Log(id)
	if err != nil {
		return nil
	}
	home, isAnchor, homeErr := datadir.LoadHome(log)
	l, err := readLogState(home.Store, log)
	if homeErr != nil || err != nil {
		return nil
	}
	if isAnchor {
		l.last = home.Last.Seq
	}
	return l
}

// judge returns the verdict on a log in st. deleted is set if its anchor was deleted on purpose.
func (s *Set) judge(st *Store, id record.VolumeID, deleted bool, images func() (own, foreign disks.ImageVolumes)) verdict {
	home, err := s.HomeOf(id)
	if err != nil || home == st.ID {
		return needed
	}
	stray, err := st.wholeLog(id)
	var proven bool
	switch used := s.logInUse(id); {
	case err != nil || stray != nil && stray.owner != s.o.Data.Identity.Incarnation:
		if _, foreign := images(); foreign.MayHave(id) {
			return needed
		}
		proven = deleted || err == nil && s.isSettled(id, stray)
	case stray == nil || deleted:
		proven = true
	case used == nil: // the operator may still put the data directory's journal back
		if own, _ := images(); own.MayHave(id) {
			return needed
		}
		isGone := s.isGone.Load()
		proven = stray.isEmpty() || s.isSettled(id, stray) || isGone != nil && (*isGone)(id)
	default:
		proven = stray.isEmpty() || used.supersedes(stray, s.o.Data.Identity.Server)
	}
	if proven {
		return obsolete
	}
	return unexplained
}

// UseDirectory sets the function that reports whether the cluster lists a volume as deleted for good. It must not block.
func (s *Set) UseDirectory(isGone func(record.VolumeID) bool) { s.isGone.Store(&isGone) }

// isSettled reports whether the image of a log was deleted or taken over. A partial image says nothing about a trusted log,
// whose image may lie on a disk that is not configured yet.
func (s *Set) isSettled(id record.VolumeID, l *logState) bool {
	set := s.disks.Load()
	return set.Settled(disks.ImageKey{Volume: id, Owner: l.owner}) ||
		!l.isTrusted() && set.Settled(disks.ImageKey{Volume: id, Owner: l.owner, Partial: true})
}

// stillKept takes all unexplained logs of st, and returns those that have not expired. It runs during a sweep.
func (s *Set) stillKept(st *Store, ids []record.VolumeID, ahead time.Duration) (kept []record.VolumeID) {
	before := st.holds.doubted
	st.holds.doubted = map[record.VolumeID]time.Time{}
	for _, id := range ids {
		since, known := before[id]
		if !known {
			since = time.Now()
			s.o.Logger.Warn("a disk has writes and snapshots that no copy uses; check that all disks are configured", "disk", st.Disk, "uuid", id)
		}
		st.holds.doubted[id] = since
		stray, _ := st.wholeLog(id) // mayExpire covers an unreadable log
		if time.Since(since)+ahead < UnexplainedKept || !mayExpire(stray, s.logInUse(id), s.o.Data.Identity.Server) {
			kept = append(kept, id)
		}
	}
	st.holds.unexplained.Store(&kept)
	return kept
}

// Unexplained returns the volumes whose logs the last sweep has kept although no copy uses them. It does no I/O.
func (st *Store) Unexplained() []record.VolumeID {
	if ids := st.holds.unexplained.Load(); ids != nil {
		return *ids
	}
	return nil
}

// LogName returns the name by which `disk discard` knows a volume's log in st. There is no such file.
func (st *Store) LogName(id record.VolumeID) string { return filepath.Join(st.Dir, id.String()+".log") }

// UnexplainedByName returns the store and the volume of the unexplained log with that LogName, or nil.
func (s *Set) UnexplainedByName(name string) (*Store, record.VolumeID) {
	for _, st := range s.All()[1:] {
		for _, id := range st.Unexplained() {
			if st.LogName(id) == name {
				return st, id
			}
		}
	}
	return nil, record.VolumeID{}
}

// Discard deletes a log with its snapshots, if it is still unexplained. It may wait for the disk.
func (s *Set) Discard(st *Store, id record.VolumeID) error {
	st.holds.sweeping <- struct{}{}
	defer func() { <-st.holds.sweeping }()
	used, err := s.usedLogs(st, 0)
	if used == nil || used[id] && !slices.Contains(st.Unexplained(), id) {
		return cmp.Or(err, fmt.Errorf("%s is kept, because a copy or an image may need it now", st.LogName(id)))
	}
	if err := st.Drop(id); err != nil {
		return err
	}
	_, err = s.usedLogs(st, 0) // updates Unexplained
	return err
}

// Outdated returns a reason to distrust a copy if the data directory dates from before the copy's log left it, and a disk has
// a longer log. Otherwise it returns "". The distrust gives the copy a new life, so the reason is given only once. If that
// disk does not answer, the samples of the image decide, and its log stays as an unexplained one.
func (s *Set) Outdated(start *saved.Start) string {
	id, upgraded := start.Hard.State.UUID, s.o.Data.HasStores()
	if home, _ := s.HomeOf(id); home != s.Data.ID { // Resume has checked the log
		return ""
	}
	used := logState{hard: start.Hard, last: start.Last.Seq}
	for _, st := range s.All()[1:] {
		run := st.Run
		if upgraded { // a hung disk must not delay the copies elsewhere
			run = st.Try
		}
		var stray *logState
		if run(func() { stray, _ = st.wholeLog(id) }) != nil || stray == nil || stray.owner != s.o.Data.Identity.Incarnation {
			continue
		}
		mayBeAbandoned := upgraded && (stray.isMarked() || !used.isTrusted() || used.hard.State.Compare(&stray.hard.State.Roster) > 0)
		if stray.last > used.last && stray.hard.Life == used.hard.Life && !mayBeAbandoned && !used.hasLaterInit(stray) {
			return fmt.Sprintf("the data directory is older than the copy's log on disk %s, which `blockrepl volume recover` can use "+
				"after a start with an empty data directory", st.Disk)
		}
	}
	return ""
}

// checkNotNewer keeps a volume's log from replacing one in st that may be newer.
func (s *Set) checkNotNewer(st *Store, id record.VolumeID) error {
	used := s.logInUse(id)
	if st.IsData() || used == nil || used.store == st.ID {
		return nil
	}
	stray, _ := st.wholeLog(id) // nothing can be recovered from an unreadable log
	if stray == nil || stray.isEmpty() || stray.owner != s.o.Data.Identity.Incarnation {
		return nil
	}
	lossAccepted := used.isTrusted() && used.hard.Life != stray.hard.Life
	if lossAccepted || used.supersedes(stray, s.o.Data.Identity.Server) {
		return nil
	}
	return finding.Errorf("disk %s keeps a log of the volume that may be newer; if the volume lacks no data, type: %v",
		st.Disk, finding.Run("disk discard", st.LogName(id), "--accept-loss"))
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
