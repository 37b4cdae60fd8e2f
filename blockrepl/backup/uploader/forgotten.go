package uploader

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: `backup wait`, restores, the proof and the rounds. Does: compares the archive's branches with the journal,
// because a machine that was copied or put back in time has no other sign of that. Goes to: the command's verdict, and
// the next round.

// EndsOutside reports whether the archive ends with records that this server does not have. If it does not, the error
// is nil only once an audit that began after since has passed. It is ErrAuditing while that audit runs,
// ErrUnrestorable if the store has lost an object, and an *archive.Fork while there are several branches. On any
// server but the sender it is ErrIdle. s may be nil.
func (s *Switch) EndsOutside(ctx context.Context, since time.Time) (bool, error) {
	var a *Archiver
	if s != nil {
		a = s.now.Load()
	}
	if a == nil || s.Status() == nil {
		return false, ErrIdle
	}
	a.askSoon() // so that the master notices a sender that fails
	if !a.isSender() {
		return false, ErrIdle
	}
	if fork := a.up.OpenFork(); fork != nil {
		return false, fork
	}
	stored := a.archive()
	stored.Gate = nil // a command waits for the answer
	shared := a.sharedState()
	outside, err := stored.EndsOutside(ctx, records{a})
	if shared != nil && errors.Is(err, objstore.ErrMissing) { // an unwritten clone has no manifest
		err = nil
	}
	if outside || err != nil {
		a.auditWanted.Store(true) // so that the next round reads the archive too
	} else if err == nil {
		err = a.readFirstObjects(ctx, stored, shared)
	}
	switch {
	case isLoss(err):
		a.noteLoss()
		return false, fmt.Errorf("%w: %w", ErrUnrestorable, err)
	case err == nil && !outside:
		if err := a.awaitAudit(ctx, since); err != nil || shared != nil {
			return false, err
		}
		return false, a.checkFork(ctx, stored)
	}
	return outside, err
}

// checkFork returns an *archive.Fork if a restore would find one, and has the next round examine it.
func (a *Archiver) checkFork(ctx context.Context, stored *archive.Archive) error {
	fork, err := stored.FindFork(ctx)
	if fork == nil {
		return err
	}
	a.up.SuspectFork()
	a.job.Wake()
	return fork
}

// proveBranch is checkFork for the proof, because equal content says nothing if restores follow another branch (rule E3).
// It does not ask the store if base and the volume's last record are proven already.
func (a *Archiver) proveBranch(ctx context.Context, base archive.BaseName) error {
	last := a.up.Proof()
	if at, err := a.v.Journal().Position(a.v.State().Committed); err == nil && last.IsOf(base) && last.Matches(at, last.Digest) {
		return nil
	}
	return a.checkFork(ctx, a.archive())
}

// reportFork adds an open fork to st.
func (a *Archiver) reportFork(st *client.ArchiveStatus) {
	if fork := a.up.OpenFork(); fork != nil && a.isSender() {
		st.Forked = true
		st.Failure = fork.Error() + "; stop the servers of the other branch, and the backups give it up ten minutes after its last write"
	}
}

// noteForgotten tells the master, through Progress, if the archive ends with a record that the volume has forgotten.
func (a *Archiver) noteForgotten(status *replica.Status) {
	if end, forgotten := a.up.ForgottenEnd(func(id record.ServerID) bool { return isInSync(status, id) }); forgotten {
		a.role.forgotten.Store(&end)
	}
}

// disagrees reports whether this server archives the volume, and has found another history at the archive's end.
func (s *Switch) disagrees() bool {
	a := s.now.Load()
	return a != nil && a.keepsRecords.Load() && !a.up.Agrees()
}

// ForksBefore reports whether the epochs or the sender's rounds show that the volume left an archived history before its
// record seq. That needs no record of the journal. Epoch lists that have nothing in common prove nothing, because old
// epochs are pruned.
func (s *Switch) ForksBefore(archived []archive.Epoch, seq record.Seq) bool {
	a := s.now.Load()
	if a == nil || a.up.Agrees() { // a stale manifest may lack the epoch of its last records
		return false
	}
	common, diverged := records{a}.Common(archived, seq)
	heard := a.role.heard.Load()
	return diverged && common > 0 || a.up.Disowned().Has(seq) || heard != nil && heard.Disowned.Has(seq)
}

// HasForgotten reports whether this server knows that the volume does not have the archived record at a position.
// ForksBefore decides if the journal is trimmed past that position.
func HasForgotten(v *volume.Volume, at record.Pos, archived []archive.Epoch) bool {
	log, s := v.Journal(), Of(v)
	if log == nil || s == nil || at.Sum == 0 {
		return false
	}
	if own, err := log.Position(at.Seq); err == nil {
		return own != at
	}
	if at.Seq <= log.Last().Seq {
		return s.ForksBefore(archived, at.Seq)
	}
	return v.State().Leads || s.disagrees()
}
