package reclaim

import (
	"strings"
	"testing"
)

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
		"nor to save a record of changed blocks":    {Changes, Named, Named, Tolerated, 0},
		"a former copy costs nobody anything":       {Former, History, Named, Beyond, 0},
	} {
		offers := []Offer{{Class: c.other, Bytes: 100}, {Class: c.own, Bytes: 10, Excess: c.excess}}
		if got := (Disk{}).next(offers, c.last); got != c.want {
			t.Errorf("%s: offer %d goes, want %d", name, got, c.want)
		}
	}
}

// member is a volume with a snapshot of about 10 MiB, in a project whose bound allows 97 of them.
type member struct {
	holding
	asked *int
}

func (m *member) Offers() []Offer {
	*m.asked++
	list := m.holding.Offers()
	if len(m.s.given) < 3 {
		list[0].Excess = Beyond
	}
	return list
}

func TestProjectGivesOnlyItsExcessAndIsNotMeasuredAtEachStep(t *testing.T) {
	s := newServer(160*mib, holding{name: "history", class: History, parts: 9, size: 10 * mib})
	var asked int
	for i := range int64(100) {
		s.Add(&member{holding{s: s, name: "excess", class: Named, parts: 1, size: 10*mib + i}, &asked})
	}
	s.MakeSpace(40*mib, Automatic)
	if got := strings.Join(s.given, " "); got != "excess excess excess history" || asked > 210 {
		t.Errorf("%q went, after %d measurements of 100 volumes", got, asked)
	}
}
