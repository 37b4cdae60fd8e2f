package lvm

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// Comes from: the check command. Does: compares the symbolic links in the image directory with the logical volumes, and
// changes nothing. Goes to: the operator.

// Check returns the problems of the pool and of the linked logical volumes. Notes name the logical volumes with
// this server's tag that no link refers to, as after the loss of a data directory.
func (s *Store) Check() (problems []error, notes []string) {
	if !s.pool.IsZero() {
		if _, hint, _ := s.Images(); hint != "" { // findPool below reports any error
			notes = append(notes, hint)
		}
	}
	s.commands.Lock()
	defer s.commands.Unlock()
	seen := map[string]bool{}
	linked := map[Name]bool{}
	report := func(err error) {
		if err != nil && !seen[err.Error()] {
			seen[err.Error()], problems = true, append(problems, fmt.Errorf("images: %w", err))
		}
	}
	if !s.pool.IsZero() {
		report(s.findPool(s.pool, listKept))
	}
	entries, _ := os.ReadDir(s.dir) // another part of the check reports an unreadable data directory
	for _, e := range entries {
		path := filepath.Join(s.dir, e.Name())
		lv, ok := Linked(path)
		if !ok || e.Name() == tempLink {
			continue
		}
		linked[lv] = true
		switch v, err := s.findOwn(lv, listKept); {
		case err != nil:
			report(err)
		case v == nil:
			report(lost(lv, path))
		default:
			report(s.findPool(Name{lv.VG, v.Pool}, listKept))
		}
	}
	for _, vg := range slices.Sorted(maps.Keys(s.listings)) {
		volumes := s.listings[vg].volumes
		for _, name := range slices.Sorted(maps.Keys(volumes)) {
			if lv := (Name{vg, name}); volumes[name].has(s.tag) && !linked[lv] {
				notes = append(notes, fmt.Sprintf("logical volume %s is from another data directory, and may be the last image of its volume; `%v` says what to do with it", lv, finding.Run("status")))
			}
		}
	}
	return problems, notes
}
