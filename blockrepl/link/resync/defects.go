package resync

import (
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: an answer of the master. Does: names the defects, which are the blocks that the master has lost or cannot
// verify, and marks them in the new copy. Goes to: the image's sums (checksums).
//
// A copy computes sums from the bytes that it receives. Without the list of defects, damage would arrive with a valid
// sum, and then outvote the copies that are right.

// reportDefects appends the defects within covered to an answer: the blocks that lack checksums or are disputed, and the
// blocks in lost.
func (a *Answerer) reportDefects(out *wire.ExtentData, lost repair.Set, covered ...record.Extent) {
	var unchecked []record.Extent
	for _, x := range covered {
		x.Hi = min(x.Hi, a.img.Size())
		list, err := a.img.Unsummed(x.Lo, x.Len(), uncheckedMax)
		if err != nil {
			list = []record.Extent{x}
		}
		unchecked = append(append(unchecked, list...), a.v.Doubts(x)...)
	}
	out.Chunks = appendDefects(out.Chunks, wire.DefectUnchecked, repair.Set(nil).With(unchecked...).Coarse(uncheckedMax))
	out.Chunks = appendDefects(out.Chunks, wire.DefectLost, lost)
}

func appendDefects(chunks []wire.Chunk, defect wire.Defect, where repair.Set) []wire.Chunk {
	for _, x := range where {
		chunks = append(chunks, wire.Chunk{Offset: x.Lo, Length: x.Len(), Flaw: defect})
	}
	return chunks
}

func extentsOf(chunks []wire.Chunk) (list []record.Extent) {
	for _, k := range chunks {
		list = append(list, record.Extent{Lo: k.Offset, Hi: k.Offset + k.Length})
	}
	return list
}

// splitDefects separates the content chunks of an answer from the chunks at its end that report lost or unverified
// ranges.
func splitDefects(chunks []wire.Chunk) (content, defects []wire.Chunk) {
	if i := slices.IndexFunc(chunks, func(k wire.Chunk) bool { return k.Flaw != 0 }); i >= 0 {
		return chunks[:i], chunks[i:]
	}
	return chunks, nil
}

// copyDefects reproduces the source's defects within x in the local image: unverified blocks lose their checksums, and
// lost blocks are marked as bad.
func (c *copying) copyDefects(defects []wire.Chunk, x record.Extent) error {
	for i := range defects {
		k := &defects[i]
		err := within(k, x.Lo, x.Len())
		switch {
		case err != nil:
		case k.Flaw == wire.DefectUnchecked:
			c.v.Unchecked(c.task.To)
			err = c.img.Forget(k.Offset, k.Length)
		case k.Flaw == wire.DefectLost:
			err = c.img.MarkBad(k.Offset, k.Length)
			c.v.Lost(record.Extent{Lo: k.Offset, Hi: k.Offset + k.Length})
		default:
			err = fmt.Errorf("the resync's answer has data at %d after a damaged range", k.Offset)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
