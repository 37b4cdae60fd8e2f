package volume

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

func TestStartAndEndOfAStateShareARateLimit(t *testing.T) {
	if a, b := kindOf(replica.NoteJournalFull, nil), kindOf(replica.NoteJournalHasSpace, nil); a != b {
		t.Errorf("%q and %q are two kinds, and the last word may be the older one", a, b)
	}
}
