package archive

import (
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestOnlyASourceThatKeepsLivingBelowAStandbyHasLeftIt(t *testing.T) {
	below := News{Live: true, Committed: 8}
	for name, c := range map[string]struct {
		news *News // of minute 3, or nil if there is no round
		seq  record.Seq
		want []int // the minutes with a verdict
	}{
		"no pause":                {&below, 9, []int{5, 10}},
		"no round":                {nil, 9, []int{9}},
		"the standby moves":       {&below, 10, []int{9}},
		"the source is cut off":   {&News{Suspended: true, Committed: 8}, 9, []int{9}},
		"a server has the number": {&News{Live: true, Committed: 9}, 9, []int{9}},
		"the source has a twin":   {&News{Live: true, Twin: true, Committed: 8}, 9, []int{9}},
	} {
		var w BelowWatch
		var got []int
		for minute := range 12 {
			news, at := &below, record.Pos{Seq: 9}
			if minute == 3 {
				news, at.Seq = c.news, c.seq
			}
			if news != nil && w.Confirms(*news, at, time.Unix(60*int64(minute), 0)) {
				got = append(got, minute)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
