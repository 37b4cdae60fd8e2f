package image

import (
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums/sumstest"
)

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

// restartable is an image full of ones whose checksums outlive it, with a model of its content.
type restartable struct {
	*Image
	t     *testing.T
	disk  *sumstest.Disk
	model []byte
}

func newRestartable(t *testing.T, size int64) *restartable {
	r := &restartable{t: t, disk: sumstest.New(), model: make([]byte, size)}
	r.open(filepath.Join(t.TempDir(), "image"))
	r.write(0, slices.Repeat([]byte{1}, int(size)))
	succeed(t, r.Sync())
	return r
}

func (r *restartable) open(path string) {
	r.Image = at(r.t, Options{Path: path, Size: int64(len(r.model)), Create: true})
	r.UseSums(sums.NewStore(r.disk, "sums").Open(sums.Options{Blank: true}))
}

// restart cuts the power of the disk with the checksums.
func (r *restartable) restart(rnd *rand.Rand) {
	r.disk = r.disk.Cut(rnd)
	succeed(r.t, r.Close())
	r.open(r.Path())
}

func (r *restartable) write(off int64, p []byte) {
	applyAll(r.t, r.Image, write(off, p))
	copy(r.model[off:], p)
}

func (r *restartable) offer(p []byte, off int64, want bool) {
	r.t.Helper()
	if done, err := r.Restore(p, off); done != want || err != nil {
		r.t.Fatalf("an offer at %d: got %v, %v; want %v", off, done, err, want)
	}
}

// Bug: only 16 such blocks were remembered, only in memory, and only after writes of whole sectors.
func TestPartlyWrittenDamagedBlocksAreCompletedAfterRestarts(t *testing.T) {
	const size = 40*block + 3*sector
	rnd, r := seeded(t), newRestartable(t, size)
	old := slices.Clone(r.model)
	for round := range 3 {
		for off := int64(0); off < size; off += block {
			rot(t, r.Image, off+rnd.Int64N(2*sector)) // from the second round on, also within the written bytes
			r.write(off+rnd.Int64N(sector), slices.Repeat([]byte{byte(2 + round)}, 1+rnd.IntN(2*sector)))
		}
		r.restart(rnd)
	}
	for off := int64(0); off < size; off += block {
		if r.HasSum(off) {
			t.Errorf("the block at %d has a checksum, so a single intact copy could not repair it", off)
		}
		r.offer(old[off:min(off+block, size)], off, true)
	}
	succeed(t, r.Sync())
	wantWhole(t, r.Image, r.model)
	if names, _ := r.disk.List("sums"); slices.ContainsFunc(names, func(name string) bool { return filepath.Ext(name) == ".patches" }) {
		t.Errorf("the patches are left after the repair: %v", names)
	}
}

func TestDamageThatARedoMeetsIsCompleted(t *testing.T) {
	r := newRestartable(t, block)
	r.write(sector, fill(sector, 2))
	old := slices.Clone(r.model)
	rot(t, r.Image, 0)
	r.restart(seeded(t))
	r.BeginRedo()
	r.write(sector, fill(sector, 2))
	r.write(2*sector, fill(sector, 3))
	r.write(3*sector, fill(sector, 4))
	r.offer(old, 0, false)
	r.EndRedo()
	r.offer(old, 0, true)
	wantWhole(t, r.Image, r.model)
}

func TestIntactBlockIsInDoubtOnlyUntilTheRedoMakesItMatch(t *testing.T) {
	r := newRestartable(t, block)
	r.write(0, fill(sector, 2))
	r.write(sector, fill(sector, 3))
	rot(t, r.Image, sector) // as if a power cut had lost the second write
	r.BeginRedo()
	if r.write(0, fill(sector, 2)); !r.InDoubt() {
		t.Error("a block that differs from its checksum is not in doubt")
	}
	if r.write(sector, fill(sector, 3)); r.InDoubt() {
		t.Error("a block that matches its checksum is still in doubt")
	}
}

func TestImageThatGotTheFirstPartialWriteCompletesTheBlock(t *testing.T) {
	r := newRestartable(t, block)
	rot(t, r.Image, 0)
	r.write(sector, fill(sector, 2))
	old := slices.Clone(r.model)
	r.write(2*sector, fill(sector, 3))
	r.offer(old, 0, true)
	wantWhole(t, r.Image, r.model)
}

func TestDamagedBlockThatIsRewrittenAcrossARestartNeedsNoOldContent(t *testing.T) {
	r := newRestartable(t, block)
	rot(t, r.Image, 0)
	r.write(0, fill(block/2, 2))
	r.restart(seeded(t))
	r.write(block/2, fill(block/2, 3))
	r.offer(make([]byte, block), 0, true)
	wantWhole(t, r.Image, r.model)
}

func TestOutdatedPatchUndoesNoWrite(t *testing.T) {
	r := newRestartable(t, block)
	old := slices.Clone(r.model)
	rot(t, r.Image, 0)
	r.write(sector, fill(sector, 2))
	r.write(0, fill(block, 3))
	succeed(t, r.MarkBad(0, block))
	r.restart(seeded(t))
	r.offer(old, 0, false)
}
