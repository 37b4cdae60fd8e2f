package lifecycle

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

// Entries returns the catalog's entries of the living and the removed volumes.
func (l *Volumes) Entries() []datadir.Entry {
	return slices.Concat(l.in(datadir.EntryLiving), l.Removed())
}
