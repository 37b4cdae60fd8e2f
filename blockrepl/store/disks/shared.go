package disks

import "github.com/blockrepl/blockrepl/blockrepl/store/image"

// Shared is image.SharedOf for a linked image. It returns 0 if the disk does not answer at once.
func (s *Set) Shared(handle string) float64 {
	l := s.read(handle)
	_, d, g := s.locate(l)
	if d == nil {
		return 0
	}
	path := s.pathOf(d, l)
	fraction, _ := ask(g.Try, func() (float64, error) { return image.SharedOf(path), nil })
	return fraction
}
