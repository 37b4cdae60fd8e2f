package commands

import (
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// limitNotes says which limits requests are waiting for, and which servers ignore them. l may be nil.
func limitNotes(l *client.LimitStatus) (notes []string) {
	if l == nil {
		return nil
	}
	if l.Limited {
		notes = append(notes, "limited: requests wait for "+units.Limits(l.Reached()))
	}
	return notes
}
