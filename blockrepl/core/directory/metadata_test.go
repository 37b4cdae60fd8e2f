package directory

import (
	"fmt"
	"slices"
	"testing"
)

func TestChangedSinceYieldsOnlyTheChanges(t *testing.T) {
	var entries []Entry
	for i := range 1000 {
		entries = append(entries, living(i+1, fmt.Sprint("v", i)).Entry())
	}
	before := metadataOf(entries...)
	grown := living(7, "v6")
	grown.Size = 1 << 40
	after, _ := before.Merge(grown.Entry(), living(2000, "new").Entry())
	var names []string
	for e := range after.ChangedSince(before) {
		names = append(names, e.Volume.Name)
	}
	if slices.Sort(names); !slices.Equal(names, []string{"new", "v6"}) {
		t.Errorf("got %v, want new and v6", names)
	}
}

func TestFormerNamesFollowTheirVolumes(t *testing.T) {
	v := living(1, "old")
	first := metadataOf(v.Entry(), living(2, "other").Entry())
	v.Change, v.Name, v.SectionName = v.Change+1, "new", "old"
	renamed, _ := first.Merge(v.Entry())
	v.Change, v.State = v.Change+1, Removed
	removed, _ := renamed.Merge(v.Entry())
	if _, had := first.Former("old"); had || len(first.Holders("old")) != 1 {
		t.Error("a later change has altered an earlier table")
	}
	if former, had := renamed.Former("old"); !had || former.Name != "new" || len(renamed.Holders("old")) != 0 {
		t.Errorf("after the rename: %+v, %v", former, had)
	}
	if len(removed.Removals("new")) != 1 || len(removed.Removals("old")) != 0 || len(removed.Holders("new")) != 0 {
		t.Errorf("after the removal: %+v under the new name, %+v under the old", removed.Removals("new"), removed.Removals("old"))
	}
}
