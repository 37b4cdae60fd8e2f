package bubble

import "github.com/blockrepl/blockrepl/blockrepl/store/image"

// rotOtherBlocks damages the copy that an earlier rot has spared, in two blocks that are intact on the other copies. No
// copy is whole then, but nothing is lost. Only scripts use it.
func (t *trial) rotOtherBlocks(s *scene) func() {
	f, _ := t.imageOf(s.m, s.v)
	if f.fs == nil || !locked(t, func() bool { return s.v.spared == s.m && s.v.marks(s.m, false) }) {
		return nil
	}
	t.with(func() { s.v.rotted = append(s.v.rotted, s.m) })
	for _, block := range s.rng.Perm(t.hotBlocks())[:2] {
		if !locked(t, func() bool { return s.v.rotten[block] }) {
			t.with(func() { s.v.rotten[block] = true })
			t.flip(s, f, int64(block*image.BlockBytes))
		}
	}
	return func() {}
}
