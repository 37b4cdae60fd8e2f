package retention

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/core/order"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a server that has finished a base, or a Pruner. Does: deletes the expired bases, and the objects that the
// plan of the other bases lacks. Goes to: the store.

// PrunesElsewhere implements archive.Pruning.
func (k Keep) PrunesElsewhere() bool { return k.Elsewhere }

// PruneAfter implements archive.Pruning.
func (k Keep) PruneAfter(ctx context.Context, a *archive.Archive, l *archive.Lock, made archive.BaseName, abandoned archive.Abandonments, now time.Time) (int, error) {
	k.made = &made
	return Prune(ctx, a, l, k.WithAbandoned(abandoned), now)
}

// Prune deletes expired objects as a server does, and returns their number.
//
// now is the host's time. A moment expires only if the store's clock agrees.
func Prune(ctx context.Context, a *archive.Archive, l *archive.Lock, keep Keep, now time.Time) (deleted int, err error) {
	if !keep.Prunes() {
		return 0, nil
	}
	if err := l.BeginPlanning(ctx); err != nil {
		return 0, err
	}
	p := &pruning{a: a, keep: keep, lock: l, began: l.Now()}
	s, err := p.shelveByNames(ctx, order.Earlier(now, p.began))
	if err != nil {
		return 0, err
	}
	g, err := p.findGarbage(ctx, s)
	if err != nil || len(g.bases) == 0 {
		return 0, err
	}
	err = p.carryOut(ctx, g)
	return p.deleted.Objects, err
}

// pruning is one deletion of a volume's expired backups.
type pruning struct {
	a       *archive.Archive
	keep    Keep
	lock    *archive.Lock // nil in a dry run; the planning does not use it, so that it can be renewed meanwhile
	began   time.Time     // by the store's clock, except in a dry run
	deleted Usage
	bases   int // how many of the deleted objects are bases
}

// storedBase is a base with the time at which the store received it.
type storedBase struct {
	archive.BaseName
	stored time.Time
	bytes  int64
}

// storedBases lists the bases of the volume in ascending order, and after them those of its snapshots.
func storedBases(ctx context.Context, a *archive.Archive) (list []storedBase, err error) {
	err = a.Store.List(ctx, a.Dir(objstore.BasesDir), "", func(o objstore.Object) error {
		if name, ok := archive.ParseBase(o.Name); ok {
			list = append(list, storedBase{name, o.Time, o.Bytes})
		}
		return nil
	})
	return list, err
}

func namesOf(bases []storedBase) (names []archive.BaseName) {
	for _, b := range bases {
		names = append(names, b.BaseName)
	}
	return names
}

// shelveByNames sorts the bases for a server, which believes the times in their names.
func (p *pruning) shelveByNames(ctx context.Context, now time.Time) (_ *shelf, err error) {
	s := new(shelf)
	if s.all, err = storedBases(ctx, p.a); err != nil {
		return nil, err
	}
	if made := p.keep.made; made != nil && !slices.Contains(namesOf(s.all), *made) {
		s.all = append(s.all, storedBase{BaseName: *made})
	}
	if len(s.all) == 0 {
		return s, nil
	}
	s.newest = slices.MaxFunc(s.all, func(a, b storedBase) int { return a.stored.Compare(b.stored) })
	var history []archive.BaseName
	s.own, history = partition(namesOf(s.all), archive.BaseName.OfSnapshot)
	s.stray, history = partition(history, func(b archive.BaseName) bool { return p.keep.abandoned.Has(b.At) })
	s.old, s.kept = p.keep.split(history, now)
	chunks := sync.OnceValues(func() (*archive.StoredChunks, error) { return p.a.RestorableChunks(ctx) })
	for len(s.old) > 0 { // only a complete base may take the place of the expired ones
		if err := checkComplete(ctx, p.a, s.kept[0], chunks); err == nil || archive.IsWithheld(err) {
			break
		} else if !archive.IsDamage(err) {
			return nil, err
		}
		s.stray = append(s.stray, s.kept[0])
		s.old, s.kept = p.keep.split(slices.Concat(s.old, s.kept[1:]), now)
	}
	s.old, s.kept, err = p.keep.keepBasesForAbandoned(ctx, p.a, s.old, s.kept, now)
	return s, err
}

// checkComplete returns an error unless the store lists all objects of a base.
func checkComplete(ctx context.Context, a *archive.Archive, name archive.BaseName, chunks func() (*archive.StoredChunks, error)) error {
	b, err := a.Base(ctx, name)
	if err != nil {
		return err
	}
	present, err := chunks()
	if err != nil {
		return err
	}
	return present.Missing(ctx, a, b)
}

// doomed is an object that is to be deleted.
type doomed struct {
	name  string
	bytes int64
}

func doomedOf(dir string, objects []objstore.Object, isDoomed func(objstore.Object) bool) (list []doomed) {
	for _, o := range objects {
		if isDoomed(o) {
			list = append(list, doomed{objstore.Join(dir, o.Name), o.Bytes})
		}
	}
	return list
}

// listDoomed returns those objects of a directory for which isDoomed is true.
func listDoomed(ctx context.Context, s objstore.Store, dir string, isDoomed func(objstore.Object) bool) ([]doomed, error) {
	objects, err := objstore.ListObjects(ctx, s, dir)
	return doomedOf(dir, objects, isDoomed), err
}

// garbage lists what a pruning deletes, oldest first.
type garbage struct {
	bases, records, chunks []doomed
	kept                   []archive.BaseName
	spared                 int   // the expired bases that stay because somebody needs them
	unswept                error // why chunks has none, although some may be unused
}

