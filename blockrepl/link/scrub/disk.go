package scrub

import (
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the rest of the package. Does: translates between the image and the terms of package repair. Goes to:
// package image.

// inspect reads p at off without repairing it, and returns the condition of each block.
func (s *Scrubber) inspect(p []byte, off int64, fromDisk bool) ([]repair.Condition, error) {
	found, err := s.img.Inspect(p, off, fromDisk)
	if err != nil {
		return nil, err
	}
	return conditionsIn(record.Extent{Lo: off, Hi: off + int64(len(p))}, &found), nil
}

// conditionsIn returns the condition of each block of an inspected range.
func conditionsIn(inspected record.Extent, found *image.Findings) []repair.Condition {
	conditions := slices.Repeat([]repair.Condition{repair.Good}, blocksIn(inspected))
	mark := func(list []record.Extent, c repair.Condition) {
		for _, x := range list {
			for at := x.Lo; at < x.Hi; at += repair.Block {
				conditions[(at-inspected.Lo)/repair.Block] = c
			}
		}
	}
	mark(found.Unsummed, repair.Unchecked)
	if d := found.Damage; d != nil {
		mark(d.Wrong, repair.Wrong)
		mark(d.Unreadable, repair.Missing)
	}
	return conditions
}

// examine reads x from the page cache and from the disk, since either may be the damaged one. A block's condition is
// the worse of the two. r.Data and r.Past hold the two versions.
func (s *Scrubber) examine(x record.Extent) (r *fetched, err error) {
	r = &fetched{Data: make([]byte, x.Len()), OldContent: make([]byte, x.Len())}
	onDisk, err := s.inspect(r.OldContent, x.Lo, true) // first, so that the image forgets the failures that have passed
	if err != nil {
		return nil, err
	}
	if r.Conditions, err = s.inspect(r.Data, x.Lo, false); err != nil {
		return nil, err
	}
	for i, c := range onDisk {
		if c.Damaged() {
			r.Conditions[i] = max(r.Conditions[i], c)
		}
	}
	return r, nil
}

// overwrite durably replaces whole blocks. They get sums only if checked is set. The applier must be paused.
func (s *Scrubber) overwrite(p []byte, off int64, checked bool) error {
	if err := s.img.Repair(off, p); err != nil || checked {
		return err
	}
	return s.img.Forget(off, int64(len(p)))
}

// adoptHoles gives sums to a range in which all copies have a hole.
func (s *Scrubber) adoptHoles(x record.Extent) error {
	if list, err := s.img.Unsummed(x.Lo, x.Len(), 1); len(list) == 0 {
		return err
	}
	err := s.img.Adopt(x.Lo, x.Len())
	if _, damaged := errors.AsType[*image.DamageError](err); damaged {
		return nil // a client has written there since, and the next read finds it
	}
	return err
}

// nextData returns the first run at or after off that takes space, or whose sums say that it should. It is empty at the
// image's end.
func (s *Scrubber) nextData(off int64) (record.Extent, error) {
	for x, err := range s.img.Stored(record.Extent{Lo: off, Hi: s.img.Size()}, windowBytes) {
		return x, err
	}
	return record.Extent{}, nil
}

// lacksSums looks up all sums of the image, until it finds a block without one.
func (s *Scrubber) lacksSums() bool {
	list, err := s.img.Unsummed(0, s.img.Size(), 1)
	return len(list) > 0 || err != nil
}

// probe finds out whether the image lacks sums. After the first time it looks at a few places only, which suffices to
// notice the loss of all of them.
func (s *Scrubber) probe() {
	st := s.now()
	size := s.img.Size()
	lacks := st.Unchecked || st.Checked.IsZero() && !st.Probed && s.lacksSums()
	for i := int64(0); i < probes && !lacks; i++ {
		list, _ := s.img.Unsummed(size/probes*i, 1, 1) // a failed image is reported elsewhere
		lacks = len(list) > 0
	}
	if lacks != st.Unchecked || !st.Probed {
		s.update(func(st *State) {
			if lacks && !st.Unchecked {
				st.Next = 0 // the part that was scrubbed may have lost its sums too
			}
			st.Probed = true
			st.Tried = st.Tried && st.Unchecked
			st.Unchecked = st.Unchecked || lacks
		})
	}
}

// probeAll makes a scrub due if sums were lost while the copy ran.
func (s *Scrubber) probeAll() {
	if s.lacksSums() {
		s.update(func(st *State) {
			st.Tried = st.Tried && st.Unchecked
			st.Unchecked = true
		})
	}
}
