package standby

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a standby's state and its source's records. Does: decides, without I/O, where a replay may begin, where
// its batches end, and which states are consistent (rule Y2). Goes to: session.go.

var (
	errGap           = errors.New("the archive lacks the next records; the standby continues when the source has stored a new base (full backup)")
	errRollsBack     = errors.New("the source is in the middle of a rollback, an init or a restore; the standby continues when that has ended")
	errSourceFollows = errors.New("the source has become a standby itself; follow the archive of its successor")
)

// dirtyIntervalOf returns the two states of the source between which the standby's content lies. For a consistent
// standby, both are its current state.
func dirtyIntervalOf(s *writers.Standby) writers.DirtyInterval {
	if s.DirtyInterval != nil {
		return *s.DirtyInterval
	}
	return writers.DirtyInterval{From: s.Has, Upto: s.Has}
}

// canReplay reports whether the standby can catch up by replaying the source's records, because its position is known
// and is part of the source's current history.
func canReplay(s *writers.Standby, h *archive.Manifest) bool {
	x := dirtyIntervalOf(s)
	return h != nil && x.From.Volume == s.Source.Volume && x.From.Sum != 0 && !x.From.Void && !h.Abandoned(x.From.Epoch, x.From.Seq) && !h.Abandoned(x.Upto.Epoch, x.Upto.Seq)
}

// isBehind reports whether at is older than the standby's last consistent state. A store that has lost its newest
// objects offers such a state, and the standby may then hold the only copy of the later writes.
func isBehind(s *writers.Standby, at writers.Moment) bool {
	return !s.Has.Void && s.Has.Volume == at.Volume && at.Seq < s.Has.Seq && (s.Has.Epoch.IsZero() || !s.Has.Epoch.Less(at.Epoch))
}

// isConsistent reports whether content at the position x is a state that the source really had, and no step backwards,
// so that the standby could be activated there.
func isConsistent(s *writers.Standby, x writers.DirtyInterval) bool {
	return x.From.Pos() == x.Upto.Pos() && !x.Filling().IsOpen() && x.From.Seq >= s.Source.Since && !isBehind(s, x.From)
}

// momentOf returns the source's state after a record. known is a state near it, which may lie in the same epoch.
func momentOf(s *writers.Standby, r *record.Record, known writers.Moment) writers.Moment {
	m := writers.Moment{Volume: s.Source.Volume, Seq: r.Seq, Sum: r.Sum, Epoch: r.Epoch, Time: r.Time, Break: known.Break}
	if b := writers.CommandOf(r); b != nil && b.Break != "" {
		m.Break = r.Seq
	}
	if r.Kind == record.KindEpoch {
		m.EpochSum = r.Sum
	} else if known.Epoch == r.Epoch {
		m.EpochSum = known.EpochSum
	}
	return m
}

// dirtyIntervalOfBase returns the standby's position after it has copied the base (full backup) b. If the source wrote
// while b was taken, the content lies between two states.
func dirtyIntervalOfBase(s *writers.Standby, b *archive.Base) writers.DirtyInterval {
	x := writers.DirtyInterval{
		From: writers.Moment{Volume: s.Source.Volume, Seq: b.From.Seq, Sum: b.From.Sum, Time: b.Time},
		Upto: writers.Moment{Volume: s.Source.Volume, Seq: b.At.Seq, Sum: b.At.Sum, Epoch: b.Epoch, EpochSum: b.EpochSum, Time: b.Time},
	}
	if b.From == b.At {
		x.From = x.Upto
	}
	return x
}

// batch is a run of records after which the standby stores its position.
type batch struct {
	recs    []*record.Record
	changes bool                  // some record changes the content or the size
	during  writers.DirtyInterval // the position to store while the records are being written
	after   writers.DirtyInterval
	// snapshot is set if the last record takes a snapshot that the standby should copy, and the content is consistent
	// at that record.
	snapshot *writers.Command
}

// nextBatch returns the first batch of recs, which must begin right after the From of the standby's dirty interval. The
// batch is empty only if there is an error.
func nextBatch(s *writers.Standby, recs []*record.Record) (b batch, err error) {
	b.during = dirtyIntervalOf(s)
	b.after = b.during
	for i, r := range recs {
		var m writers.MarkPayload
		if r.Kind == record.KindMark {
			m, _ = writers.ReadMark(r) // ignore an unreadable mark (control record), as the source did
		}
		taken := writers.CommandOf(r)
		switch {
		case m.Standby.IsStandby() && r.Seq > s.Source.Since:
			err = errSourceFollows
		case r.Seq == b.during.Upto.Seq && r.Sum != b.during.Upto.Sum:
			err = errOtherHistory
		}
		fill := b.after.Filling().After(r)
		if i > 0 && (err != nil || fill.Began == r.Seq) { // end the batch before r, where the state can still be consistent
			return b, nil
		} else if err != nil {
			return b, err
		}
		b.recs = recs[:i+1]
		b.changes = b.changes || r.Kind.ChangesImage() || r.Kind == record.KindResize
		b.after.From = momentOf(s, r, b.after.Upto)
		b.after.Upto.Break = b.after.From.Break // a break may lie among the records that complete a base
		if r.Seq >= b.during.Upto.Seq {
			b.during.Upto = b.after.From
			b.after.Upto = b.after.From
		}
		b.after.SetFilling(fill)
		if taken != nil && !taken.Remove && !taken.Done && isFollowed(taken.Name) && b.after.From == b.after.Upto && !fill.Spoils(r.Seq) {
			b.snapshot = new(writers.Snapshot{Name: taken.Name, Keep: retentionOfCopy(taken.Keep), Hold: taken.Hold, AdminHold: taken.AdminHold, Source: r.Seq, Taken: cmp.Or(taken.Taken, r.Time)}.Mark())
			return b, nil
		}
	}
	return b, nil
}

// errOtherHistory means that the standby's content may have writes which are not in the source's history.
var errOtherHistory = fmt.Errorf("the standby may hold writes that are not in its source's history, so the source's records cannot be applied on top of them: %w", objstore.ErrMissing)

// isFollowed reports whether a standby copies the source's snapshot of that name.
func isFollowed(name string) bool {
	return !snapshot.IsAutomaticName(name) && name != writers.ConsistentSnapshot
}
