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

// examine reads x both from the page cache and from the disk, because either may be damaged. A block's condition is the
// worse of the two. r.Data holds the cached version, and r.OldContent the version on disk.
func (s *Scrubber) examine(x record.Extent) (r *fetched, err error) {
	r = &fetched{Data: make([]byte, x.Len()), OldContent: make([]byte, x.Len())}
	onDisk, err := s.inspect(r.OldContent, x.Lo, true) // read the disk first, so that the image forgets read failures that no longer occur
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

// overwrite durably replaces whole blocks. They get sums (checksums) only if checked is set. The applier must be
// paused.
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
		return nil // a client has written there since; the next read finds the damage
	}
	return err
}

// nextData returns the first extent at or after off that is allocated, or that should hold data according to its
// checksums. It returns an empty extent if only holes follow.
func (s *Scrubber) nextData(off int64) (record.Extent, error) {
	for x, err := range s.img.Stored(record.Extent{Lo: off, Hi: s.img.Size()}, windowBytes) {
		return x, err
	}
	return record.Extent{}, nil
}

// lacksSums reports whether any block of the image has no checksum, or the checksums cannot be read. It may scan all of
// them.
func (s *Scrubber) lacksSums() bool {
	list, err := s.img.Unsummed(0, s.img.Size(), 1)
	return len(list) > 0 || err != nil
}

// probe records in the state whether the image lacks checksums. Only the first call for an image scans them all. Later
// calls check a few places, which is enough to notice that all checksums were lost.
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
				st.Next = 0 // restart the scrub, because the part already scrubbed may have lost its checksums too
			}
			st.Probed = true
			st.Tried = st.Tried && st.Unchecked
			st.Unchecked = st.Unchecked || lacks
		})
	}
}

// probeAll scans all checksums, and makes a scrub due if some were lost while the server was running.
func (s *Scrubber) probeAll() {
	if s.lacksSums() {
		s.update(func(st *State) {
			st.Tried = st.Tried && st.Unchecked
			st.Unchecked = true
		})
	}
}
