package reclaim

import "testing"

func TestExcessGoesInThePlaceOfOtherData(t *testing.T) {
	for name, c := range map[string]struct {
		other, own, last Class
		excess           Excess
		want             int
	}{
		"the smaller snapshot, if it is excess":     {Named, Named, Named, Tolerated, 1},
		"a snapshot before another team's history":  {History, Named, Automatic, Beyond, 1},
		"but not because of an upgrade":             {History, Named, Automatic, Tolerated, 0},
		"nor while nobody else would lose anything": {Named, Named, Automatic, Beyond, -1},
		"a former copy costs nobody anything":       {Former, History, Named, Beyond, 0},
	} {
		offers := []Offer{{Class: c.other, Bytes: 100}, {Class: c.own, Bytes: 10, Excess: c.excess}}
		if got := (Disk{}).next(offers, c.last); got != c.want {
			t.Errorf("%s: offer %d goes, want %d", name, got, c.want)
		}
	}
}
