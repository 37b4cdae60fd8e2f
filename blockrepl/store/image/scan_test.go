package image

import "testing"

// Each piece of a resync, a base or a comparison searched the rest of the file for a hole.
func TestPassOverDataSearchesForItsEndOnce(t *testing.T) {
	const size = 16 * block
	im, p := sparse(t, size), make([]byte, block)
	succeed(t, im.Apply([]Change{write(0, fill(size, 1))}))
	searches := map[*dataRun]bool{}
	for off := int64(0); off < size; off += block {
		read, err := im.ReadUnlessHole(p, off)
		succeed(t, err)
		checked, err := im.IsHole(off, block)
		if read || checked || err != nil {
			t.Fatalf("hole at %d: %t, %t, %v", off, read, checked, err)
		}
		searches[im.osFile().lastRun.Load()] = true
	}
	if len(searches) != 1 {
		t.Errorf("%d searches", len(searches))
	}
	applyAll(t, im, trim(8*block, block))
	wantExtents(t, im.Data(blocks(0, 16), 0), blocks(0, 8), blocks(9, 16))
}
