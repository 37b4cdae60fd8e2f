package image

import (
	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// comes from: a write that has failed
// does:       removes the unreadable data that was in its way, if there is any, and repeats the write
// goes to:    the writer; Options.OnDamage for the blocks that were given up
//
// Some writes must read first. btrfs reads the rest of a folio that is in the page cache, and ZFS the rest of a record.
// A bad sector nearby then fails the write although the disk works. Any other failure stays final: a file system may
// report a lost write only once, so the success of a second try would prove nothing.

// writing calls write, which changes the extent x. If unreadable blocks nearby make that fail, it clears them out of
// the way and calls write again. The caller holds im.changing and the stripe locks of x.
func (im *Image) writing(x record.Extent, write func() error) error {
	return im.rewrite(x, write(), write)
}

// rewrite retries a write of x that has returned err, if unreadable blocks nearby explain the failure. It first evicts
// them from the page cache, and as a last resort overwrites them with zeroes, once they are confirmed as bad sectors. For any
// other failure it returns err.
func (im *Image) rewrite(x record.Extent, err error, write func() error) error {
	hindered := func() bool { return err != nil && !isNoSpace(err) && im.sums != nil && im.failed() == nil }
	if !hindered() {
		return err
	}
	unit := im.recordBytes()
	places := im.reachOf(x, max(unit, folioMax))
	if im.searchAll(places) == nil {
		return err
	}
	for try := 0; try < rewritesMax && hindered(); try++ {
		im.evict(places)
		err = write()
	}
	if !hindered() {
		return err
	}
	records := im.recordsIn(im.searchAll(places), x, unit)
	if len(records) == 0 {
		return err
	}
	if err := im.mayGiveUp(repair.Set(nil).With(records...)); err != nil {
		return err
	}
	for _, r := range records {
		if failure := im.zeroUnreadable(r, err); failure != nil {
			return failure
		}
	}
	return write()
}

// recordBytes returns the unit that the file system reads and replaces only as a whole: the record size on ZFS.
func (im *Image) recordBytes() int64 {
	var n int64
	switch d := im.bare().(type) {
	case *file:
		n, _ = ask(im, func() (int64, error) { // after an error n is 0, and one block is assumed
			var st unix.Stat_t
			err := unix.Fstat(d.fd, &st)
			return int64(st.Blksize), err
		})
	case *plain:
		if f, ok := d.f.(interface{ RecordBytes() int64 }); ok {
			n = f.RecordBytes()
		}
	}
	return widened(record.Extent{Hi: min(max(n, 1), recordMax)}, BlockBytes).Hi
}

// reachOf returns the ranges that the file system may have to read in order to write x. An x longer than searchMax is a
// trim or a zeroing, of which the file system reads only the ends.
func (im *Image) reachOf(x record.Extent, unit int64) []record.Extent {
	if x.Len() <= searchMax {
		return []record.Extent{im.around(x, unit)}
	}
	return []record.Extent{im.around(record.Extent{Lo: x.Lo, Hi: x.Lo + 1}, unit), im.around(record.Extent{Lo: x.Hi - 1, Hi: x.Hi}, unit)}
}

func (im *Image) searchAll(places []record.Extent) (unreadable *DamageError) {
	for _, x := range places {
		unreadable = unreadable.with(im.search(x))
	}
	if im.failed() != nil {
		return nil
	}
	return unreadable
}

// evict drops the clean folios around places from the page cache, including those that could not be read. The next
// write then gets a folio of its own size, which excludes the unreadable neighbours.
func (im *Image) evict(places []record.Extent) {
	d := im.osFile()
	for i := 0; d != nil && i < len(places); i++ {
		x := widened(places[i], folioMax)
		_ = im.await(func() error { return unix.Fadvise(d.fd, x.Lo, x.Len(), unix.FADV_DONTNEED) }) // a failure shows when the write is retried
	}
}

// recordsIn returns the file system's records (aligned ranges of unit bytes) that overlap x and are entirely unreadable
// according to damage, which may be nil.
func (im *Image) recordsIn(damage *DamageError, x record.Extent, unit int64) (records []record.Extent) {
	if damage == nil {
		return nil
	}
	for _, bad := range damage.Unreadable {
		for at := widened(record.Extent{Hi: bad.Lo}, unit).Hi; at < bad.Hi; at += unit {
			if r := im.around(record.Extent{Lo: at, Hi: at + 1}, unit); r.Hi <= bad.Hi && r.Overlaps(x) {
				records = append(records, r)
			}
		}
	}
	return records
}

// zeroUnreadable overwrites x, an unreadable record of the file system, with zeroes. Its blocks keep their checksums, so reads
// still fail until a repair has restored them. Blocks without a checksum are first durably marked as bad, or the zeroes
// would pass for their content.
func (im *Image) zeroUnreadable(x record.Extent, cause error) error {
	if unsummed := im.unsummed(x); len(unsummed) > 0 {
		for _, r := range unsummed {
			lo, hi := blocksOf(r.Lo, r.Len())
			im.sums.Set(sums.Update{Lo: lo, Hi: hi, Fill: sums.Bad})
		}
		im.sums.Sync()
	}
	for b, e := range im.sumState.edges {
		if e.stored == sums.None && x.Overlaps(im.extentOf(b, b+1)) {
			e.stored = sums.Bad
		}
	}
	defer im.changed(x.Lo, x.Len())
	im.sumState.note(x, cause)
	p := make([]byte, x.Len())
	if d, ok := im.bare().(*file); ok {
		whole := &file{fd: d.fd, step: len(p)} // write in one call, or the file system would read the rest of its record
		return im.await(func() error { return whole.write(p, x.Lo) })
	}
	return im.disk.writev([][]byte{p}, x.Lo)
}

// put writes whole blocks outside of Apply. Any error but a full disk fails the image for good. The caller runs inside
// Image.withWriteLock, which holds the locks.
func (im *Image) put(op string, p []byte, off int64) error {
	x := extentAt(p, off)
	err := im.writing(x, func() error { return im.disk.writev([][]byte{p}, off) })
	im.changed(off, x.Len())
	if d := im.osFile(); d != nil {
		d.holes.record([]Change{{Kind: record.KindWrite, Off: off, Len: x.Len(), Data: p}}, d.size, err == nil)
	}
	switch {
	case err == nil:
		return nil
	case mayPass(err):
		return im.wrap(op, x, err)
	}
	return im.fail(op, x, err)
}
