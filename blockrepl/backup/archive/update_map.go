package archive

import (
	"encoding/binary"
	"slices"
	"sort"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the summaries of the log segments after a base. Does: finds the last record that changed each byte of a
// range. It is pure. Goes to: restore/view.go.
//
// A day has millions of records, and a reader asks for a few regions. So the updates are only distributed to their
// regions, in about nine bytes each, and a region is evaluated when it is read.

const (
	regionBytes = 32 << 20
	// regionOverhead and wideOverhead estimate the memory of a region without its updates, and of a wide update.
	regionOverhead = 96
	wideOverhead   = 32
)

// UpdateMap holds the writes and zeroes after a base. The zero value is empty.
type UpdateMap struct {
	regions map[int64]*region // by offset divided by regionBytes
	wide    []Update          // updates longer than a region, kept apart because each would enter very many regions; ascending by record number
	Bytes   int64             // estimate of the memory used
}

// region holds the updates that overlap one range of regionBytes, clipped to that range and ascending by record number.
// Each is three uvarints: the distance from the previous record number, the offset within the region, and the length
// times two, plus one for zeroes.
type region struct {
	encoded []byte
	last    record.Seq
}

// Add enters a record that writes data or zeroes. Calls must come in ascending order of record numbers.
func (m *UpdateMap) Add(u Update) {
	if u.Len() > regionBytes {
		m.wide = append(m.wide, u)
		m.Bytes += wideOverhead
		return
	}
	if m.regions == nil {
		m.regions = map[int64]*region{}
	}
	for lo := u.Lo; lo < u.Hi; {
		hi := min(u.Hi, RegionEnd(lo))
		r := m.regions[lo/regionBytes]
		if r == nil {
			r = new(region)
			m.regions[lo/regionBytes] = r
			m.Bytes += regionOverhead
		}
		tag := uint64(hi-lo) << 1
		if u.Effect == EffectZero {
			tag |= 1
		}
		before := cap(r.encoded)
		r.encoded = binary.AppendUvarint(r.encoded, uint64(u.Seq-r.last))
		r.encoded = binary.AppendUvarint(r.encoded, uint64(lo%regionBytes))
		r.encoded = binary.AppendUvarint(r.encoded, tag)
		r.last = u.Seq
		m.Bytes += int64(cap(r.encoded) - before)
		lo = hi
	}
}

// RegionEnd returns the end of the region that contains off.
func RegionEnd(off int64) int64 { return off - off%regionBytes + regionBytes }

// Latest divides x, which must lie in one region, into ascending pieces. Each has the number and the effect of the last
// record that changed it, or EffectNone if it is as in the base.
func (m *UpdateMap) Latest(x record.Extent) []Update {
	pieces := []Update{{Extent: x}}
	wide := m.wide
	if r := m.regions[x.Lo/regionBytes]; r != nil {
		start := x.Lo - x.Lo%regionBytes
		seq := record.Seq(0)
		for d := (summaryDecoder{rest: r.encoded}); len(d.rest) > 0; {
			seq += record.Seq(d.uvarint())
			lo := start + int64(d.uvarint())
			tag := d.uvarint()
			u := Update{record.Extent{Lo: lo, Hi: lo + int64(tag>>1)}, seq, EffectWrite}
			if tag&1 != 0 {
				u.Effect = EffectZero
			}
			for ; len(wide) > 0 && wide[0].Seq < seq; wide = wide[1:] {
				pieces = overlay(pieces, wide[0])
			}
			pieces = overlay(pieces, u)
		}
	}
	for _, u := range wide {
		pieces = overlay(pieces, u)
	}
	return pieces
}

// overlay replaces the part of pieces that update u covers by u. pieces must ascend without gaps, and u is clipped to
// their range.
func overlay(pieces []Update, u Update) []Update {
	u.Lo = max(u.Lo, pieces[0].Lo)
	u.Hi = min(u.Hi, pieces[len(pieces)-1].Hi)
	if u.Lo >= u.Hi {
		return pieces
	}
	first := sort.Search(len(pieces), func(i int) bool { return pieces[i].Hi > u.Lo })
	last := sort.Search(len(pieces), func(i int) bool { return pieces[i].Hi >= u.Hi })
	replacement := make([]Update, 0, 3)
	if before := pieces[first]; before.Lo < u.Lo {
		before.Hi = u.Lo
		replacement = append(replacement, before)
	}
	replacement = append(replacement, u)
	if after := pieces[last]; after.Hi > u.Hi {
		after.Lo = u.Hi
		replacement = append(replacement, after)
	}
	return slices.Replace(pieces, first, last+1, replacement...)
}
