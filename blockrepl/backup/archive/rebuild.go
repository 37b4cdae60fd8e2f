package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a reader or a sender that finds a volume's manifest missing, damaged or in cold storage. Does: makes the
// manifest anew from the other objects, whose names say nearly all that it has. Goes to: that reader, or the next Send.
//
// The log segments of a volume whose manifest is cold are usually cold too. So a sender reads none, and the earlier
// moments can be restored once somebody has thawed their objects.

// coldAsCorrupt is a Store whose cold objects count as damaged.
type coldAsCorrupt struct{ objstore.Store }

func (s coldAsCorrupt) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	b, err := s.Store.Get(ctx, name, bytesMax)
	return b, corruptIfCold(err)
}

func (s coldAsCorrupt) Load(ctx context.Context, name string, bytesMax int) ([]byte, string, error) {
	b, tag, err := s.Store.Load(ctx, name, bytesMax)
	return b, tag, corruptIfCold(err)
}

func corruptIfCold(err error) error {
	if errors.Is(err, objstore.ErrCold) {
		return fmt.Errorf("%w: %s", objstore.ErrCorrupt, err.Error())
	}
	return err
}

// withoutCold returns the archive for a server that cannot wait until somebody thaws an object.
func (a *Archive) withoutCold() *Archive {
	warm := *a
	warm.Store = coldAsCorrupt{a.Store}
	return &warm
}

// basesForKey lists the bases. It returns an error if the newest one shows that the key is wrong, or that a later release
// writes the archive, because a cold manifest or description cannot show that.
func (a *Archive) basesForKey(ctx context.Context) ([]BaseName, error) {
	bases, err := a.Bases(ctx)
	if err != nil || len(bases) == 0 {
		return nil, err
	}
	if _, err := a.withoutCold().Base(ctx, bases[len(bases)-1]); !errors.Is(err, objstore.ErrCorrupt) && !errors.Is(err, objstore.ErrMissing) {
		return bases, err
	}
	return bases, nil
}

// DescribeAnew is like Describe, but change receives nil for a description that is in cold storage.
func (a *Archive) DescribeAnew(ctx context.Context, change func(stored *Description) *Description) (*Description, error) {
	if _, err := a.basesForKey(ctx); err != nil {
		return nil, err
	}
	return a.withoutCold().Describe(ctx, change)
}

// ManifestOrRebuilt reads the volume's manifest. If it has to rebuild the manifest, lost is the reason.
func (a *Archive) ManifestOrRebuilt(ctx context.Context) (h *Manifest, lost, err error) {
	h, err = a.Manifest(ctx)
	if !errors.Is(err, objstore.ErrMissing) && !errors.Is(err, objstore.ErrCorrupt) {
		return h, nil, err
	}
	bases, listed := a.Bases(ctx)
	if listed != nil {
		return nil, nil, listed
	}
	for _, name := range slices.Backward(bases) {
		b, unread := a.Base(ctx, name)
		if unread != nil && !IsDamage(unread) {
			return nil, nil, unread
		}
		if unread == nil {
			return &Manifest{Version: ManifestVersion, Volume: a.Volume, Name: b.Name, Size: b.Size, Written: time.Unix(0, b.Time).UTC(), Rebuilt: b.At.Seq}, err, nil
		}
	}
	return nil, nil, err // without a base nothing can be restored
}

// manifestFromNames returns a manifest of the log segments and bases that the journal does not contradict, with what this
// server remembers of the lost one. It has no timelines if the archive has nothing of the volume.
func (u *Uploader) manifestFromNames(ctx context.Context) (*Manifest, error) {
	bases, err := u.Archive.basesForKey(ctx)
	if err != nil {
		return nil, err
	}
	segments, err := u.Archive.Segments(ctx, 0)
	if err != nil {
		return nil, err
	}
	h := &Manifest{Epochs: u.Journal.Epochs()}
	if last := u.manifest; last != nil {
		h.Abandonments, h.Forked, h.Listed = last.Abandonments, last.Forked, last.Listed
		h.Fills, h.Rebuilt = last.Fills, last.Rebuilt
	}
	own := slices.DeleteFunc(slices.Clone(h.Living(segments)), func(p LogSegment) bool { return u.disowns(p.To) })
	h.Timelines = timelinesOf(own, slices.DeleteFunc(bases, func(b BaseName) bool { return u.disowns(b.At) || h.Abandonments.Has(b.At) }))
	if len(h.Timelines) > 0 && u.manifest == nil {
		h.Rebuilt = h.End().Seq
		u.SuspectFork() // the lost manifest may have listed abandoned branches
	}
	return h, nil
}

// timelinesOf returns the timelines that ascending log segments and bases form. Of two branches that overlap, the one
// that was written last wins.
func timelinesOf(segments []LogSegment, bases []BaseName) (list []Timeline) {
	chains := NewChains(segments)
	var ends []TimedPos
	for _, p := range segments {
		ends = append(ends, TimedPos{p.To, p.Time})
	}
	began := map[record.Pos]int64{}
	for _, b := range bases {
		began[b.At] = b.Time
		isPassed := slices.ContainsFunc(segments, func(p LogSegment) bool { return p.From.Seq <= b.At.Seq && b.At.Seq <= p.To.Seq })
		if b.From == b.At && !isPassed { // the base needs no records, and is a timeline by itself
			ends = append(ends, TimedPos{b.At, b.Time})
		}
	}
	for len(ends) > 0 && len(list) < timelinesMax {
		end := slices.MaxFunc(ends, func(a, b TimedPos) int { return cmp.Or(cmp.Compare(a.Time, b.Time), cmp.Compare(a.Seq, b.Seq)) })
		l := Timeline{From: end, To: end}
		if chain := chains.To(end.Pos, 0); len(chain) > 0 {
			l.From = TimedPos{chain[0].From, cmp.Or(began[chain[0].From], chain[0].Time)}
		}
		list = append(list, l)
		ends = slices.DeleteFunc(ends, func(p TimedPos) bool { return p.Seq >= l.From.Seq })
	}
	slices.Reverse(list)
	return list
}
