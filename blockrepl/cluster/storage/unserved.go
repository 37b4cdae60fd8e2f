package storage

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// Comes from: the status and a drain. Does: finds the volumes that are on this
// server's disks but do not run.

// Unserved is a volume that this server does not serve, because its file in the catalog is damaged.
type Unserved struct {
	Name  string
	State wire.State // from the journal; zero if that is damaged too
	Why   error      // the file's error
}

// Unserved returns the volumes that do not run because their catalog files are damaged, sorted by name.
func (s *Storage) Unserved() (list []Unserved) {
	for id, why := range s.Lifecycle.Lost() {
		list = append(list, Unserved{Name: why.Name, State: s.host.SavedState(id), Why: why.Err})
	}
	slices.SortFunc(list, func(a, b Unserved) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

// UnservedNames returns the names of the volumes that Unserved returns.
func (s *Storage) UnservedNames() (names []string) {
	for _, u := range s.Unserved() {
		names = append(names, u.Name)
	}
	return names
}
