package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a server that finds a volume's manifest or description in cold storage, and has no copy to store again
// (rewarm.go). Does: replaces the object as if it were damaged, so that the backups go on. Goes to: the store.
//
// The log segments of such a volume are usually cold too. So the new manifest is made from their names, and the earlier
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

// loadManifest reads the manifest's object, and replaces it first if it is in cold storage.
func (u *Uploader) loadManifest(ctx context.Context) (object []byte, tag string, err error) {
	a := u.Archive
	last := LastSeen{u.object, u.tag, u.objectAt}
	load := func() bool {
		object, tag, err = last.load(ctx, a.Store, a.ManifestName(), objstore.ManifestBytes+1024)
		return !errors.Is(err, objstore.ErrCold)
	}
	if load() {
		return object, tag, err
	}
	rebuilt, failed := u.manifestFromNames(ctx)
	if failed == nil && !load() { // another server may have replaced it meanwhile
		failed = a.Store.Put(ctx, a.ManifestName(), rebuilt, false)
		load()
	}
	return object, tag, cmp.Or(failed, err)
}

// manifestFromNames encodes a manifest of the log segments and bases that the journal does not contradict.
func (u *Uploader) manifestFromNames(ctx context.Context) ([]byte, error) {
	bases, err := u.Archive.basesForKey(ctx)
	if err != nil {
		return nil, err
	}
	segments, err := u.Archive.Segments(ctx, 0)
	if err != nil {
		return nil, err
	}
	h := u.About()
	h.Epochs = u.Journal.Epochs()
	h.Proof = *u.Proof()
	h.Abandonments = u.knownAbandoned(segments, bases)
	h.Timelines = timelinesOf(slices.DeleteFunc(segments, func(p LogSegment) bool { return u.disowns(p.To) }),
		slices.DeleteFunc(bases, func(b BaseName) bool { return u.disowns(b.At) || h.Abandonments.Has(b.At) }))
	if len(h.Timelines) == 0 {
		if err := u.begin(&h, u.Journal.Committed()); err != nil {
			return nil, err
		}
	}
	h.Rebuilt = h.End().Seq
	return u.Archive.SealManifest(&h)
}

// knownAbandoned returns the abandoned positions that this server remembers, and those that its committed records
// contradict. Later positions are left to reviseAbandoned, because this server may merely lag.
func (u *Uploader) knownAbandoned(segments []LogSegment, bases []BaseName) (list Abandonments) {
	if u.manifest != nil {
		list = u.manifest.Abandonments
	}
	judge := func(at TimedPos) {
		if at.Seq <= u.Journal.Committed() && u.disowns(at.Pos) {
			list = list.with(at)
		}
	}
	for _, tip := range tips(segments, 0, math.MaxUint64, nil) {
		judge(TimedPos{tip.To, tip.Time})
	}
	for _, b := range bases {
		judge(TimedPos{b.At, b.Time})
	}
	return list
}

// recall adds to h, which was just read, what this server remembers and a rebuilding or a server of 0.5.0 has dropped.
func (u *Uploader) recall(h *Manifest) {
	if u.manifest == nil {
		return
	}
	if h.Rebuilt > u.manifest.Rebuilt {
		for _, at := range u.manifest.Abandonments {
			h.Abandonments = h.Abandonments.with(at)
		}
	}
	h.Rebuilt = max(h.Rebuilt, u.manifest.Rebuilt)
}

// timelinesOf returns the timelines that ascending log segments and bases form. Of two histories that overlap, the one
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
