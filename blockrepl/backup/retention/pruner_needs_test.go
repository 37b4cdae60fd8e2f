package retention_test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/journal/record"
)

// descriptionListings is a Store that counts the listings of all descriptions.
type descriptionListings struct {
	objstore.Store
	count int
}

func (s *descriptionListings) List(ctx context.Context, dir, after string, visit func(objstore.Object) error) error {
	if dir == objstore.DescriptionsDir {
		s.count++
	}
	return s.Store.List(ctx, dir, after, visit)
}

func TestPrunerReadsAnUnchangedCatalogOnceForManyVolumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := storetest.NewMemoryStore()
		modeltest.Describe(t, &archive.Archive{Store: s, Volume: modeltest.VolumeID}, archive.Description{Name: "db", Size: 512})
		g := retention.NewDescribedNeeds()
		readings := map[*inventory.Catalog]bool{}
		for i := range 20 {
			_, err := g.Of(t.Context(), &archive.Archive{Store: s, Volume: modeltest.Numbered(i)})
			readings[g.Catalog()] = true
			if want := 1 + i/10; err != nil || len(readings) != want {
				t.Fatalf("volume %d: got %d readings, %v; want %d", i, len(readings), err, want)
			}
			time.Sleep(retention.CatalogFor / 10) // virtual time
		}
	})
}

func TestPrunerSparesAPinThatADescriptionReplacesBetweenTwoVolumes(t *testing.T) {
	p := modeltest.NewPrunable(t)
	g := retention.NewDescribedNeeds()
	p.Must(g.Of(t.Context(), p.Archive.Sibling(record.VolumeID{8})))
	pin := pin(p, planOldest(p, p.Memory))
	describeClone(p, time.Time{})
	pin.Release()
	pruner := &retention.Pruner{Store: p.Memory, Age: modeltest.OneDay}
	pruner.SetNeeds(g)
	if err := pruner.PruneBackups(t.Context(), p.Archive, new(retention.Pruned)); err != nil || !p.HasOldest() {
		t.Errorf("got %v, want that the clone's state stays", err)
	}
}

func TestPrunerListsNoDescriptionsForARecentlyRemovedVolume(t *testing.T) {
	p := modeltest.NewPrunable(t)
	markRemoved(p, time.Now())
	c, err := inventory.ReadCatalog(t.Context(), p.Memory, nil)
	p.Must(nil, err)
	s := &descriptionListings{Store: p.Memory}
	if r := (&retention.Pruner{Store: s, Removed: modeltest.OneDay}).Prune(t.Context(), c.Entries)[0]; r.Err != nil || r.Skipped == "" || s.count > 0 {
		t.Errorf("got %+v after %d listings", r, s.count)
	}
}

func TestPrunerListsNoDescriptionsUnlessABaseHasExpired(t *testing.T) {
	p := modeltest.NewPrunable(t)
	for _, expired := range []bool{true, false} {
		s := &descriptionListings{Store: p.Memory}
		pruner := retention.Begun(&retention.Pruner{Store: s, Age: 5 * modeltest.OneDay / 2})
		if err := pruner.PruneBackups(t.Context(), pruner.Archive(modeltest.VolumeID), new(retention.Pruned)); err != nil || (s.count > 0) != expired {
			t.Errorf("bases have expired: %v; got %d listings, %v", expired, s.count, err)
		}
	}
}

// chunkListings is a Store that calls before ahead of each listing of chunks.
type chunkListings struct {
	objstore.Store
	before func()
}

func (s chunkListings) List(ctx context.Context, dir, after string, visit func(objstore.Object) error) error {
	if strings.HasSuffix(dir, objstore.ChunksDir) {
		s.before()
	}
	return s.Store.List(ctx, dir, after, visit)
}

func TestPrunerSparesANeedThatBeginsWhileItListsTheGarbage(t *testing.T) {
	p := modeltest.NewPrunable(t)
	s := chunkListings{p.Memory, sync.OnceFunc(func() { describeClone(p, time.Time{}) })}
	pruner := retention.Begun(&retention.Pruner{Store: s, Age: modeltest.OneDay})
	p.Must(nil, pruner.PruneBackups(t.Context(), pruner.Archive(modeltest.VolumeID), new(retention.Pruned)))
	p.WantRestorable(p.Bases[0].At.Seq + 1)
}

func pin(p *modeltest.Prunable, plan *restore.Plan) *archive.Pin {
	p.T.Helper()
	pin, err := plan.Pin(p.T.Context(), testPinner)
	p.Must(nil, err)
	return pin
}
