package uploader

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: `backup wait`, restores and the rounds. Does: compares the archive's end with the journal, because a machine
// that was put back in time with its memory has no other sign of that. Goes to: the command's verdict, and the next round.

// EndsOutside reports whether the archive ends with records that this server does not have. If it does not, the error
// is nil only once an audit that began after since has passed. It is ErrAuditing while that audit runs, and
// ErrUnrestorable if the store has lost an object. s may be nil.
func (s *Switch) EndsOutside(ctx context.Context, since time.Time) (bool, error) {
	var a *Archiver
	if s != nil {
		a = s.now.Load()
	}
	if a == nil || s.Status() == nil {
		return false, ErrIdle
	}
	stored := a.archive()
	stored.Gate = nil // a command waits for the answer
	shared := a.sharedState()
	outside, err := stored.EndsOutside(ctx, records{a})
	if shared != nil && errors.Is(err, objstore.ErrMissing) { // an unwritten clone has no manifest
		err = nil
	}
	if outside {
		a.auditWanted.Store(true) // so that the next round reads the archive too
	} else if err == nil {
		err = a.readFirstObjects(ctx, stored, shared)
	}
	switch {
	case isLoss(err):
		a.noteLoss()
		return false, fmt.Errorf("%w: %w", ErrUnrestorable, err)
	case err == nil && !outside:
		return false, a.awaitAudit(ctx, since)
	}
	return outside, err
}

// contradictForgotten has the master commit an empty record if the archive ends with records that the volume has
// forgotten. The sender abandons only records that a committed one contradicts, and an idle volume would never get one.
// A deposed master cannot commit the record.
func (a *Archiver) contradictForgotten(ctx context.Context, status *replica.Status) error {
	// Slaves ask too, so that the sender does not begin its wait for a growing archive only after the record.
	end, forgotten := a.up.ForgottenEnd(func(id record.ServerID) bool {
		return slices.ContainsFunc(status.Config.InSync, func(s roster.Server) bool { return s.ID == id })
	})
	if !forgotten || end == a.contradicted || status.Config.Master() != status.Self {
		return nil
	}
	if err := a.v.CommitChecked(ctx, writers.NoCommand, nil); err != nil {
		return fmt.Errorf("give up the archived writes that the volume has forgotten: %w", err)
	}
	a.contradicted = end
	return nil
}

// Disagrees reports whether this server archives the volume, and has not found its own history at the archive's end.
func (s *Switch) Disagrees() bool {
	a := s.now.Load()
	return a != nil && a.keepsRecords.Load() && !a.up.Agrees()
}

// ForksBefore reports whether the epochs or an earlier round show that the volume left an archived history before its
// record seq. That needs no record of the journal. Epoch lists that have nothing in common prove nothing, because old
// epochs are pruned.
func (s *Switch) ForksBefore(archived []archive.Epoch, seq record.Seq) bool {
	a := s.now.Load()
	if a == nil || a.up.Agrees() { // a stale manifest may lack the epoch of its last records
		return false
	}
	common, diverged := records{a}.Common(archived, seq)
	return diverged && common > 0 || a.up.ForkedBefore(seq)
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
	return v.State().Leads || s.Disagrees()
}
