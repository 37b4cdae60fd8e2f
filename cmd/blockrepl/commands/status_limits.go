package commands

import (
	"strings"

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
	if len(l.Unenforced) > 0 {
		notes = append(notes, "the limits do not apply to clients at "+strings.Join(l.Unenforced, " and ")+" before an upgrade there")
	}
	return notes
}
