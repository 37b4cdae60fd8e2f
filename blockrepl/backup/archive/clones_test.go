package archive_test

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
)

// Never change this text, because every later release must understand it.
func TestStoredSameAsKeepsItsFormat(t *testing.T) {
	text := `{"same_as":{"origin":{"volume":"` + modeltest.VolumeID.String() + `","number":9,"sum":3,"taken":4},"first":1,"last":5,` +
		`"since":"1970-01-01T00:00:01Z","until":"1970-01-01T00:00:02Z","epoch_sum":6,"ended":"1970-01-01T00:00:03Z","wrong":true}}`
	at := func(second int64) time.Time { return time.Unix(second, 0).UTC() }
	want := archive.SameAs{Origin: archive.SharedState{Volume: modeltest.VolumeID, Number: 9, Sum: 3, Taken: 4}, First: 1, Last: 5, Since: at(1), Until: at(2), EpochSum: 6, Ended: at(3), Wrong: true}
	var d archive.Description
	if err := archive.DecodeJSON([]byte(text), &d); err != nil || *d.SameAs != want {
		t.Errorf("got %+v, %v", d.SameAs, err)
	}
}

func TestServersOfACloneNeverUndoEachOther(t *testing.T) {
	later := modeltest.Noon.Add(time.Hour)
	open := archive.SameAs{First: 1, Last: 5, Until: modeltest.Noon}
	ended := archive.SameAs{First: 1, Last: 5, Until: modeltest.Noon, Ended: modeltest.Noon}
	for name, c := range map[string]struct{ stored, own, want archive.SameAs }{
		"only time has passed": {open, archive.SameAs{First: 1, Last: 5, Until: later}, open},
		"a lagging server":     {ended, archive.SameAs{First: 1, Last: 3}, ended},
		"a later end":          {ended, archive.SameAs{First: 1, Last: 6, Until: later, Ended: later}, archive.SameAs{First: 1, Last: 6, Until: later, Ended: modeltest.Noon}},
		"unchecked records":    {open, archive.SameAs{First: 8, Last: 9, Until: later}, open},
	} {
		if got := c.stored.With(&c.own); *got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
