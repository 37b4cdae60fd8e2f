package restore

import (
	"context"
	"fmt"
	"sort"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the plan of a restore, or an overview. Does: keeps both away from the record numbers in the middle of a
// fill (rule H2). A fill is a bulk write such as a rollback or a restore, whose intermediate states are not consistent.
// Goes to: restore.go, standbys and the list of backups.
//
// A plan finds fills by the marks (control records) in the log segments, which archives of 0.4.0 have too. The list
// cannot afford to read records, and relies on Manifest.Fills.

// ErrFilling is the ErrNoPoint for a state in the middle of a fill, such as a rollback, which no client could have
// seen.
var ErrFilling = fmt.Errorf("%w", ErrNoPoint)

// filling is ErrFilling with a text of its own.
type filling string

func (e filling) Error() string { return string(e) }
func (e filling) Unwrap() error { return ErrFilling }

const (
	// lookBackSegments bounds the log segments before a base of 0.4.0 that are searched for the start or end of a fill.
	// Only a volume that no client has written to for so long needs more, and its base then counts as consistent.
	lookBackSegments = 256
	// readSegmentsMax bounds the segments that a plan keeps, so that Restore need not read them again.
	readSegmentsMax = 4
)

// planMoment plans the restore of the newest consistent state that until includes. If until ends in the middle of a
// fill, the plan ends before that fill.
func planMoment(ctx context.Context, a *archive.Archive, inv *archive.Inventory, until Until) (*Plan, error) {
	p, err := planListed(ctx, a, inv, until)
	if err != nil {
		return nil, err
	}
	fill, err := p.fillAtEnd(ctx)
	if err != nil || !fill.IsOpen() {
		return p, err
	}
	if fill.Unseen {
		return nil, filling(fmt.Sprintf("volume %s was %s then, and the archive lacks the start of that operation; choose an earlier or a later moment from `%v`",
			p.Manifest.Name, fill.Kind.Activity(), finding.Run("backup list")))
	}
	before, err := planListed(ctx, a, inv, func(seq record.Seq, time int64) bool { return seq <= fill.Began && until(seq, time) })
	if err != nil {
		return nil, fmt.Errorf("volume %s was %s after record number %d, and the state before cannot be restored: %w", p.Manifest.Name, fill.Kind.Activity(), fill.Began, err)
	}
	before.Unfinished = &fill.Span
	if r, err := before.recordsOnChain(ctx)(fill.Began); err != nil {
		return nil, err
	} else if r != nil {
		before.End = archive.TimedPos{Pos: r.Pos(), Time: r.Time}
	}
	return before, nil
}

// CheckNumber returns ErrFilling if the plan stops before record seq because seq lies in the middle of a fill.
func (p *Plan) CheckNumber(seq record.Seq) error {
	if s := p.Unfinished; s != nil && s.Hides(seq) {
		return filling(fmt.Sprintf("record number %d is no moment (no consistent state) of volume %s, which was %s after number %d; add --at %[4]d for what it held before, at %s",
			seq, p.Manifest.Name, s.Kind.Activity(), s.Began, archive.FormatMoment(s.BeganAt)))
	}
	return nil
}

// Shortfall says why the plan stops before the requested moment, or returns "".
func (p *Plan) Shortfall() string {
	s := p.Unfinished
	if s == nil {
		return ""
	}
	return fmt.Sprintf("the volume was %s from %s on, so this is the state before that", s.Kind.Activity(), archive.FormatMoment(s.BeganAt))
}

// fillAtEnd advances p.End to the last record that Restore would apply. It returns the fill (a bulk write such as a
// rollback) that is still unfinished after that record.
func (p *Plan) fillAtEnd(ctx context.Context) (writers.Fill, error) {
	get := p.recordsOnChain(ctx)
	for p.Reaches(p.End.Seq + 1) {
		r, err := get(p.End.Seq + 1)
		if err != nil {
			return writers.Fill{}, err
		}
		if r == nil || !p.until(r.Seq, r.Time) {
			break
		}
		p.End = archive.TimedPos{Pos: r.Pos(), Time: r.Time}
	}
	return p.fillAt(p.End.Seq, get)
}

// FillAtBase returns the fill (a bulk write such as a rollback) that was unfinished at the plan's base (full backup).
// Such a base is inconsistent, but servers of 0.4.0 have stored some.
func (p *Plan) FillAtBase(ctx context.Context) (writers.Fill, error) {
	return p.fillAt(p.Base.At.Seq, p.recordsOnChain(ctx))
}

func (p *Plan) fillAt(seq record.Seq, get func(record.Seq) (*record.Record, error)) (writers.Fill, error) {
	whole := record.Seq(0)
	if p.Base.Consistent {
		whole = p.Base.At.Seq
	}
	fill, _, err := writers.FillAt(seq, whole, get)
	return fill, err
}

// recordsOnChain returns a function that reads one record of the plan's timeline, or returns nil if the archive lacks
// it. Restore reports the damage of a log segment that it needs.
func (p *Plan) recordsOnChain(ctx context.Context) func(record.Seq) (*record.Record, error) {
	var recs []*record.Record // the records of the segment that was read last
	beforeBase := 0
	return func(seq record.Seq) (_ *record.Record, err error) {
		if len(recs) > 0 && recs[0].Seq <= seq && seq <= recs[len(recs)-1].Seq {
			return recs[seq-recs[0].Seq], nil
		}
		i := sort.Search(len(p.chain), func(i int) bool { return seq <= p.chain[i].To.Seq })
		if seq <= p.Base.From.Seq {
			beforeBase++
		}
		if i == len(p.chain) || seq <= p.chain[i].From.Seq || beforeBase > lookBackSegments {
			return nil, nil
		}
		if recs, err = p.Archive.Records(ctx, p.chain[i]); archive.IsDamage(err) {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
		if len(p.read) < readSegmentsMax && seq > p.Base.From.Seq {
			p.read = append(p.read, archive.LoadedSegment{LogSegment: p.chain[i], Records: recs})
		}
		return recs[seq-recs[0].Seq], nil
	}
}

// checkSnapshot returns ErrFilling if snapshot s was taken in the middle of a fill, and so mixes two states. It returns
// ErrMissing if the archived record with the number of s belongs to another history than s.
func (p *Plan) checkSnapshot(ctx context.Context, s archive.Snapshot) error {
	get := p.recordsOnChain(ctx)
	if r, err := get(s.Number); err != nil {
		return err
	} else if r != nil && !isTakenBy(s, r) {
		return objstore.Absent(fmt.Sprintf("the archive's record number %d is not that of snapshot %s, because volume %s went back in time; try again after `%v`",
			s.Number, s.Name, p.Manifest.Name, finding.Run("backup wait", p.Manifest.Name)))
	}
	fill, err := p.fillAt(s.Number, get)
	if err == nil && fill.Spoils(s.Number) {
		return filling(fmt.Sprintf("snapshot %s holds a mixture of two states, because volume %s was %s then; choose another from `%v`",
			s.Name, p.Manifest.Name, fill.Kind.Activity(), finding.Run("backup list")))
	}
	return err
}

// isTakenBy reports whether record r has the snapshot's time. A standby's copy has the time of its original.
func isTakenBy(s archive.Snapshot, r *record.Record) bool {
	mark := writers.CommandOf(r)
	return r.Time == s.Time.UnixNano() || mark != nil && mark.Taken == s.Time.UnixNano()
}
