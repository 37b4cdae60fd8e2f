package directory

import (
	"encoding/json"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestStoredCountAndBoundOfBackupsAreRead(t *testing.T) {
	const project = "00000000000000a1"
	id := record.VolumeID{1}
	stored := `[{"project_bound":{"id":"00000000000000a1/archive","version":7,"bytes":4096}},
		{"archive_use":{"id":"` + id.String() + `","version":7,"archive":"file:///x","bytes":512,"listed":"2027-01-01T00:00:00Z","last_segment":"s"}}]`
	var entries []Entry
	if err := json.Unmarshal([]byte(stored), &entries); err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if err := e.Check(); err != nil {
			t.Error(err)
		}
	}
	m, _ := new(Metadata).Merge(entries...)
	if use := m.ArchiveUseOf(id); use.Bytes != 512 || use.Archive != "file:///x" || use.Listed.Year() != 2027 || use.LastSegment != "s" {
		t.Errorf("got %+v", use)
	}
	if archived, retained := m.ArchiveBoundOf(project), m.BoundOf(project); archived.Bytes != 4096 || retained.Bytes != client.DefaultRetained {
		t.Errorf("got the bounds %+v and %+v", archived, retained)
	}
}
