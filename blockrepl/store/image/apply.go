package image

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/journal/record"
)

// comes from: committed records, by ascending number
// does:       splits them into groups, and writes each group under its stripes, as plan.go arranges it
// goes to:    the file or device; the caller then counts them as applied

// Change is one record's effect on the image.
type Change struct {
	Kind     record.Kind // KindWrite, KindZero or KindTrim
	Off, Len int64       // bytes, within the volume
	Data     []byte      // a write's Len bytes, uncompressed; Apply does not retain them
	From     *Origin     // optional: a file from which a write's Data can be reflinked; not retained
}

func (c *Change) extent() record.Extent { return record.Extent{Lo: c.Off, Hi: c.Off + c.Len} }

// Apply applies the changes in order. A concurrent read sees some prefix of them. All extents are checked before
// the first byte is written.
//
// After ErrNoSpace, an unknown part of the changes is applied. Reads are then refused until Apply succeeds with a list
// that begins with the same changes. Apply waits for a read error that passes (see Confirm). Any other disk error is
// final.
func (im *Image) Apply(changes []Change) error {
	if m := im.mirror.Load(); m != nil {
		m.admit()
	}
	return im.patiently(func() error {
		im.changing.Lock()
		defer im.finishChange()
		return im.applyLocked(changes)
	})
}

func (im *Image) applyLocked(changes []Change) error {
	if err := im.failed(); err != nil {
		return err
	}
	for i := range changes {
		if err := im.admit(&changes[i]); err != nil {
			return err
		}
	}
	if im.torn.left > 0 && len(changes) > 0 {
		f := &im.torn.first
		c := &changes[0]
		if f.Len > 0 && (c.Kind != f.Kind || c.Off != f.Off || c.Len != f.Len) {
			return im.wrap("apply", c.extent(), fmt.Errorf("%w: the change of %s may be half done, and must be applied again first", ErrNoSpace, f.extent()))
		}
	}
	for rest := changes; len(rest) > 0; {
		n := groupLen(rest, im.cheapZero())
		if err := im.applyGroup(rest[:n]); err != nil {
			if mayPass(err) {
				im.torn = torn{first: changes[0], left: max(len(changes), im.torn.left)}
				im.torn.first.Data = nil
				im.torn.first.From = nil
			}
			return err
		}
		im.writeBack(rest[:n])
		rest = rest[n:]
	}
	im.mend(len(changes))
	return nil
}

// writeBack starts the writeback of large writes, and notes the others for WriteBackSome. It can block on a busy disk,
// so it runs outside the stripe locks.
func (im *Image) writeBack(group []Change) {
	d := im.osFile()
	if d != nil && !d.memory {
		im.backlog.note(group)
	}
	for i := 0; d != nil && i < len(group); i++ {
		if c := &group[i]; c.Kind == record.KindWrite && c.Len >= writeBackLeast {
			off := c.Off
			n := c.Len
			_ = im.await(func() error { return unix.SyncFileRange(d.fd, off, n, unix.SYNC_FILE_RANGE_WRITE) }) // it only saves time
		}
	}
}

// admit returns an error unless the change lies within the volume. It panics if the change is malformed.
func (im *Image) admit(c *Change) error {
	if err := im.check("apply", c.Off, c.Len); err != nil {
		return err
	}
	if !c.Kind.ChangesImage() || c.Kind == record.KindWrite && int64(len(c.Data)) != c.Len {
		panic(fmt.Sprintf("image: bug: %s of %d bytes with %d bytes of data", c.Kind, c.Len, len(c.Data)))
	}
	return nil
}

// mend counts n changes as applied again after a full disk interrupted Apply. Once all interrupted changes are done, it
// allows reads again.
func (im *Image) mend(n int) {
	if im.torn.left == 0 {
		return
	}
	im.torn = torn{left: im.torn.left - n}
	if im.torn.left > 0 {
		return
	}
	im.torn = torn{}
	if h := im.halt.Load(); h != nil && !h.final {
		im.halt.CompareAndSwap(h, nil) // a Sync may have failed in between
	}
}

