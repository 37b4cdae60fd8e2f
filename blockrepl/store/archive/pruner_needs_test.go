package archive

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// descriptionListings is a Store that counts the listings of all descriptions.
type descriptionListings struct {
	Store
	count int
}

func (s *descriptionListings) List(ctx context.Context, dir, after string, visit func(Object) error) error {
	if dir == descriptionsDir {
		s.count++
	}
	return s.Store.List(ctx, dir, after, visit)
}

func TestPrunerReadsTheCatalogOnceForAGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &descriptionListings{Store: newMemoryStore()}
		var order []*Entry
		for i := range byte(groupVolumes + 2) {
			order = append(order, &Entry{Description: Description{Volume: record.VolumeID{1, i}}})
		}
		g := newGroupedNeeds(order)
		for i, e := range order {
			want := 1 + i/groupVolumes
			if i == len(order)-1 {
				time.Sleep(groupFor) // virtual time
				want++
			}
			if _, err := g.of(t.Context(), &Archive{Store: s, Volume: e.Volume}, time.Now()); err != nil || s.count != want {
				t.Fatalf("volume %d: got %d listings, %v; want %d", i, s.count, err, want)
			}
		}
	})
}

func TestPrunerSparesAPinThatADescriptionReplacesWithinAGroup(t *testing.T) {
	p := newPrunable(t)
	first := record.VolumeID{8}
	g := newGroupedNeeds([]*Entry{{Description: Description{Volume: first}}, {Description: Description{Volume: volumeID}}})
	pin := p.pin(p.planOldest(p.m))
	p.must(g.of(t.Context(), p.a.sibling(first), time.Now()))
	p.describeClone(time.Time{})
	pin.Release()
	if err := (&Pruner{Store: p.m, Age: oneDay, needs: g}).pruneBackups(t.Context(), p.a, new(Pruned)); err != nil || !p.hasOldest() {
		t.Errorf("got %v, want that the clone's state stays", err)
	}
}

func TestPrunerListsNoDescriptionsForARecentlyRemovedVolume(t *testing.T) {
	p := newPrunable(t)
	p.markRemoved(time.Now())
	c, err := ReadCatalog(t.Context(), p.m, nil)
	p.must(nil, err)
	s := &descriptionListings{Store: p.m}
	if r := (&Pruner{Store: s, Removed: oneDay}).Prune(t.Context(), c.Entries)[0]; r.Err != nil || r.Skipped == "" || s.count > 0 {
		t.Errorf("got %+v after %d listings", r, s.count)
	}
}
