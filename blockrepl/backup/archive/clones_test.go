package archive

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Never change this text, because every later release must understand it.
func TestStoredSameAsKeepsItsFormat(t *testing.T) {
	text := `{"same_as":{"origin":{"volume":"` + volumeID.String() + `","number":9,"sum":3,"taken":4},"first":1,"last":5,` +
		`"since":"1970-01-01T00:00:01Z","until":"1970-01-01T00:00:02Z","epoch_sum":6,"ended":"1970-01-01T00:00:03Z","wrong":true}}`
	at := func(second int64) time.Time { return time.Unix(second, 0).UTC() }
	want := SameAs{Origin: SharedState{volumeID, 9, 3, 4}, First: 1, Last: 5, Since: at(1), Until: at(2), EpochSum: 6, Ended: at(3), Wrong: true}
	var d Description
	if err := decodeJSON([]byte(text), &d); err != nil || *d.SameAs != want {
		t.Errorf("got %+v, %v", d.SameAs, err)
	}
}

func TestServersOfACloneNeverUndoEachOther(t *testing.T) {
	later := noon.Add(time.Hour)
	open := SameAs{First: 1, Last: 5, Until: noon}
	ended := SameAs{First: 1, Last: 5, Until: noon, Ended: noon}
	for name, c := range map[string]struct{ stored, own, want SameAs }{
		"only time has passed": {open, SameAs{First: 1, Last: 5, Until: later}, open},
		"a lagging server":     {ended, SameAs{First: 1, Last: 3}, ended},
		"a later end":          {ended, SameAs{First: 1, Last: 6, Until: later, Ended: later}, SameAs{First: 1, Last: 6, Until: later, Ended: noon}},
		"unchecked records":    {open, SameAs{First: 8, Last: 9, Until: later}, open},
	} {
		if got := c.stored.With(&c.own); *got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestEveryDeleterSparesTheStateOfAClone(t *testing.T) {
	eachDeleter(t, func(t *testing.T, fresh func() (*prunable, func(Store))) {
		p, deleteOld := fresh()
		clone := p.a.sibling(record.VolumeID{9})
		state, err := clone.FindShared(t.Context(), terms.Origin{Volume: volumeID, Number: p.bases[0].At.Seq + 1}) // no snapshot names it
		p.must(nil, err)
		p.must(clone.Describe(t.Context(), func(*Description) *Description {
			return &Description{Name: "twin", Size: p.size, SameAs: &SameAs{Origin: state}}
		}))
		deleteOld(p.m)
		p.must(clone.PlanShared(t.Context(), state))
		p.must(clone.RemoveUnneeded(t.Context(), "twin", "a", Keep{}, false))
		if deleteOld(p.m); p.hasOldest() {
			t.Error("the clone is gone, but its state stays")
		}
	})
}

// describeClone describes a clone whose state needs the oldest base. removed is zero for a living clone.
func (p *prunable) describeClone(removed time.Time) {
	state := SharedState{Volume: volumeID, Number: p.bases[0].At.Seq + 1}
	p.must(p.a.sibling(record.VolumeID{9}).Describe(p.t.Context(), func(*Description) *Description {
		return &Description{Name: "twin", Size: p.size, Created: time.Now().Add(-5 * oneDay), Removed: removed, Written: removed, SameAs: &SameAs{Origin: state}}
	}))
}

func TestRemovedCloneStaysForKeepRemoved(t *testing.T) {
	p := newPrunable(t)
	p.describeClone(time.Now().Add(-3 * oneDay))
	c, err := ReadCatalog(t.Context(), p.m, nil)
	p.must(nil, err)
	for _, days := range []time.Duration{4, 2} {
		r := (&Pruner{Store: p.m, Age: oneDay, Removed: days * oneDay}).Prune(t.Context(), []*Entry{c.Entry(volumeID)})[0]
		if r.Err != nil || p.hasOldest() != (days > 3) {
			t.Errorf("three days after the removal, with keep_removed of %d days: got %+v", days, r)
		}
	}
}

func TestPrunerSparesACloneThatWasMadeAfterItBegan(t *testing.T) {
	p := newPrunable(t)
	c, err := ReadCatalog(t.Context(), p.m, nil)
	p.must(nil, err)
	p.describeClone(time.Time{})
	if r := (&Pruner{Store: p.m, Age: oneDay}).Prune(t.Context(), c.Entries)[0]; r.Err != nil || !p.hasOldest() {
		t.Errorf("got %+v, want that the clone's state stays", r)
	}
}

func TestCloneDoesNotRelyOnAPrunerElsewhere(t *testing.T) {
	p := newPrunable(t)
	keep := Keep{Age: 30 * oneDay, Elsewhere: true}
	expires := time.Unix(0, p.bases[1].Time).Add(keep.Age)
	want := func(what string, plan *Plan, left time.Duration, want bool) {
		t.Helper()
		if got, err := plan.MayBePrunedElsewhere(t.Context(), keep, expires.Add(-left)); err != nil || got != want {
			t.Errorf("%s: got %v, %v", what, got, err)
		}
	}
	oldest := p.planOldest(p.m)
	want("three days before the expiry", oldest, 3*oneDay, false)
	want("a day before the expiry", oldest, oneDay, true)

	s := Snapshot{Name: "monday", Number: 3, Time: noon, Size: p.size}
	ofSnapshot := p.a.planBaseOnly(&Base{Version: 1}, TimedPos{record.Pos{Seq: s.Number}, s.Time.UnixNano()})
	want("a removed snapshot", ofSnapshot, 0, true)
	p.describe(s)
	want("a listed snapshot", ofSnapshot, 0, false)
	p.markRemoved(noon)
	want("a removed origin", ofSnapshot, 0, true)
	keep.Elsewhere = false
	want("the servers prune", ofSnapshot, 0, false)
}

func TestCloneCountsAsUnchangedUntilItsSharingEnds(t *testing.T) {
	for _, ended := range []time.Time{{}, noon} {
		e := &Entry{Description: Description{SameAs: &SameAs{First: 1, Last: 5, Ended: ended}}}
		if got, err := new(Archive).isUnchangedSince(t.Context(), e, 3); err != nil || got != ended.IsZero() {
			t.Errorf("ended at %v: got %v, %v", ended, got, err)
		}
	}
}

func TestAdviceFreesTheOriginOfALostClustersClone(t *testing.T) {
	p := newPrunable(t)
	p.markRemoved(noon)
	clone := record.VolumeID{9}
	lost := time.Now().Add(-oneDay)
	describe(t, p.a.sibling(clone), Description{Cluster: "far", Name: "twin", Size: p.size, Created: lost, Written: lost,
		SameAs: &SameAs{Origin: SharedState{Volume: volumeID, Number: p.bases[0].At.Seq}, First: 1, Last: 1}})
	remove := func(id record.VolumeID) error {
		c, err := ReadCatalog(t.Context(), p.m, nil)
		p.must(nil, err)
		_, err = (&Pruner{Store: p.m}).Remove(t.Context(), c, c.Entry(id))
		return err
	}
	const advice = "backup restore twin --source 09000000; then blockrepl backup wait twin; then blockrepl backup prune 09000000 --remove"
	if err := remove(volumeID); !errors.Is(err, ErrNeeded) || !strings.Contains(err.Error(), advice) {
		t.Fatalf("got %v", err)
	}
	describe(t, p.a.sibling(record.VolumeID{10}), Description{Name: "twin", Size: p.size, Unwritten: true, // which needs no base
		Continues: &Origin{Volume: clone, Number: 1, Time: time.Now(), SameName: true}})
	p.must(nil, errors.Join(remove(clone), remove(volumeID)))
}
