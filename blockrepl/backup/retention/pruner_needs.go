package retention

import (
	"context"
	"maps"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
)

// Comes from: a Pruner, for one volume after the other. Does: finds what other volumes need, with one reading of the catalog
// for many volumes, because each reading lists the whole archive. Goes to: prune.go.
//
// A restored volume or a clone releases its pin once its description names the state. So the descriptions are listed
// after each volume's pins, and the catalog is read again if that listing shows any change.

// catalogFor bounds the use of one reading of the catalog, because a listing does not show every change.
const catalogFor = 30 * time.Second

// describedNeeds supplies Keep.Needed to a Pruner.
type describedNeeds struct {
	catalogs *inventory.CatalogReader

	catalog *inventory.Catalog
	stamps  map[string]inventory.Stamp // of the descriptions, just before catalog was read
	read    time.Time
}

func newDescribedNeeds() *describedNeeds {
	return &describedNeeds{catalogs: inventory.NewCatalogReader(archive.NewHeartbeats(), inventory.EntryKept)}
}

// of returns the needs for a's volume that its pins do not show. The caller must have read those pins before.
func (n *describedNeeds) of(ctx context.Context, a *archive.Archive) ([]Need, error) {
	stamps, err := inventory.DescriptionStamps(ctx, a.Store)
	if err != nil {
		return nil, err
	}
	if !maps.Equal(stamps, n.stamps) || time.Since(n.read) >= catalogFor {
		catalog, err := n.catalogs.Read(ctx, a.Store, a.Key)
		if err != nil {
			return nil, err
		}
		n.catalog = catalog
		n.stamps = stamps
		n.read = time.Now()
	}
	if err := CheckVersions(ctx, n.catalog, a); err != nil {
		return nil, err
	}
	return Needs(ctx, n.catalog, a)
}
