package retention

import (
	"context"
	"errors"
	"hash/maphash"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: Retainer.Extend. Does: finds the objects of a living backup that still need their retention extended in
// this period, and extends them. Goes to: the store.
//
// The first pass of a period extends everything. Later objects are locked as they are stored, but a later base also
// uses old chunks, so each base gets a pass too. Notes tell a restarted server, or another one, what is done:
//
//	volumes/UUID/retained/UNTIL.MODE.all    the first pass of the period is complete
//	volumes/UUID/retained/UNTIL.MODE.BASE   the base with that name and its chunks are locked
//
// UNTIL is the end of the retention in Unix seconds, as 16 hexadecimal digits. MODE is the weakest mode that the pass had
// found. The notes of 0.5.0 have no mode, and do not count.

const allRetained = "all"

func retainedName(until time.Time, what string) string {
	return archive.Hex16(uint64(until.Unix())) + "." + what
}

// retentionPass is one call of Retainer.Extend.
type retentionPass struct {
	*Retainer
	a        *archive.Archive
	lockable objstore.Lockable
	living   Living
	now      time.Time
	until    time.Time
}

// storedBase is a base with the time at which the store received it.
type storedBase struct {
	archive.BaseName
	stored time.Time
	bytes  int64
}

// storedBases lists the bases of the volume and those of its snapshots, in ascending order.
func storedBases(ctx context.Context, a *archive.Archive) (bases, ofSnapshots []storedBase, err error) {
	err = a.Store.List(ctx, a.Dir(objstore.BasesDir), "", func(o objstore.Object) error {
		switch name, ok := archive.ParseBase(o.Name); {
		case !ok:
		case name.OfSnapshot():
			ofSnapshots = append(ofSnapshots, storedBase{name, o.Time, o.Bytes})
		default:
			bases = append(bases, storedBase{name, o.Time, o.Bytes})
		}
		return nil
	})
	return bases, ofSnapshots, err
}

// livingBases returns the bases of the volume, and those of snapshots, from which the living states are restored.
func (l Living) livingBases(bases, ofSnapshots []storedBase) (newest, forSnapshots []storedBase) {
	first := len(bases) - 1
	for l.Base != nil && first > 0 && bases[first-1].At.Seq >= l.Base.At.Seq {
		first--
	}
	newest = slices.Clone(bases[max(0, first):])
	for _, s := range l.Snapshots {
		own := slices.IndexFunc(ofSnapshots, func(b storedBase) bool { return b.BaseName == s.BaseName() })
		if own >= 0 {
			forSnapshots = append(forSnapshots, ofSnapshots[own])
			continue
		}
		for _, b := range slices.Backward(bases) {
			if b.At.Seq <= s.Number {
				forSnapshots = append(forSnapshots, b)
				break
			}
		}
	}
	return newest, forSnapshots
}

// run extends what the notes do not cover yet, or everything if Retainer.redo is set.
func (p *retentionPass) run(ctx context.Context) error {
	noted, outdated, err := p.notes(ctx)
	if err != nil {
		return err
	}
	bases, ofSnapshots, err := storedBases(ctx, p.a)
	if err != nil {
		return err
	}
	if p.extended == nil {
		p.extended = map[uint64]bool{}
	}
	if p.living.shared != nil {
		err = p.extendShared(ctx, bases, ofSnapshots, noted)
	} else {
		err = p.extendOwn(ctx, bases, ofSnapshots, noted)
	}
	if err != nil {
		return err
	}
	p.extended = nil
	p.redo = false
	return objstore.DeleteLeftovers(ctx, p.a.Store, p.a.Dir(objstore.RetainedDir), outdated...)
}

// extendOwn extends the objects that were uploaded without a lock, and those of the volume's living states.
func (p *retentionPass) extendOwn(ctx context.Context, bases, ofSnapshots []storedBase, noted map[string]time.Time) (err error) {
	unlocked := objstore.UnlockedIn(p.a.Store).Of(p.a.Volume)
	if err := objstore.Prefetch(ctx, unlocked.Names, p.retainOne, p.noteExtended); err != nil {
		return err
	}
	p.redo = p.redo || unlocked.Count > len(unlocked.Names)
	newest, forSnapshots := p.living.livingBases(bases, ofSnapshots)
	wanted := slices.Concat(newest, forSnapshots)
	if since, ok := noted[allRetained]; ok && !p.redo {
		err = p.extendNewBases(ctx, bases, wanted, noted, since)
	} else {
		err = p.extendAll(ctx, bases, wanted)
	}
	if err != nil {
		return err
	}
	objstore.UnlockedIn(p.a.Store).Forget(p.a.Volume, unlocked)
	return nil
}

func (p *retentionPass) putNote(ctx context.Context, what string) error {
	return p.a.PutNote(ctx, objstore.RetainedDir, retainedName(p.until, string(p.foundMode())+"."+what), true)
}

// notes returns the times of this period's notes, by what they note, and the names of the notes of earlier periods.
func (p *retentionPass) notes(ctx context.Context) (noted map[string]time.Time, outdated []string, err error) {
	noted = map[string]time.Time{}
	prefix := retainedName(p.until, "")
	err = p.a.Store.List(ctx, p.a.Dir(objstore.RetainedDir), "", func(o objstore.Object) error {
		rest, current := strings.CutPrefix(o.Name, prefix)
		mode, what, _ := strings.Cut(rest, ".")
		if current && (objstore.LockMode(mode) == objstore.Compliance || objstore.LockMode(mode) == p.foundMode()) {
			noted[what] = o.Time
		} else if o.Name < prefix {
			outdated = append(outdated, o.Name)
		}
		return nil
	})
	return noted, outdated, err
}

// extendAll extends the volume's manifest and description, the wanted bases, and all records after the oldest of them.
// A restore needs all these records even for an old snapshot, because it follows their chain from the end.
func (p *retentionPass) extendAll(ctx context.Context, bases, wanted []storedBase) error {
	names := []string{p.a.DescriptionName(), p.a.ManifestName()}
	all, err := archive.Successions(ctx, p.a.Store)
	if err != nil {
		return err
	}
	for _, x := range all {
		if x.Successor == p.a.Volume {
			names = append(names, x.Name)
		}
	}
	if err := p.retain(ctx, names); err != nil {
		return err
	}
	locked := map[archive.Sum]bool{}
	var ofVolume []archive.BaseName
	for _, b := range wanted {
		if !b.OfSnapshot() {
			ofVolume = append(ofVolume, b.BaseName)
		}
		if err := p.extendBase(ctx, b.BaseName, locked); err != nil {
			return err
		}
	}
	replaced, err := p.replacedChunks(ctx, slices.Concat(basesSince(bases, p.now.Add(-p.For)), wanted))
	if err != nil {
		return err
	}
	if err := p.markOverwritten(ctx, slices.DeleteFunc(replaced, func(sum archive.Sum) bool { return !locked[sum] })); err != nil {
		return err
	}
	if len(ofVolume) > 0 {
		if err := p.extendRecords(ctx, archive.LowestStart(ofVolume), nil); err != nil {
			return err
		}
	}
	return p.putNote(ctx, allRetained)
}

// extendRecords extends the records after a number, except for those that follow one of the bases in done.
func (p *retentionPass) extendRecords(ctx context.Context, after record.Seq, done []archive.BaseName) error {
	segments, err := p.a.Segments(ctx, after)
	if err != nil {
		return err
	}
	var names []string
	for _, segment := range segments {
		if len(done) == 0 || segment.To.Seq <= archive.LowestStart(done) {
			names = append(names, p.a.SegmentName(segment))
		}
	}
	return p.retain(ctx, names)
}

// extendNewBases extends the wanted bases that have no note, and the other bases stored since the period's first pass.
func (p *retentionPass) extendNewBases(ctx context.Context, bases, wanted []storedBase, noted map[string]time.Time, since time.Time) error {
	recent := slices.DeleteFunc(slices.Clone(bases), func(b storedBase) bool { return b.stored.Before(since) || slices.Contains(wanted, b) })
	return p.extendUnnoted(ctx, bases, slices.Concat(recent, wanted), noted)
}

// extendUnnoted extends the wanted bases that have no note.
func (p *retentionPass) extendUnnoted(ctx context.Context, bases, wanted []storedBase, noted map[string]time.Time) error {
	hasNote := func(b storedBase) bool {
		_, ok := noted[b.ObjectName()]
		return ok
	}
	due := slices.DeleteFunc(slices.Clone(wanted), hasNote)
	if len(due) == 0 {
		return nil
	}
	locked := map[archive.Sum]bool{}
	for _, b := range slices.Backward(bases) {
		if hasNote(b) { // the new bases share most of their objects with the last base that is locked
			if _, err := p.a.NewObjectsOf(ctx, b.BaseName, locked); err != nil && !archive.IsUnreadable(err) {
				return err
			}
			break
		}
	}
	for _, b := range due {
		if err := p.extendBase(ctx, b.BaseName, locked); err != nil {
			return err
		}
	}
	return nil
}

// extendBase extends a base and those of its chunks that are not in locked, and adds them to locked. It skips a
// damaged base, because the audit reports it and a new base replaces it.
func (p *retentionPass) extendBase(ctx context.Context, name archive.BaseName, locked map[archive.Sum]bool) error {
	sums, err := p.a.NewObjectsOf(ctx, name, locked)
	if archive.IsDamage(archive.ColdAsLost(err)) {
		return nil
	}
	if err != nil {
		return err
	}
	for batch := range slices.Chunk(sums, 1<<12) {
		var names []string
		for _, sum := range batch {
			names = append(names, p.a.ChunkName(sum))
		}
		if err := p.retain(ctx, names); err != nil {
			return err
		}
	}
	if err := p.retain(ctx, []string{objstore.Join(p.a.Dir(objstore.BasesDir), name.ObjectName())}); err != nil {
		return err
	}
	return p.putNote(ctx, name.ObjectName())
}

// basesSince returns the last base that was stored before a time, and all later ones.
func basesSince(bases []storedBase, since time.Time) []storedBase {
	first := 0
	for first+1 < len(bases) && bases[first+1].stored.Before(since) {
		first++
	}
	return bases[first:]
}

// replacedChunks returns the chunks that were stored after the first of these bases that uses them. The newest base
// alone would not tell, because it reuses an overwritten chunk without reading it.
func (p *retentionPass) replacedChunks(ctx context.Context, bases []storedBase) (replaced []archive.Sum, err error) {
	chunks, err := chunksByName(ctx, p.a)
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(bases, func(a, b storedBase) int { return a.stored.Compare(b.stored) })
	seen := map[archive.Sum]bool{}
	for _, b := range slices.Compact(bases) {
		sums, err := p.a.NewObjectsOf(ctx, b.BaseName, seen)
		if err != nil && !archive.IsUnreadable(err) {
			return nil, err
		}
		replaced = append(replaced, storedAfter(sums, chunks, b.stored)...)
	}
	return replaced, nil
}

// markOverwritten reads chunks that were replaced after their base was stored, and marks the damaged ones, so that the
// next base uploads them again. Otherwise only a thief's version would stay locked, and the good one would expire.
func (p *retentionPass) markOverwritten(ctx context.Context, sums []archive.Sum) error {
	return objstore.Prefetch(ctx, sums, func(ctx context.Context, sum archive.Sum) (struct{}, error) {
		_, err := p.a.Chunk(ctx, sum, archive.BaseBytes)
		switch {
		case errors.Is(err, objstore.ErrMissing), errors.Is(err, objstore.ErrCold):
			err = nil
		case archive.IsUnreadable(err):
			err = p.a.NoteDamage(ctx, sum)
		}
		return struct{}{}, err
	}, func(archive.Sum, struct{}) error { return nil })
}

var nameSeed = maphash.MakeSeed()

// retain extends the retention of those objects that this pass has not extended yet.
func (p *retentionPass) retain(ctx context.Context, names []string) error {
	names = slices.DeleteFunc(names, func(name string) bool { return p.extended[maphash.String(nameSeed, name)] })
	return objstore.Prefetch(ctx, names, p.retainOne, p.noteExtended)
}

func (p *retentionPass) noteExtended(name string, mode objstore.LockMode) error {
	p.extended[maphash.String(nameSeed, name)] = true
	p.noteMode(name, mode)
	return nil
}

// retainOne extends the retention of an object, and returns its mode. It skips a missing object, because the audit
// reports that.
func (p *retentionPass) retainOne(ctx context.Context, name string) (mode objstore.LockMode, err error) {
	err = objstore.WithPatience(ctx, objstore.CommandPatience, func(ctx context.Context) error {
		p.Requests.Add(1)
		mode, err = p.lockable.Retain(ctx, name, objstore.ObjectLock{Mode: p.Mode, Until: p.until})
		return err
	})
	if errors.Is(err, objstore.ErrMissing) {
		return p.Mode, nil
	}
	return mode, err
}

// storedChunk is what a listing says about a chunk.
type storedChunk struct {
	stored int64 // Unix nanoseconds
	bytes  int64
}

// chunksByName lists the chunks directory.
func chunksByName(ctx context.Context, a *archive.Archive) (map[archive.Sum]storedChunk, error) {
	chunks := map[archive.Sum]storedChunk{}
	err := a.Store.List(ctx, a.Dir(objstore.ChunksDir), "", func(o objstore.Object) error {
		if sum, ok := archive.ParseSum(o.Name); ok {
			chunks[sum] = storedChunk{o.Time.UnixNano(), o.Bytes}
		}
		return nil
	})
	return chunks, err
}

// storedAfter returns the sums whose chunks the store has received after a time.
func storedAfter(sums []archive.Sum, chunks map[archive.Sum]storedChunk, at time.Time) []archive.Sum {
	return slices.DeleteFunc(slices.Clone(sums), func(sum archive.Sum) bool { return chunks[sum].stored <= at.UnixNano() })
}
