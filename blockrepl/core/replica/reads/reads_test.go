package reads

import (
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestReadsAreReleasedWhenTheirNumberIsApplied(t *testing.T) {
	var q Queue
	q.Add(1)
	q.Ask(0)
	q.Add(2) // too late for that round
	q.Answer(10)
	q.Ask(0)
	q.Answer(12)
	for _, c := range []struct {
		applied record.Seq
		want    []uint64
	}{{9, nil}, {10, []uint64{1}}, {11, nil}, {12, []uint64{2}}} {
		if got := q.Apply(c.applied); !slices.Equal(got, c.want) {
			t.Errorf("with %d applied %v may read, want %v", c.applied, got, c.want)
		}
	}
}

// The old master's commit number may never be reached.
func TestReadsAskAgainWhenTheMasterChanges(t *testing.T) {
	var q Queue
	q.Add(1)
	q.Ask(0)
	q.Answer(10)
	q.Add(2)
	q.Ask(0)
	old := q.Asked()
	q.Add(3)
	q.Restart()
	if q.Asked() != 0 || len(q.Apply(10)) > 0 {
		t.Error("something is left of the old master's rounds")
	}
	if q.Ask(0); q.Asked() == old {
		t.Errorf("a late answer to round %d would count", old)
	}
	q.Answer(5)
	got := q.Apply(5)
	slices.Sort(got)
	if want := []uint64{1, 2, 3}; !slices.Equal(got, want) {
		t.Errorf("%v may read, want %v", got, want)
	}
}
