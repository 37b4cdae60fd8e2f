package sums

import "slices"

// Files returns the paths of the files that the open tables use. It does not wait for the disk.
func (s *Store) Files() (paths []string) {
	s.mu.Lock()
	open := slices.Clone(s.open)
	s.mu.Unlock()
	for _, t := range open {
		f := t.files
		if !f.failed.Load() {
			paths = append(paths, f.path(logSuffix))
		}
		if f.opening.TryLock() {
			if f.pages != nil {
				paths = append(paths, f.path(pagesSuffix))
			}
			f.opening.Unlock()
		}
	}
	return paths
}
