package standby

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a source that has repaired its volume or its backup without records. Does: decides whether the standby may
// still lack such a repair, and fetches the repair before an activation. Goes to: session.go, which copies the base.

var errUnchecked = errors.New("the source has repaired blocks that may still be wrong in the standby, and the archive has no base (full backup) from after that repair")

// isUnchecked reports whether the source has declared a break, and the standby has not been compared since.
func isUnchecked(s *writers.Standby) bool {
	return s.Has.Volume == s.Source.Volume && uint64(s.Has.Break) > proofOf(s).Number
}

// precedesBreak reports whether the source's proof rests on a base from before the last break that the standby has
// replayed. Equality with that base proves nothing, because the base lacks the repair too.
func precedesBreak(theirs *archive.Proof, s *writers.Standby) bool {
	base, _ := theirs.BaseName()
	return base.From.Seq < s.Has.Break
}

// mendedSince returns the number of the base with which the source has mended its backup after the standby's proof own,
// or 0. It also returns 0 while the backup differs again, because no base can be trusted then.
func mendedSince(own, theirs client.Proof) record.Seq {
	d := lastMended(theirs)
	// The time only identifies the repair, because an idle volume keeps its number, and the two sites' clocks may differ.
	if theirs.Differs() || own.Number >= d.RightFrom && own.SourceMended.Equal(d.Mended) {
		return 0
	}
	return record.Seq(d.RightFrom)
}

// lastMended returns the last difference from its volume that the source has mended, or the zero value.
func lastMended(theirs client.Proof) (last client.Difference) {
	for _, d := range theirs.Differences {
		abandoned := d.RightFrom > theirs.Number
		if d.Snapshot == "" && !d.IsOpen() && !abandoned {
			last = d
		}
	}
	return last
}

// wrongCopies returns the snapshots whose copies have an open difference.
func wrongCopies(s *writers.Standby) (names []string) {
	for _, d := range proofOf(s).Differences {
		if d.Snapshot != "" && d.IsOpen() {
			names = append(names, d.Snapshot)
		}
	}
	return names
}

// describeWrongCopies words the result of wrongCopies, or returns "" if that is empty.
func describeWrongCopies(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return "the standby's snapshots " + units.Some(names, 5) + " may hold wrong blocks"
}

// proofAfterMove returns the proof to store when the standby reaches the state to. The proven number is forgotten if the
// source has gone back, because that number would vouch for other records, and hide the breaks among them.
func proofAfterMove(s *writers.Standby, to writers.Moment) json.RawMessage {
	if s.Proof == nil || !s.Has.Void && to.Seq >= s.Has.Seq {
		return s.Proof
	}
	p := proofOf(s)
	p.Number = 0
	encoded, _ := json.Marshal(p) // cannot fail, because p was decoded from JSON
	return encoded
}

// missedMending is mendedSince for the session's standby and source.
func (x *session) missedMending() record.Seq {
	if x.source.Manifest == nil || x.state.Has.Volume != x.state.Source.Volume {
		return 0
	}
	return mendedSince(proofOf(x.state), x.source.Manifest.Proof.Proof)
}

func (x *session) mayLackRepairs() bool { return isUnchecked(x.state) || x.missedMending() > 0 }

// catchUpWithRepairs copies the base that follows a repair at the source. An activation calls it, because an activation
// cannot wait for the comparison that would mend the standby otherwise.
func (x *session) catchUpWithRepairs(ctx context.Context) error {
	plan, err := x.planRepairs(ctx)
	if plan == nil {
		return err
	}
	if err := x.patch(ctx, plan); err != nil {
		return err
	}
	return x.catchUp(ctx)
}

// planRepairs returns the plan that has the source's repairs, or nil and no error if the standby lacks none.
func (x *session) planRepairs(ctx context.Context) (*restore.Plan, error) {
	if !x.mayLackRepairs() {
		return nil, nil
	}
	plan, err := restore.PlanNewest(ctx, x.a)
	if err != nil {
		return nil, err
	}
	if plan.Base.From.Seq < x.state.Has.Break || plan.Base.At.Seq < x.missedMending() || !x.gains(plan, false) {
		return nil, errUnchecked
	}
	return plan, nil
}

// pendingRepair returns the reason to refuse an activation if the standby may lack a repair of its source, or "". hasRead says
// that the activation has read the archive. It has then fetched a mended backup, although the state does not show that.
func (f *follower) pendingRepair(s *writers.Standby, hasRead bool) string {
	if s.Phase != writers.Following || s.Has.Volume != s.Source.Volume {
		return ""
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if isUnchecked(s) || !hasRead && mendedSince(proofOf(s), f.proof.source) > 0 {
		return "the source has repaired blocks that may still be wrong in the standby, which has not fetched that repair from the archive"
	}
	return ""
}

// rebuiltAfter returns what s.Rebuilt must be once the source's manifest h was read. h may be nil. The standby stores
// that, because it may be activated after a restart, and without the archive.
func rebuiltAfter(s *writers.Standby, h *archive.Manifest) writers.Rebuilt {
	holdsFormerSource := s.Has.Volume != s.Source.Volume
	switch {
	case h == nil, holdsFormerSource && s.Rebuilt.Includes(s.Has):
		return s.Rebuilt
	case h.Rebuilt == 0:
		return writers.Rebuilt{}
	}
	return writers.Rebuilt{Volume: s.Source.Volume, Proven: h.Proof.Earliest}
}

// restsOnRebuiltManifest reports whether the source's manifest may have forgotten that the standby's state is wrong or
// abandoned. As in restore.Plan.Doubt, the source's proof of that state or of an earlier one ends the doubt.
func (f *follower) restsOnRebuiltManifest(s *writers.Standby) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	theirs := f.proof.ofRebuilt // newer than s.Rebuilt if a round has failed before it stored that
	return s.Rebuilt.Includes(s.Has) || theirs != nil && s.Has.Volume == s.Source.Volume && !theirs.BeginsBy(s.Has.Seq)
}
