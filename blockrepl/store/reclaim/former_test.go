package reclaim

import (
	"slices"
	"testing"
)

// Bug: a former copy was deleted for the blocks that it shared with a living clone, which freed nothing.
func TestSharedBlocksCountOnlyIfAnotherFormerCopyMayHaveThem(t *testing.T) {
	for _, c := range []struct {
		images []Image
		want   []int64
	}{
		{[]Image{{Own: 1, Shared: 100}}, nil},
		{[]Image{{Own: 30, Shared: 100}}, []int64{30}},
		{[]Image{{Shared: 100}, {Own: 7}}, []int64{7}},
		{[]Image{{Shared: 100}, {Own: 7, Shared: 100}}, []int64{50, 57}},
	} {
		var got []int64
		for _, o := range ImageOffers(Former, c.images) {
			got = append(got, o.Bytes)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%+v offer %v, want %v", c.images, got, c.want)
		}
	}
}
