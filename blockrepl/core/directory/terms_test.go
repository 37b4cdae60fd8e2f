package directory

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
)

// Every later version must read this entry.
const entryWithTerms = `{"volume":{"id":"01000000-0000-0000-0000-000000000000","change":1,"name":"orders","state":"living","terms":[
	{"cause":"created","time":"2026-01-31T12:00:00Z","name":"db"},
	{"cause":"renamed","time":"2026-01-31T13:00:00Z","name":"orders","change":1},
	{"cause":"cloned","origin":{"volume":"02000000-0000-0000-0000-000000000000","number":7}}]}}`

func TestTermsOutlastAServerThatDropsThem(t *testing.T) {
	var e Entry
	if err := json.Unmarshal([]byte(entryWithTerms), &e); err != nil || len(e.Volume.Terms) != 3 || e.Volume.Terms[2].Origin.Number != 7 {
		t.Fatalf("got %+v, %v", e.Volume, err)
	}
	old := *e.Volume // as a master of 0.4.0 renames it
	old.Change, old.Name, old.Terms = 2, "shop", nil
	for _, merged := range []Entry{e.Merge(old.Entry()), old.Entry().Merge(e)} {
		if merged.Volume.Name != "shop" || !slices.Equal(merged.Volume.Terms, e.Volume.Terms) {
			t.Errorf("got %+v", merged.Volume)
		}
	}
	v := *e.Volume
	for i := range 10 * termsMax {
		v.Change, v.Name = v.Change+1, fmt.Sprintf("%064d", i)
		v.Record(time.Unix(int64(i), 0))
	}
	merged := v.Entry().Merge(e)
	if log := merged.Volume.Terms; merged.Check() != nil || !slices.Equal(log, v.Terms) || len(log) != termsMax+1 || log[termsMax].Cause != terms.Cloned {
		t.Errorf("after many renames: %v, %+v", merged.Check(), log)
	}
}