// findGarbage changes nothing. It reads the needs last, because a restore or a clone may begin while the garbage is
// listed, and only if a base would go, because that lists all volumes.
func (p *pruning) findGarbage(ctx context.Context, s *shelf) (*garbage, error) {
	var needs []Need
	plan := p.a.EmptyPlan()
	for { // each further round has fewer expired bases
		expired, spared := p.keep.expire(s, needs)
		g := &garbage{spared: spared}
		// A server prunes after each base, so what an earlier pruning has left can wait for the next expiry.
		if len(s.kept) == 0 || len(expired) == 0 && !p.keep.Elsewhere {
			return g, nil
		}
		if err := p.listGarbage(ctx, g, s, expired, plan); err != nil || len(expired) == 0 {
			return g, err
		}
		more, err := p.keep.needs(ctx, p.a, p.began)
		if err != nil {
			return nil, err
		}
		needs = append(needs, more...)
		if left, _ := p.keep.expire(s, needs); slices.Equal(left, expired) {
			return g, nil
		}
	}
}

// listGarbage adds the other bases to plan, and fills g with the expired bases and the objects that plan lacks.
func (p *pruning) listGarbage(ctx context.Context, g *garbage, s *shelf, expired []archive.BaseName, plan *archive.Plan) error {
	for _, b := range s.all {
		if slices.Contains(expired, b.BaseName) {
			g.bases = append(g.bases, doomed{p.a.BasePath(b.BaseName), b.bytes})
		} else {
			g.kept = append(g.kept, b.BaseName)
		}
	}
	present, err := p.a.StoredChunks(ctx)
	if err == nil && p.keep.Elsewhere {
		err = checkIntact(ctx, p.a, s.newest, present)
	}
	for i := 0; i < len(g.kept) && err == nil; i++ {
		_, err = plan.Add(ctx, g.kept[i])
	}
	switch {
	case archive.IsUnreadable(err) && !p.keep.Elsewhere: // the older bases must still go, or the damaged one would never expire
		g.unswept = fmt.Errorf("unused chunks of the archive could not be deleted: %w", err)
	case err != nil:
		return err
	}
	for _, c := range present.All() {
		if g.unswept == nil && c.IsListed() && c.Time <= s.newest.stored.UnixNano() && !plan.NeedsChunk(c.Sum) {
			g.chunks = append(g.chunks, doomed{p.a.ChunkName(c.Sum), c.Bytes})
		}
	}
	low := archive.LowestStart(g.kept)
	if g.records, err = recordsUpTo(ctx, p.a, low); err != nil {
		return err
	}
	stale, err := p.a.StaleSums(ctx, low)
	for _, o := range stale {
		g.chunks = append(g.chunks, doomed{objstore.Join(p.a.Dir(objstore.SumsDir), o.Name), o.Bytes})
	}
	return err
}

// recordsUpTo returns the log segments and indexes that end at or before low.
func recordsUpTo(ctx context.Context, a *archive.Archive, low record.Seq) ([]doomed, error) {
	segments, unlisted := listDoomed(ctx, a.Store, a.Dir(objstore.SegmentsDir), func(o objstore.Object) bool {
		segment, ok := archive.ParseSegment(o.Name)
		return ok && segment.To.Seq <= low
	})
	indexes, err := listDoomed(ctx, a.Store, a.Dir(objstore.IndexDir), func(o objstore.Object) bool {
		index, ok := archive.ParseIndex(o.Name)
		return ok && index.To <= low
	})
	return append(segments, indexes...), cmp.Or(unlisted, err)
}

// carryOut deletes a base before its records and chunks, so that an interruption can leave garbage but never an
// incomplete base.
func (p *pruning) carryOut(ctx context.Context, g *garbage) error {
	err := p.deleteInOrder(ctx, g.bases)
	p.bases = p.deleted.Objects
	if err != nil {
		return err
	}
	if p.lock != nil {
		if sweeps, err := maySweep(ctx, p.a, p.lock, g.kept); err != nil || !sweeps {
			return err
		}
	}
	if err := p.deleteInOrder(ctx, g.records); err != nil {
		return err
	}
	err = retire(ctx, p.lock, g.chunks, func(batch []doomed) error {
		return p.deleted.delete(ctx, batch, p.deleteOne)
	})
	return cmp.Or(err, g.unswept)
}

// retire passes the objects in batches to deleteAll, within l.Retire. l is nil in a dry run.
func retire(ctx context.Context, l *archive.Lock, list []doomed, deleteAll func([]doomed) error) error {
	if l == nil {
		return deleteAll(list)
	}
	for batch := range slices.Chunk(list, archive.RetiredMax) {
		var names []string
		for _, o := range batch {
			names = append(names, o.name)
		}
		if err := l.Retire(ctx, names, func() error { return deleteAll(batch) }); err != nil {
			return err
		}
	}
	return nil
}

func (p *pruning) deleteOne(ctx context.Context, name string) error {
	if p.lock == nil {
		return nil
	}
	return p.lock.Delete(ctx, name)
}

// deleteInOrder deletes one object after the other, so that an interruption leaves no hole.
func (p *pruning) deleteInOrder(ctx context.Context, list []doomed) error {
	for one := range slices.Chunk(list, 1) {
		if err := p.deleted.delete(ctx, one, p.deleteOne); err != nil {
			return err
		}
	}
	return nil
}
