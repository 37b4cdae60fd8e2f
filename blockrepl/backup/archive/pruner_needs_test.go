package archive

import (
	"context"
	"strings"
	"sync"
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

func TestPrunerReadsAnUnchangedCatalogOnceForManyVolumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemoryStore()
		describe(t, &Archive{Store: s, Volume: volumeID}, Description{Name: "db", Size: 512})
		g := newDescribedNeeds()
		readings := map[*Catalog]bool{}
		for i := range 20 {
			_, err := g.of(t.Context(), &Archive{Store: s, Volume: numbered(i)})
			readings[g.catalog] = true
			if want := 1 + i/10; err != nil || len(readings) != want {
				t.Fatalf("volume %d: got %d readings, %v; want %d", i, len(readings), err, want)
			}
			time.Sleep(catalogFor / 10) // virtual time
		}
	})
}

func TestPrunerSparesAPinThatADescriptionReplacesBetweenTwoVolumes(t *testing.T) {
	p := newPrunable(t)
	g := newDescribedNeeds()
	p.must(g.of(t.Context(), p.a.sibling(record.VolumeID{8})))
	pin := p.pin(p.planOldest(p.m))
	p.describeClone(time.Time{})
	pin.Release()
	pruner := &Pruner{Store: p.m, Age: oneDay}
	pruner.needs = g
	if err := pruner.pruneBackups(t.Context(), p.a, new(Pruned)); err != nil || !p.hasOldest() {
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

func TestPrunerListsNoDescriptionsUnlessABaseHasExpired(t *testing.T) {
	p := newPrunable(t)
	for _, expired := range []bool{true, false} {
		s := &descriptionListings{Store: p.m}
		pruner := begun(&Pruner{Store: s, Age: 5 * oneDay / 2})
		if err := pruner.pruneBackups(t.Context(), pruner.archive(volumeID), new(Pruned)); err != nil || (s.count > 0) != expired {
			t.Errorf("bases have expired: %v; got %d listings, %v", expired, s.count, err)
		}
	}
}

// chunkListings is a Store that calls before ahead of each listing of chunks.
type chunkListings struct {
	Store
	before func()
}

func (s chunkListings) List(ctx context.Context, dir, after string, visit func(Object) error) error {
	if strings.HasSuffix(dir, chunksDir) {
		s.before()
	}
	return s.Store.List(ctx, dir, after, visit)
}

func TestPrunerSparesANeedThatBeginsWhileItListsTheGarbage(t *testing.T) {
	p := newPrunable(t)
	s := chunkListings{p.m, sync.OnceFunc(func() { p.describeClone(time.Time{}) })}
	pruner := begun(&Pruner{Store: s, Age: oneDay})
	p.must(nil, pruner.pruneBackups(t.Context(), pruner.archive(volumeID), new(Pruned)))
	p.wantRestorable(p.bases[0].At.Seq + 1)
}

// begun returns p as Prune prepares it.
func begun(p *Pruner) *Pruner {
	p.needs = newDescribedNeeds()
	return p
}
