package disks

import (
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
)

// Shared returns the fraction of a linked image's blocks that it shares with other files; see image.SharedOf. It
// returns 0 if the disk does not answer at once.
func (s *Set) Shared(handle string) float64 {
	l := s.read(handle)
	_, d, g := s.locate(l)
	if d == nil {
		return 0
	}
	path := s.pathOf(d, l)
	fraction, _ := Ask(g.Try, func() (float64, error) { return image.SharedOf(path), nil })
	return fraction
}

// Reflinking returns the disks on which one image can reflink the blocks of another.
func (s *Set) Reflinking() (names []string) {
	reflinksIn := func(dir string) bool { return image.CanReflink(filepath.Join(dir, probeName), dir) == nil }
	for _, d := range s.all() {
		if d.lvm != nil {
			continue
		}
		now, g := s.current(d)
		dir := imageDirOf(now.Path, s.idOf(d))
		if can, _ := Ask(g.Run, func() (bool, error) { return reflinksIn(dir), nil }); can {
			names = append(names, now.Name)
		}
	}
	if s.o.Pool.IsZero() && reflinksIn(s.dir) {
		names = append(names, Data)
	}
	return names
}
