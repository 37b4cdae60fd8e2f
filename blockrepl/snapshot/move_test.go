package snapshot

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestKeepersOfARecordInEitherLog(t *testing.T) {
	s := snapshots{
		List:   []Snapshot{{Name: "a", Layer: fetchedBase + 4}, {Name: "b", Layer: fetchedBase + 1}, {Name: "c", After: 5}},
		Layers: []layer{{First: fetchedBase + 1, Last: fetchedBase + 3}, {First: fetchedBase + 4, Last: fetchedBase + 6}},
	}
	for seq, want := range map[record.Seq]string{5: "ab", 6: "abc", fetchedBase + 3: "ab", fetchedBase + 4: "a", fetchedBase + 7: ""} {
		if got := strings.Join(s.keepers(seq), ""); got != want {
			t.Errorf("record %d: got %q, want %q", seq, got, want)
		}
	}
}
