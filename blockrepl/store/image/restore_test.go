package image

import "testing"

// Bug: a partial write to a damaged block discarded the checksum by which a former copy could have supplied the rest.
func TestOldContentCompletesADamagedBlockAfterPartialWrites(t *testing.T) {
	im, model := summed(sparse(t, 2*block)), fill(2*block, 1)
	applyAll(t, im, write(0, fill(2*block, 1)))
	rot(t, im, block)
	for _, off := range []int64{block + 2*sector, block + 5*sector} {
		applyAll(t, im, write(off, fill(sector, 2)))
		copy(model[off:], fill(sector, 2))
	}
	if done, err := im.Restore(fill(block, 3), block); done || err != nil {
		t.Fatalf("other content: got %v, %v; want it ignored", done, err)
	}
	if done, err := im.Restore(fill(block, 1), block); !done || err != nil {
		t.Fatalf("the old content: got %v, %v; want it used", done, err)
	}
	wantWhole(t, im, model)
}

func TestOldContentNeverUndoesAWriteToAPartOfASector(t *testing.T) {
	im := summed(sparse(t, block))
	applyAll(t, im, write(0, fill(block, 1)))
	rot(t, im, 0)
	applyAll(t, im, write(2*sector, fill(100, 2)))
	if done, err := im.Restore(fill(block, 1), 0); done || err != nil {
		t.Fatalf("got %v, %v; want the old content ignored", done, err)
	}
}
