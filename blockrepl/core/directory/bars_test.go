package directory

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
)

// Every later version must read this entry.
func TestStoredBarsOfANameAreRead(t *testing.T) {
	const bars = `"bars":[{"name":"db","turn":2,"clients":[{"identity":"*"},{"identity":"vm1","token":6},{"identity":"vm2"}]}]`
	var e Entry
	if err := json.Unmarshal([]byte(`{"volume":{"id":"01000000-0000-0000-0000-000000000000","change":1,"name":"db","state":"removed",`+bars+`}}`), &e); err != nil {
		t.Fatal(err)
	}
	want := []NameBars{{"db", 2, []writers.Bar{{Identity: writers.Anybody}, {Identity: "vm1", Token: 6}, {Identity: "vm2"}}}}
	if !reflect.DeepEqual(e.Volume.Bars, want) {
		t.Errorf("got %+v, want %+v", e.Volume.Bars, want)
	}
	if text, err := json.Marshal(e); err != nil || !strings.Contains(string(text), bars) {
		t.Errorf("got %s, %v; want %s in it", text, err, bars)
	}
}
