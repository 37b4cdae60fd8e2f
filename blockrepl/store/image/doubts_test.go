package image

import (
	"errors"
	"slices"
	"syscall"
	"testing"
)

func upcoming(changes ...Change) func(func(*Change)) error {
	return func(visit func(*Change)) error {
		for i := range changes {
			visit(&changes[i])
		}
		return nil
	}
}

// Bug: a redo remembered 65,536 mismatches. Further blocks kept their old checksums, so an outdated image undid writes.
func TestRedoJudgesEveryBlockAmongVeryManyMismatches(t *testing.T) {
	const many = 1 << 16
	const damaged, intact = many * block, (many + 1) * block
	r := &restartable{Image: summed(sparse(t, intact+block)), t: t}
	applyAll(t, r.Image, write(damaged, fill(block, 1)), write(intact+sector, fill(sector, 3)))
	rot(t, r.Image, damaged+sector)
	rot(t, r.Image, intact+sector) // as if a power cut had lost the write
	r.BeginRedo()
	var e edge
	for b := range int64(many) { // real writes would take 256 MiB
		r.judgeEdge(b, &e)
	}
	applyAll(t, r.Image, write(damaged, fill(sector, 2)), zero(intact, sector))
	applyAll(t, r.Image, write(intact+sector, fill(sector, 3)))
	if got := len(r.sumState.drafts); got > draftsMax {
		t.Errorf("got %d drafts, want at most %d", got, draftsMax)
	}
	dropBlocks(r.sumState.suspects, 0, many)
	r.EndRedo()
	r.offer(fill(block, 1), damaged, false)
	wantDamage(t, r.ReadAt(make([]byte, 2*block), damaged), blocks(many, many+1))
}

func TestRedoneChangeAddsAtMostTwoSuspects(t *testing.T) {
	r := newRestartable(t, 8*block)
	for b := range int64(8) {
		rot(t, r.Image, b*block+sector)
	}
	s := &r.sumState
	r.BeginRedo()
	for range 2 {
		r.write(2*sector, fill(7*block-sector, 2))
		if len(s.suspects) != 2 || len(s.doubted) != 2 {
			t.Fatalf("got suspects %v, in doubt %v; want the first and the last block", s.suspects, s.doubted)
		}
	}
	r.EndRedo()
	if left := len(s.suspects) + len(s.doubted) + len(s.drafts); left != 0 {
		t.Errorf("%d entries outlive the redo", left)
	}
}

// redoOverRot returns an image whose redo has written to a part of a damaged block, and the block's earlier content.
func redoOverRot(t *testing.T) (r *restartable, old []byte) {
	r = newRestartable(t, block)
	old = slices.Clone(r.model)
	rot(t, r.Image, 0)
	r.BeginRedo()
	r.write(sector, fill(sector, 2))
	return r, old
}

func TestResolvedDoubtKeepsTheWriteToADamagedBlock(t *testing.T) {
	r, old := redoOverRot(t)
	if err := r.ResolveDoubts(func(func(*Change)) error { return syscall.EIO }); !errors.Is(err, syscall.EIO) || !r.InDoubt() {
		t.Fatalf("with an unreadable journal: got %v, in doubt: %v; want the doubt to stay", err, r.InDoubt())
	}
	succeed(t, r.ResolveDoubts(upcoming(write(0, old))), r.Sync()) // a write of the whole block proves nothing
	r.restart(seeded(t))
	r.offer(old, 0, true)
	wantWhole(t, r.Image, r.model)
}

func TestAbandonedRedoLeavesNoChecksumThatLacksAWrite(t *testing.T) {
	r, old := redoOverRot(t)
	r.AbandonRedo()
	r.offer(old, 0, false)
}

func TestResolvingDoubtsAfterAPowerCutLosesNoBlock(t *testing.T) {
	m := newMachine(t)
	for resolved := 0; resolved < 100; {
		if len(m.journal) > 20000 {
			t.Fatalf("only %d redos were in doubt", resolved)
		}
		for range 6 {
			m.journal = append(m.journal, anyChange(m.rnd, firstSize))
		}
		applyAll(t, m.im, m.journal[m.applied:]...)
		m = m.cut(false)
		m.im.BeginRedo()
		for m.applied < len(m.journal) {
			applyAll(t, m.im, m.journal[m.applied])
			m.applied++
			if m.im.InDoubt() {
				resolved++
				succeed(t, m.im.ResolveDoubts(upcoming(m.journal[m.applied:]...)))
			}
		}
		m.im.EndRedo()
		m.wantWhole()
		succeed(t, m.im.Sync())
		m.checkpoint, m.stamp = m.applied, m.im.SumsStamp()
	}
}

// The former copy looks like a good copy that has overwritten the rotten bytes: it has the written bytes, and agrees
// with this copy on all others. But both lack a write.
func TestAgreementWithAFormerCopyCompletesNoBlock(t *testing.T) {
	r := newRestartable(t, block)
	former := slices.Clone(r.model)
	r.write(0, fill(sector, 2))
	r.write(sector, fill(sector, 3))
	succeed(t, r.Image.disk.writev([][]byte{former[:sector]}, sector)) // the disk loses the last write
	r.write(0, former[:sector])
	r.offer(former, 0, false)
}
