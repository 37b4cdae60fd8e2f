package changes

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the rest of the package. Does: encodes entries, and lays streams of them over each other, without I/O.

// Entry describes a changed extent of whole blocks. Seq is the number of the last journal record that changed the
// extent, unless another entry has a higher number for the same blocks.
type Entry struct {
	record.Extent
	Seq record.Seq
}

// entryOf returns the entry for a change of x by record seq. It widens x to whole blocks.
func entryOf(x record.Extent, seq record.Seq) Entry {
	return Entry{record.Extent{Lo: x.Lo &^ (BlockBytes - 1), Hi: (x.Hi + BlockBytes - 1) &^ (BlockBytes - 1)}, seq}
}

// entryBytesMax is the length of the longest encoded entry.
const entryBytesMax = 3 * binary.MaxVarintLen64

var errEntry = errors.New("an entry is malformed")

func appendEntry(b []byte, before, e Entry) []byte {
	b = binary.AppendVarint(b, (e.Lo-before.Hi)/BlockBytes)
	b = binary.AppendUvarint(b, uint64(e.Len()/BlockBytes))
	return binary.AppendVarint(b, int64(e.Seq-before.Seq))
}

// Pack encodes entries, which may be in any order.
func Pack(list []Entry) (b []byte) {
	var before Entry
	for _, e := range list {
		b = appendEntry(b, before, e)
		before = e
	}
	return b
}

// Unpack appends the entries that Pack has encoded to list.
func Unpack(list []Entry, b []byte) ([]Entry, error) {
	const blocksMax = record.MaxSize / BlockBytes
	for before := (Entry{}); len(b) > 0; {
		gap, i := binary.Varint(b)
		blocks, j := binary.Uvarint(b[max(i, 0):])
		step, k := binary.Varint(b[max(i, 0)+max(j, 0):])
		first := before.Hi/BlockBytes + gap
		if min(i, j, k) <= 0 || first < 0 || first >= blocksMax || blocks == 0 || blocks > uint64(blocksMax-first) {
			return list, errEntry
		}
		e := Entry{record.Extent{Lo: first * BlockBytes, Hi: (first + int64(blocks)) * BlockBytes}, before.Seq + record.Seq(step)}
		list = append(list, e)
		before = e
		b = b[i+j+k:]
	}
	return list, nil
}

// stream is an iterator: each call returns the next entry. The entries ascend by offset and do not overlap. An empty
// entry marks the end.
type stream func() Entry

// overlay merges two streams into one. A block that is in both streams gets the higher record number.
func overlay(a, b stream) stream {
	x := a()
	y := b()
	return func() Entry {
		var out Entry
		switch {
		case y.Len() == 0:
			out = x
		case x.Len() == 0:
			out = y
		default:
			out = firstOf(x, y)
		}
		x = above(x, out.Hi, a)
		y = above(y, out.Hi, b)
		return out
	}
}

// firstOf returns the entry that a merge of x and y begins with: the one at the lower offset, shortened to where a
// newer entry may begin.
func firstOf(x, y Entry) Entry {
	if y.Lo < x.Lo || y.Lo == x.Lo && y.Seq > x.Seq {
		x, y = y, x
	}
	if y.Seq > x.Seq {
		x.Hi = min(x.Hi, y.Lo)
	} else if y.Hi < x.Hi { // the entry after y may be newer than x
		x.Hi = y.Hi
	}
	return x
}

// above returns the part of e at offset off and beyond. If e ends at or before off, it returns the next entry of the
// stream.
func above(e Entry, off int64, next stream) Entry {
	if e.Len() > 0 && e.Hi <= off {
		return next()
	}
	if e.Len() > 0 {
		e.Lo = max(e.Lo, off)
	}
	return e
}

// joined returns a stream that coalesces adjacent entries with the same record number, because overlay may have split
// them.
func joined(s stream) stream {
	next := s()
	return func() Entry {
		out := next
		for next = s(); next.Len() > 0 && next.Lo == out.Hi && next.Seq == out.Seq; next = s() {
			out.Hi = next.Hi
		}
		return out
	}
}

// streamOf streams a list whose entries ascend and do not overlap.
func streamOf(list []Entry) stream {
	return func() (e Entry) {
		if len(list) > 0 {
			e = list[0]
			list = list[1:]
		}
		return e
	}
}

// sorted returns the entries of list in ascending order and without overlaps. Where entries overlap, the higher record
// number wins. It reorders list.
func sorted(list []Entry) []Entry {
	slices.SortFunc(list, func(a, b Entry) int { return cmp.Compare(a.Lo, b.Lo) })
	out := make([]Entry, 0, len(list))
	for len(list) > 0 {
		n := 1
		for end := list[0].Hi; n < len(list) && list[n].Lo < end; n++ {
			end = max(end, list[n].Hi)
		}
		out = append(out, flattened(list[:n])...)
		list = list[n:]
	}
	return out
}

// flattened removes the overlaps within a group of entries, so that each block keeps its highest record number. It
// merges halves, as a merge sort would.
func flattened(group []Entry) (out []Entry) {
	if len(group) == 1 {
		return group
	}
	half := len(group) / 2
	next := joined(overlay(streamOf(flattened(group[:half])), streamOf(flattened(group[half:]))))
	for e := next(); e.Len() > 0; e = next() {
		out = append(out, e)
	}
	return out
}

// coarsen shrinks list to at most n entries by joining neighbours, together with the gaps between them. The result
// covers every block of list, and possibly more.
func coarsen(list []Entry, n int) []Entry {
	list = sorted(list)
	for len(list) > n {
		for i := 0; i < len(list); i += 2 {
			first := list[i]
			last := list[min(i+1, len(list)-1)]
			list[i/2] = Entry{record.Extent{Lo: first.Lo, Hi: last.Hi}, max(first.Seq, last.Seq)}
		}
		list = list[:(len(list)+1)/2]
	}
	return list
}
