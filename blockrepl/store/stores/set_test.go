package stores

import (
	"errors"
	"io/fs"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
)

// Without the quotes, the command would delete /srv/disk, which may be another disk.
func TestAdviceForALostJournalQuotesWhatItDeletes(t *testing.T) {
	err := missingJournal("d2", "/srv/disk 2/journal", "/srv/disk 2/store.json", fs.ErrNotExist)
	const want = "rm -rf '/srv/disk 2/journal' '/srv/disk 2/store.json'"
	if e, ok := errors.AsType[*disks.Error](err); !ok || !strings.HasSuffix(e.Next.Text, want) {
		t.Errorf("got %#v, want advice that ends with %q", err, want)
	}
}
