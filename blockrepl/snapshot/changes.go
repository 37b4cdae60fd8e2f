package snapshot

import (
	"iter"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a query for the changes since a snapshot. Does: derives them from the index of old contents,
// without reading the image. Goes to: diff and incremental backups.

// ChangesFrom returns up to limit extents written since the snapshot, ascending from byte lo. It ends at the
// later snapshot until, or at the present if that is nil. next is the offset to continue from, or 0 at the
// end.
//
// A written extent may hold the same data as before. Space added by a resize counts as changed.
func (v *View) ChangesFrom(lo int64, until *Snapshot, limit int) (list []record.Extent, next int64, err error) {
	size := v.p.o.Image.Size()
	if until != nil {
		size = until.Size
	}
	add := func(x record.Extent) (full bool) {
		last := len(list) - 1
		switch {
		case x.Lo >= x.Hi:
		case last >= 0 && list[last].Hi == x.Lo:
			list[last].Hi = x.Hi
		case len(list) == limit:
			next = x.Lo
			return true
		default:
			list = append(list, x)
		}
		return false
	}
	if until != nil && skips(v.layers, until.Seq) {
		// Report all remaining bytes as changed. One of the view's layers (stored differences between two states) was
		// made by comparing its two ends, and so cannot tell which blocks had changed by the snapshot until.
		add(record.Extent{Lo: lo, Hi: size})
		return list, 0, v.checkGone()
	}
	for e, err := range ascending(&v.where, lo) {
		if err != nil {
			return nil, 0, v.goneOr(err)
		}
		// Skip the bytes that first changed after until. A byte's first saved content shows when it first changed.
		if until != nil && !v.precedes(e, until) {
			continue
		}
		if add(record.Extent{Lo: max(e.Lo, lo), Hi: min(e.Hi, v.Size)}) {
			return list, next, v.checkGone()
		}
	}
	add(record.Extent{Lo: max(v.Size, lo), Hi: size})
	return list, next, v.checkGone() // check last, because a view that has ended may have missed changes
}

// ChangedWithin yields the extents of x that were written since the view's state, in ascending order. Their data may be
// unchanged. It includes every change that had reached the image before the call.
func (v *View) ChangedWithin(x record.Extent) iter.Seq2[record.Extent, error] {
	return func(yield func(record.Extent, error) bool) {
		var run record.Extent
		for e, err := range ascending(layers{&v.where, &v.written}, x.Lo) {
			if err == nil && e.Lo >= x.Hi {
				break
			}
			e.Lo = max(e.Lo, x.Lo)
			e.Hi = min(e.Hi, x.Hi)
			switch {
			case err != nil:
				yield(run, v.goneOr(err))
				return
			case run.Len() > 0 && run.Hi == e.Lo:
				run.Hi = e.Hi
				continue
			case run.Len() > 0 && !yield(run, nil):
				return
			}
			run = e.Extent
		}
		if gone := v.checkGone(); gone != nil || run.Len() > 0 {
			yield(run, gone)
		}
	}
}
