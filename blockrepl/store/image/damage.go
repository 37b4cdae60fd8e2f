package image

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// comes from: every read of an image that has sums (rule S2)
// does:       reads whole blocks, and compares them with their sums
// goes to:    the reader, as bytes or as a DamageError

// BlockBytes is the size of the blocks that have a sum (checksum) each.
const BlockBytes = sums.BlockBytes

// DamageError names blocks whose content is lost on this copy. It is wrapped in an [*Error], and does not fail the
// image. The extents are ascending, and consist of whole blocks up to the volume's end.
type DamageError struct {
	Wrong      []record.Extent // they differ from their sums, or are known bad
	Unreadable []record.Extent
	Cause      error // of the first unreadable block
}

// Error describes the first damaged extent, and counts the others.
func (e *DamageError) Error() string {
	all := e.Extents()
	more := ""
	if len(all) > 1 {
		more = fmt.Sprintf(" and in %d more places", len(all)-1)
	}
	if e.Cause != nil {
		return fmt.Sprintf("damaged at %s%s: %v", all[0], more, e.Cause)
	}
	return fmt.Sprintf("damaged at %s%s: the bytes are not those that were written", all[0], more)
}

// Unwrap returns the disk's error, if any.
func (e *DamageError) Unwrap() error { return e.Cause }

// Extents returns the wrong and the unreadable blocks, ascending.
func (e *DamageError) Extents() (all []record.Extent) {
	both := slices.Concat(e.Wrong, e.Unreadable)
	slices.SortFunc(both, func(a, b record.Extent) int { return cmp.Compare(a.Lo, b.Lo) })
	for _, x := range both {
		all = joined(all, x)
	}
	return all
}

// with adds the damaged extents of later to e, and returns the result. Either may be nil. The extents in each list of
// later must follow those in the same list of e.
func (e *DamageError) with(later *DamageError) *DamageError {
	if e == nil || later == nil {
		return cmp.Or(e, later)
	}
	for _, x := range later.Wrong {
		e.Wrong = joined(e.Wrong, x)
	}
	for _, x := range later.Unreadable {
		e.Unreadable = joined(e.Unreadable, x)
	}
	e.Cause = cmp.Or(e.Cause, later.Cause)
	return e
}

// joined appends x to an ascending list, as part of the last extent if they touch.
func joined(list []record.Extent, x record.Extent) []record.Extent {
	if last := len(list) - 1; last >= 0 && list[last].Hi >= x.Lo {
		list[last].Hi = max(list[last].Hi, x.Hi)
		return list
	}
	return append(list, x)
}

// blocksOf returns the blocks [lo, hi) that the n bytes at off touch.
func blocksOf(off, n int64) (lo, hi int64) {
	if n == 0 {
		return off / BlockBytes, off / BlockBytes
	}
	return off / BlockBytes, (off + n + BlockBytes - 1) / BlockBytes
}

// extentOf returns the bytes of the blocks [lo, hi) that are within the volume.
func (im *Image) extentOf(lo, hi int64) record.Extent {
	return record.Extent{Lo: lo * BlockBytes, Hi: min(hi*BlockBytes, im.Size())}
}

// read fills p from offset off, and verifies the checksums. The caller holds the stripe locks. After a DamageError, p
// is valid outside the damaged blocks.
func (im *Image) read(p []byte, off int64) error {
	if im.sums == nil {
		return im.disk.readAt(p, off)
	}
	var damage *DamageError
	for len(p) > 0 {
		x := im.extentOf(blocksOf(off, min(int64(len(p)), scanBuffer-off%BlockBytes)))
		n := min(int64(len(p)), x.Hi-off)
		if x.Len() == n {
			damage = damage.with(im.readBlocks(p[:n], off, im.fetch))
		} else {
			whole := record.Alloc(int(x.Len()))
			damage = damage.with(im.readBlocks(whole, x.Lo, im.fetch))
			copy(p, whole[off-x.Lo:][:n])
			record.Free(whole)
		}
		p = p[n:]
		off += n
	}
	if damage != nil {
		return cmp.Or(im.failed(), error(damage))
	}
	return nil
}

// fetcher reads whole blocks, and returns those that are unreadable: Image.fetch or uncached.fetch.
type fetcher func(p []byte, off int64) *DamageError

// readBlocks reads whole blocks with fetch, and verifies their checksums. It returns the unreadable and the wrong
// blocks, or nil.
func (im *Image) readBlocks(p []byte, off int64, fetch fetcher) *DamageError {
	damage := fetch(p, off)
	if damage == nil {
		wrong, _ := im.compare(p, off, true)
		return wrong
	}
	for _, x := range (repair.Set{extentAt(p, off)}).Without(damage.Unreadable...) {
		wrong, _ := im.compare(p[x.Lo-off:x.Hi-off], x.Lo, true)
		damage = damage.with(wrong)
	}
	return damage
}

// compare verifies the whole blocks in p against their checksums, and returns the wrong ones. Without wait, ok is false
// if the checksums are not in memory.
func (im *Image) compare(p []byte, off int64, wait bool) (wrong *DamageError, ok bool) {
	var few [32]sums.Sum
	for b, end := blocksOf(off, int64(len(p))); b < end; {
		stored := few[:min(end-b, int64(len(few)))]
		if wait {
			im.sums.Get(stored, b)
		} else if !im.sums.GetNow(stored, b) {
			return nil, false
		}
		for _, s := range stored {
			n := min(len(p), BlockBytes)
			if !s.Passes(b, p[:n]) {
				wrong = wrong.with(&DamageError{Wrong: []record.Extent{im.extentOf(b, b+1)}})
			}
			p = p[n:]
			b++
		}
	}
	return wrong, true
}

// readNow fills p and verifies it, if that is possible without blocking. It returns false otherwise, and also for
// damaged blocks, so that a blocking read reports them.
func (im *Image) readNow(p []byte, off int64) (bool, error) {
	if im.sums == nil || len(p) == 0 {
		return im.disk.readNow(p, off)
	}
	x := im.extentOf(blocksOf(off, int64(len(p))))
	whole := p
	if im.bad.near(x) {
		return false, nil // the read would start a readahead over the unreadable blocks
	}
	if x.Len() != int64(len(p)) {
		whole = record.Alloc(int(x.Len()))
		defer record.Free(whole)
	}
	if ok, err := im.disk.readNow(whole, x.Lo); !ok {
		return false, err
	}
	if len(whole) != len(p) {
		copy(p, whole[off-x.Lo:])
	}
	wrong, ok := im.compare(whole, x.Lo, false)
	return ok && wrong == nil, nil
}

// segment returns the end of the run of data or hole that begins at off, like disk.segment. But a hole whose checksums
// say that it should hold data counts as data, so that a read detects the damage.
func (im *Image) segment(off, end int64) (to int64, hole bool, err error) {
	to, hole, err = im.disk.segment(off, end)
	if err != nil || !hole || im.sums == nil {
		return to, hole, err
	}
	data := off
	for r := range im.sums.Runs(blocksOf(off, to-off)) {
		switch zero := r.Sum == sums.Zero || r.Sum == sums.None; {
		case zero && data > off:
			return data, false, nil
		case zero:
		case data == off && r.Lo*BlockBytes > off:
			return r.Lo * BlockBytes, true, nil
		default:
			data = min(r.Hi*BlockBytes, to)
			if data-off >= zeroStep {
				return data, false, nil
			}
		}
	}
	return to, data == off, nil
}
