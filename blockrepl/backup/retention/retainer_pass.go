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

// Comes from: Retainer.Extend. Does: renews the locks of the objects that the plan of the living states has, and that no
// server has renewed in this period. Goes to: the store.
//
// The first pass of a period renews everything. Later objects are locked as they are stored, but a later base also uses
// old chunks, so each base gets a pass too. Notes tell a restarted server, another server, or a clone what is done:
//
//	volumes/UUID/retained/UNTIL.MODE.all              the volume's own first pass of the period is complete
//	volumes/UUID/retained/UNTIL.MODE.shared.BASE      the plan of that base is locked
//	volumes/UUID/retained/UNTIL.MODE.checked.NUMBER   the locks of the records up to a clone's state were read back
//
// UNTIL is the end of the retention in Unix seconds, as 16 hexadecimal digits. MODE is the weakest mode that the pass had
// found. Other notes are from earlier releases, and do not count.

const (
	allRetained  = "all"
	planRetained = "shared."
)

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

// bases returns those of the listed bases from which the living states are restored.
func (l Living) bases(listed []archive.BaseName) []archive.BaseName {
	if l.shared != nil {
		return []archive.BaseName{l.shared.base}
	}
	own, history := partition(listed, archive.BaseName.OfSnapshot)
	first := len(history) - 1
	for l.Base != nil && first > 0 && history[first-1].At.Seq >= l.Base.At.Seq {
		first--
	}
	living := slices.Clone(history[max(0, first):])
	for _, s := range l.Snapshots {
		before, _ := partition(history, func(b archive.BaseName) bool { return b.At.Seq <= s.Number })
		switch {
		case slices.Contains(own, s.BaseName()):
			living = append(living, s.BaseName())
		case len(before) > 0:
			living = append(living, before[len(before)-1])
		}
	}
	return living
}

// run renews what the notes do not cover yet, or everything if Retainer.redo is set.
func (p *retentionPass) run(ctx context.Context) error {
	noted, outdated, err := p.notes(ctx)
	if err != nil {
		return err
	}
	if p.extended == nil {
		p.extended = map[uint64]bool{}
	}
	uploads := objstore.UnlockedIn(p.a.Store)
	unlocked := uploads.Of(p.a.Volume)
	if err := objstore.Prefetch(ctx, unlocked.Names, p.retainOne, p.noteExtended); err != nil {
		return err
	}
	p.redo = p.redo || unlocked.Count > len(unlocked.Names)
	if p.redo {
		noted = nil
	}
	if shared := p.living.shared; shared != nil && !noted[checkedNote(shared)].IsZero() {
		p.checked = shared.Number
	}
	if err := p.renewUnnoted(ctx, noted); err != nil {
		return err
	}
	if p.living.shared == nil {
		uploads.Forget(p.a.Volume, unlocked)
	}
	p.extended = nil
	p.redo = false
	return objstore.DeleteLeftovers(ctx, p.a.Store, p.a.Dir(objstore.RetainedDir), outdated...)
}