// cheapZero reports whether large ranges can be zeroed without writing them.
func (im *Image) cheapZero() bool {
	d, ok := im.bare().(*file)
	return ok && d.punches && !(d.keeps.Load() && d.noZero)
}

// ForgetTorn allows reads again, without reapplying the changes that ErrNoSpace left half done. It is for an image that
// is about to be overwritten.
func (im *Image) ForgetTorn() {
	im.changing.Lock()
	defer im.changing.Unlock()
	if im.torn.left > 0 {
		im.abandonSuspects()
		clear(im.sumState.edges)
	}
	im.mend(im.torn.left)
}

// groupLen returns how many of the first changes form a group, which is applied under one acquisition of the stripe
// locks. It is at least one. Zeroed bytes count towards the group's size if the disk may have to write them.
func groupLen(changes []Change, cheapZero bool) int {
	bytes := int64(0)
	for i := range changes {
		if c := &changes[i]; c.Kind == record.KindWrite || !cheapZero || c.Len < zeroByWriting {
			bytes += c.Len
		}
		if i > 0 && (bytes > groupBytes || i == groupChanges) {
			return i
		}
	}
	return len(changes)
}

// applyGroup writes a group of changes under the stripe locks of their ranges, so that readers see all of the group or
// none of it.
func (im *Image) applyGroup(group []Change) error {
	var s stripeSet
	for i := range group {
		s |= stripesOf(group[i].Off, group[i].Len)
	}
	runs := im.plan.runsOf(group)
	defer im.plan.forget()
	if im.sums != nil {
		im.sumGroup(group)
	}
	im.locks.lock(s)
	defer im.locks.unlock(s)
	if err := im.failed(); err != nil {
		return err
	}
	if im.sums != nil {
		if err := im.checkEdges(); err != nil {
			return im.tear(im.wrap("apply", record.Extent{}, err))
		}
		if err := im.storeSums(); err != nil {
			return err
		}
	}
	r, err := im.writeAll(runs)
	if d := im.osFile(); d != nil {
		d.holes.record(group, d.size, err == nil)
	}
	for i := range group {
		im.changed(group[i].Off, group[i].Len)
	}
	switch { // the stripes are still locked, so no read sees a partial group
	case err == nil:
		return nil
	case mayPass(err):
		return im.tear(im.wrap("apply", r.extent(), err))
	}
	return im.fail("apply", r.extent(), err)
}

// writeAll writes all runs (contiguous ranges) of a group of changes. It stops at an error, and returns the run that
// failed. If the runs do not overlap, trims go first, because on a full disk the writes may need that space.
func (im *Image) writeAll(runs []run) (*run, error) {
	if err := im.finishEdges(); err != nil {
		return &runs[0], err
	}
	if !im.plan.overlaps {
		if r, err := im.writeEach(runs, true); err != nil {
			return r, err
		}
		if d, plain := im.bare().(*file); plain {
			if r, err := im.scatter(d, runs); err != nil {
				if err = im.rewrite(r.extent(), err, func() error { return im.write(r) }); err != nil {
					return r, err
				}
			}
		}
	}
	return im.writeEach(runs, false)
}

// writeEach writes the runs that are not written yet, or only the trims among them.
func (im *Image) writeEach(runs []run, onlyTrims bool) (*run, error) {
	for i := range runs {
		r := &runs[i]
		if r.written || onlyTrims && r.kind != record.KindTrim {
			continue
		}
		if err := im.writing(r.extent(), func() error { return im.write(r) }); err != nil {
			return r, err
		}
		r.written = true
	}
	return nil, nil
}

// tear makes reads fail with err until the interrupted changes are applied again. If a Sync has failed for good
// meanwhile, tear keeps and returns that error instead.
func (im *Image) tear(err error) error {
	for {
		h := im.halt.Load()
		if h != nil && h.final {
			return h.err
		}
		if im.halt.CompareAndSwap(h, &halt{err: err}) {
			return err
		}
	}
}

func (im *Image) write(r *run) error {
	if r.from != nil && im.reflink(r) {
		return nil
	}
	if r.kind == record.KindWrite {
		return im.disk.writev(r.bufs, r.lo)
	}
	return im.disk.zero(r.lo, r.hi-r.lo, r.kind == record.KindTrim)
}
