package snapshot

import (
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a client that copies a view. Does: distinguishes zero ranges from data. Goes to: that client,
// which skips the zeroes.

// segmentsMax bounds the runs that one call of Segments examines.
const segmentsMax = 1 << 14

// dataRunMax bounds the length of a run of data that is looked up in the image, in bytes, because finding the run's end
// looks up the checksum of each block.
const dataRunMax = 8 << 20

// Segments returns up to limit alternating runs of data and zeroes, from off to at most end. It merges overwritten
// blocks with the data around them, because otherwise a client would read each block separately.
func (v *View) Segments(off, end int64, limit int) (list []image.Segment, err error) {
	data := off
	for n := 0; off < end && n < segmentsMax; n++ {
		to, zero, err := v.segment(off, end, &data)
		last := len(list) - 1
		switch {
		case err != nil && last >= 0:
			return list, nil // the next call returns the error
		case err != nil:
			return nil, err
		case last >= 0 && list[last].Zero == zero:
			list[last].Hi = to
		case len(list) == limit:
			return list, nil
		default:
			list = append(list, image.Segment{Extent: record.Extent{Lo: off, Hi: to}, Hole: zero, Zero: zero})
		}
		off = to
	}
	return list, nil
}

// Segment returns the end of the run that starts at off, at most end, and whether the run is known to be
// zero.
func (v *View) Segment(off, end int64) (to int64, zero bool, err error) {
	data := off
	return v.segment(off, end, &data)
}

// segment is Segment for repeated calls. *data caches the offset up to which the image is known to hold data.
func (v *View) segment(off, end int64, data *int64) (to int64, zero bool, err error) {
	known := *data
	e, ok, err := v.written.find(record.Extent{Lo: off, Hi: end})
	if err != nil {
		return 0, false, v.goneOr(err)
	}
	if ok && e.Lo <= off {
		return min(e.Hi, end), e.Seq == 0, nil
	}
	if ok {
		end = e.Lo
	}
	e, ok, err = v.find(record.Extent{Lo: off, Hi: end})
	if err != nil {
		return 0, false, err
	}
	if ok && e.Lo <= off {
		return min(e.Hi, end), e.Len() > pieceBytes, nil // Only a hole is saved as a piece longer than pieceBytes, so such a piece is zero.
	}
	if ok {
		end = e.Lo
	}
	if off < known {
		return min(known, end), false, nil
	}
	to = end
	for first, err := range v.p.o.Image.Data(record.Extent{Lo: off, Hi: v.Size}, dataRunMax) {
		if err != nil {
			return 0, false, err
		}
		if first.Lo == off {
			*data = first.Hi
			return min(first.Hi, end), false, nil
		}
		to = min(first.Lo, end)
		break
	}
	_, changed, err := v.find(record.Extent{Lo: off, Hi: to})
	return to, !changed, err
}