func (p *retentionPass) renewUnnoted(ctx context.Context, noted map[string]time.Time) error {
	listed, err := storedBases(ctx, p.a)
	if err != nil {
		return err
	}
	isOwn := p.living.shared == nil
	if !isOwn && !slices.Contains(namesOf(listed), p.living.shared.base) { // the clone has read the base, but the listing lags
		listed = append(listed, storedBase{BaseName: p.living.shared.base, stored: p.now})
	}
	since, hasBegun := noted[allRetained]
	wanted := p.living.bases(namesOf(listed))
	var done, due []archive.BaseName
	for _, b := range listed {
		wasNewest := isOwn && hasBegun && !b.OfSnapshot() && !b.stored.Before(since)
		if _, ok := noted[planRetained+b.ObjectName()]; ok {
			done = append(done, b.BaseName)
		} else if wasNewest || slices.Contains(wanted, b.BaseName) {
			due = append(due, b.BaseName)
		}
	}
	isFirst := isOwn && !hasBegun || !isOwn && len(due) > 0
	if isFirst {
		err = p.renewHeads(ctx)
	}
	if err != nil || len(due) == 0 && !isFirst {
		return err
	}
	renewed, chunks, err := p.renewBases(ctx, due, done)
	if err == nil {
		err = p.renewRecords(ctx, archive.LowestStart(due), archive.LowestStart(done))
	}
	if err == nil && isFirst && len(chunks) > 0 {
		err = p.markOverwritten(ctx, chunks, recentAnd(due, listed, p.now.Add(-p.For)))
	}
	for i := 0; i < len(renewed) && err == nil; i++ {
		err = p.putNote(ctx, planRetained+renewed[i].ObjectName())
	}
	if err == nil && isFirst && isOwn {
		err = p.putNote(ctx, allRetained)
	}
	return err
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

// renewHeads renews the volume's description and manifest, and its note as a successor.
func (p *retentionPass) renewHeads(ctx context.Context) error {
	names := []string{p.a.DescriptionName(), p.a.ManifestName()}
	all, err := archive.Successions(ctx, p.a.Store)
	for _, x := range all {
		if x.Successor == p.a.Volume {
			names = append(names, x.Name)
		}
	}
	if err != nil {
		return err
	}
	return p.retain(ctx, names)
}

// renewBases renews the due bases and their chunks, and returns both. It skips a damaged base, because the audit reports
// it and a new base replaces it. The bases of done are locked already.
func (p *retentionPass) renewBases(ctx context.Context, due, done []archive.BaseName) (renewed []archive.BaseName, chunks []archive.Sum, _ error) {
	plan := p.a.EmptyPlan()
	if _, history := partition(done, archive.BaseName.OfSnapshot); len(history) > 0 { // its last base has most chunks of the new ones
		if _, err := plan.Add(ctx, history[len(history)-1]); err != nil && !archive.IsUnreadable(err) {
			return nil, nil, err
		}
	}
	for _, b := range due {
		fresh, err := plan.Add(ctx, b)
		if archive.IsDamage(archive.ColdAsLost(err)) {
			continue
		}
		if err == nil {
			err = p.renewBase(ctx, b, fresh)
		}
		if err != nil {
			return nil, nil, err
		}
		renewed = append(renewed, b)
		chunks = append(chunks, fresh...)
	}
	return renewed, chunks, nil
}

func (p *retentionPass) renewBase(ctx context.Context, b archive.BaseName, chunks []archive.Sum) error {
	for batch := range slices.Chunk(chunks, 1<<12) {
		var names []string
		for _, sum := range batch {
			names = append(names, p.a.ChunkName(sum))
		}
		if err := p.retain(ctx, names); err != nil {
			return err
		}
	}
	return p.retain(ctx, []string{p.a.BasePath(b)})
}

// renewRecords renews the log segments that end in (after, upto].
func (p *retentionPass) renewRecords(ctx context.Context, after, upto record.Seq) error {
	if after >= upto {
		return nil
	}
	segments, err := p.a.Segments(ctx, after)
	if err != nil {
		return err
	}
	var names []string
	for _, segment := range segments {
		if segment.To.Seq <= upto {
			names = append(names, p.a.SegmentName(segment))
		}
	}
	return p.retain(ctx, names)
}

// recentAnd returns the listed bases that are among these, or were the volume's newest at some time since a time. The one
// that was stored first comes first.
func recentAnd(these []archive.BaseName, listed []storedBase, since time.Time) (list []storedBase) {
	for i, b := range listed {
		wasReplaced := i+1 < len(listed) && !listed[i+1].OfSnapshot() && listed[i+1].stored.Before(since)
		if !b.OfSnapshot() && !wasReplaced || slices.Contains(these, b.BaseName) {
			list = append(list, b)
		}
	}
	slices.SortStableFunc(list, func(a, b storedBase) int { return a.stored.Compare(b.stored) })
	return list
}

// markOverwritten reads those of the chunks that were stored after the first of the bases that uses them. It marks the
// damaged ones, so that the next base uploads them again. Otherwise only a thief's version would stay locked, and the good
// one would expire. The newest base alone would not tell, because it reuses an overwritten chunk without reading it.
func (p *retentionPass) markOverwritten(ctx context.Context, chunks []archive.Sum, bases []storedBase) error {
	present, err := p.a.StoredChunks(ctx)
	if err != nil {
		return err
	}
	replaced := map[archive.Sum]bool{}
	plan := p.a.EmptyPlan()
	for _, b := range bases {
		fresh, err := plan.Add(ctx, b.BaseName)
		if err != nil && !archive.IsUnreadable(err) {
			return err
		}
		for _, sum := range present.StoredAfter(fresh, b.stored) {
			replaced[sum] = true
		}
	}
	chunks = slices.DeleteFunc(chunks, func(sum archive.Sum) bool { return !replaced[sum] })
	return objstore.Prefetch(ctx, chunks, func(ctx context.Context, sum archive.Sum) (struct{}, error) {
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
