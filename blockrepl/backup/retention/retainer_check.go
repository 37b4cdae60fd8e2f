package retention

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a pass of the Retainer. Does: reads back which locks the objects have, so that neither the settings nor the
// notes are believed unchecked. Goes to: the status.

// check reads the locks of the manifest, the description, the newest base and a random chunk of it, and of all later log
// segments that it has not read before. If one of them is not locked for long enough, unlocked names it.
func (p *retentionPass) check(ctx context.Context) (unlocked, err error) {
	names, end, err := p.toCheck(ctx)
	if err != nil {
		return nil, err
	}
	err = objstore.Prefetch(ctx, names, p.checkOne, func(name string, has objstore.ObjectLock) error {
		if has.Until.Before(p.until) {
			return fmt.Errorf("%w: %s; check that every server has the setting lock, and that the keys may read the retention", objstore.ErrUnlocked, name)
		}
		p.noteMode(name, has.Mode)
		return nil
	})
	if errors.Is(err, objstore.ErrUnlocked) {
		return err, nil
	}
	if shared := p.living.shared; err == nil && shared != nil && p.checked < shared.Number && shared.Number <= end {
		err = p.putNote(ctx, checkedNote(shared))
	}
	if err == nil {
		p.checked = end
	}
	return nil, err
}

// toCheck returns the objects whose locks check reads, and the number at which the last log segment among them ends.
func (p *retentionPass) toCheck(ctx context.Context) (names []string, end record.Seq, err error) {
	names = []string{p.a.DescriptionName(), p.a.ManifestName()}
	base := p.living.Base
	if base == nil {
		return names, 0, nil
	}
	sums, unread := p.a.EmptyPlan().Add(ctx, *base)
	if unread == nil {
		names = append(names, p.a.BasePath(*base))
	} else if archive.IsUnreadable(unread) {
		unread = nil
	}
	if len(sums) > 0 {
		names = append(names, p.a.ChunkName(sums[rand.IntN(len(sums))]))
	}
	if base.OfSnapshot() {
		return names, 0, unread
	}
	segments, unlisted := p.replayedSegments(ctx)
	for _, segment := range segments {
		end = segment.To.Seq
		if end >= p.checked {
			names = append(names, p.a.SegmentName(segment))
		}
	}
	return names, end, cmp.Or(unread, unlisted)
}

// replayedSegments returns the log segments between Living.Base and the state to lock.
func (p *retentionPass) replayedSegments(ctx context.Context) ([]archive.LogSegment, error) {
	if shared := p.living.shared; shared != nil {
		return shared.segments, nil
	}
	return p.a.Segments(ctx, p.living.Base.From.Seq)
}

// checkOne returns the lock of an object. It first extends a lock from the previous period, which an upload leaves if it
// ends after the first pass of this period.
func (p *retentionPass) checkOne(ctx context.Context, name string) (objstore.ObjectLock, error) {
	has, err := p.lockOf(ctx, name)
	if err != nil || !has.Until.Before(p.until) || has.Until.Before(p.now.Add(p.For)) {
		return has, err
	}
	if _, err := p.retainOne(ctx, name); err != nil {
		return has, err
	}
	return p.lockOf(ctx, name)
}

// lockOf returns the lock of an object. A missing object counts as locked, because the audit reports it.
func (p *retentionPass) lockOf(ctx context.Context, name string) (has objstore.ObjectLock, err error) {
	err = objstore.WithPatience(ctx, objstore.CallPatience, func(ctx context.Context) (err error) {
		has, err = p.lockable.LockOf(ctx, name)
		return err
	})
	if errors.Is(err, objstore.ErrMissing) {
		return objstore.ObjectLock{Mode: p.Mode, Until: p.until}, nil
	}
	return has, err
}

// noteMode remembers an object whose mode is weaker than the setting. It prefers a chunk, because chunks stay longest.
func (r *Retainer) noteMode(name string, has objstore.LockMode) {
	if has.IsWeakerThan(r.Mode) && path.Base(path.Dir(r.weak)) != objstore.ChunksDir {
		r.weak = name
	}
}

// recheckWeak has all objects examined again if the one with the weaker mode is gone, or has the wanted mode now.
func (p *retentionPass) recheckWeak(ctx context.Context) error {
	if p.weak == "" {
		return nil
	}
	has, err := p.lockOf(ctx, p.weak)
	if err == nil && !has.Mode.IsWeakerThan(p.Mode) {
		p.weak = ""
		p.extended = nil
		p.redo = true
	}
	return err
}
