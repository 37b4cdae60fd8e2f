package archive

import (
	"context"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a Pruner, for one volume after the other. Does: finds what other volumes need, with one reading of the catalog
// for many volumes, because each reading lists the whole archive. Goes to: pruner_plan.go.
//
// A restored volume or a clone releases its pin once its description names the state. So the pins of a group of volumes are
// read before the catalog, and count for as long as that catalog is used.

const (
	// groupVolumes is the number of volumes that share a reading of the catalog.
	groupVolumes = 64
	// groupFor bounds the use of that reading, because it misses a reader that both begins and ends later.
	groupFor = 30 * time.Second
)

// groupedNeeds supplies Keep.Needed to a Pruner.
type groupedNeeds struct {
	catalogs *CatalogReader
	order    []*Entry // the volumes in the order of their pruning

	readers map[record.VolumeID][]Need // has a key for each volume of the group
	catalog *Catalog
	read    time.Time
}

func newGroupedNeeds(order []*Entry) *groupedNeeds {
	return &groupedNeeds{catalogs: NewCatalogReader(NewHeartbeats(), EntryKept), order: order}
}

// of returns the needs for a's volume that its present pins may not show. The caller must have read those pins before.
func (g *groupedNeeds) of(ctx context.Context, a *Archive, storeNow time.Time) ([]Need, error) {
	if _, inGroup := g.readers[a.Volume]; !inGroup || time.Since(g.read) >= groupFor {
		if err := g.beginGroup(ctx, a, storeNow); err != nil {
			return nil, err
		}
	}
	if err := g.catalog.CheckVersions(ctx, a); err != nil {
		return nil, err
	}
	described, err := g.catalog.Needs(ctx, a)
	return slices.Concat(g.readers[a.Volume], described), err
}

// beginGroup reads the pins of the volumes that follow a's, and then the catalog.
func (g *groupedNeeds) beginGroup(ctx context.Context, a *Archive, storeNow time.Time) error {
	following := g.order[slices.IndexFunc(g.order, func(e *Entry) bool { return e.Volume == a.Volume })+1:]
	readers := map[record.VolumeID][]Need{}
	// An error only makes the group smaller. The volume that has caused it reports it in its own turn.
	_ = prefetch(ctx, following[:min(len(following), groupVolumes-1)], func(ctx context.Context, e *Entry) ([]Need, error) {
		needs, _, err := a.sibling(e.Volume).readerPins(ctx, storeNow)
		return needs, err
	}, func(e *Entry, needs []Need) error {
		readers[e.Volume] = needs
		return nil
	})
	catalog, err := g.catalogs.Read(ctx, a.Store, a.Key)
	if err != nil {
		return err
	}
	g.readers = readers
	g.catalog = catalog
	g.read = time.Now()
	return nil
}
