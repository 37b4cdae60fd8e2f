package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a pass of the Retainer. Does: reads back which locks the objects have, so that neither the settings nor the
// notes are believed unchecked. Goes to: the status.

// ErrUnlocked means that an object of a living backup lacks retention.
var ErrUnlocked = errors.New("an object lacks its retention")

// check reads the locks of the manifest, the description, the newest base and a random chunk of it, and of all later log
// segments that it has not read before. If one of them is not locked for long enough, unlocked names it.
func (p *retentionPass) check(ctx context.Context) (unlocked, err error) {
	names, end, err := p.toCheck(ctx)
	if err != nil {
		return nil, err
	}
	err = prefetch(ctx, names, p.checkOne, func(name string, has ObjectLock) error {
		if has.Until.Before(p.until) {
			return fmt.Errorf("%w: %s; check that every server has the setting lock, and that the keys may read the retention", ErrUnlocked, name)
		}
		p.noteMode(name, has.Mode)
		return nil
	})
	if errors.Is(err, ErrUnlocked) {
		return err, nil
	}
	if err == nil {
		p.checked = end
	}
	return nil, err
}

// toCheck returns the objects whose locks check reads, and the number at which the last log segment among them ends.
func (p *retentionPass) toCheck(ctx context.Context) (names []string, end record.Seq, err error) {
	names = []string{p.a.descriptionName(), p.a.manifestName()}
	base := p.living.Base
	if base == nil {
		return names, 0, nil
	}
	sums, unread := p.a.newObjectsOf(ctx, *base, map[Sum]bool{})
	if unread == nil {
		names = append(names, join(p.a.dir(basesDir), base.name()))
	} else if isUnreadable(unread) {
		unread = nil
	}
	if len(sums) > 0 {
		names = append(names, p.a.chunkName(sums[rand.IntN(len(sums))]))
	}
	segments, unlisted := p.a.segments(ctx, base.From.Seq)
	for _, segment := range segments {
		end = segment.To.Seq
		if end >= p.checked {
			names = append(names, p.a.segmentName(segment))
		}
	}
	return names, end, cmp.Or(unread, unlisted)
}

// checkOne returns the lock of an object. It first extends a lock from the previous period, which an upload leaves if it
// ends after the first pass of this period.
func (p *retentionPass) checkOne(ctx context.Context, name string) (ObjectLock, error) {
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
func (p *retentionPass) lockOf(ctx context.Context, name string) (has ObjectLock, err error) {
	err = withPatience(ctx, callPatience, func(ctx context.Context) (err error) {
		has, err = p.lockable.LockOf(ctx, name)
		return err
	})
	if errors.Is(err, ErrMissing) {
		return ObjectLock{p.Mode, p.until}, nil
	}
	return has, err
}

// noteMode remembers an object whose mode is weaker than the setting. It prefers a chunk, because chunks stay longest.
func (r *Retainer) noteMode(name string, has LockMode) {
	if has.isWeakerThan(r.Mode) && path.Base(path.Dir(r.weak)) != chunksDir {
		r.weak = name
	}
}

// recheckWeak has all objects examined again if the one with the weaker mode is gone, or has the wanted mode now.
func (p *retentionPass) recheckWeak(ctx context.Context) error {
	if p.weak == "" {
		return nil
	}
	has, err := p.lockOf(ctx, p.weak)
	if err == nil && !has.Mode.isWeakerThan(p.Mode) {
		p.weak = ""
		p.extended = nil
		p.redo = true
	}
	return err
}
