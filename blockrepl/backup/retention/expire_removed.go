package retention

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
)

// Comes from: the servers, with the setting keep_removed, or a Pruner. Does: decides whether the backups of a removed
// volume have expired, and whether anybody still needs them (rule H4). Goes to: remove.go.

// ErrNotExpired means that a volume exists, or was removed too recently for its backups to expire.
var ErrNotExpired = errors.New("the backups have not expired")

// Expiry deletes the backups of removed volumes.
type Expiry struct {
	// Keep.Removed says when the backups expire. Keep.Needed adds the needs that the catalog does not show.
	Keep    Keep
	Catalog *inventory.CatalogReader
	DryRun  bool
}

// Expire deletes all backups of a's volume if it was removed at least Keep.Removed ago. now is the host's time. It returns
// ErrNotExpired or a *NeededError if the backups must stay.
func (x *Expiry) Expire(ctx context.Context, a *archive.Archive, now time.Time) (Usage, error) {
	// The first check takes no lock, so that backups which stay needed for long cost no writes.
	if err := x.check(ctx, a, now, now); err != nil {
		return Usage{}, err
	}
	if x.DryRun {
		return UsageOf(ctx, a)
	}
	return removeIf(ctx, a, newPrunerName(), func(storeNow time.Time) error { return x.check(ctx, a, now, storeNow) })
}

func (x *Expiry) check(ctx context.Context, a *archive.Archive, now, storeNow time.Time) error {
	d, err := a.Description(ctx)
	if err != nil {
		return err
	}
	if d.Removed.IsZero() || now.Sub(d.Removed) < x.Keep.Removed {
		return ErrNotExpired
	}
	stamps, err := inventory.DescriptionStamps(ctx, a.Store)
	if err != nil {
		return err
	}
	if !x.Keep.MayHaveExpired(stamps[a.Volume.String()], storeNow) {
		return ErrNotExpired
	}
	needs, err := x.Keep.needs(ctx, a, storeNow)
	if err != nil {
		return err
	}
	c, err := x.Catalog.Read(ctx, a.Store, a.Key)
	if err != nil {
		return err
	}
	if err := c.DamageForKey(); err != nil {
		return fmt.Errorf("a volume that cannot be read may depend on these backups: %w", err)
	}
	described, err := Needs(ctx, c, a)
	if err != nil {
		return err
	}
	described = withoutLapsed(described, Keep{Age: max(x.Keep.Age, x.Keep.Removed)}, storeNow)
	return refuseFor(a, slices.Concat(needs, described, replacedBy(c, a)), d.Name, x.Keep.Elsewhere)
}

// MayHaveExpired reports whether a description is old enough for the backups of a removed volume to expire. The store
// must have held the description unchanged for the whole time, so neither a server with a wrong clock nor a thief who
// dates a removal back can shorten that time.
func (k Keep) MayHaveExpired(described inventory.Stamp, now time.Time) bool {
	return k.Removed > 0 && described != inventory.Stamp{} && now.Sub(time.Unix(0, described.Time)) >= k.Removed
}

// replacedBy returns the volumes of lost clusters that count as ended only because a's volume has taken their place.
// Without a's description, a restore of all volumes would bring them back with their outdated content.
func replacedBy(c *inventory.Catalog, a *archive.Archive) (list []Need) {
	var without *terms.History
	for _, e := range c.Entries {
		if _, replaced := c.History.ReplacedBy(e.Volume); !replaced {
			continue
		}
		if without == nil {
			without = c.History.Without(a.Volume)
		}
		if without.InForce(e.Volume) {
			list = append(list, Need{Volume: e.Volume, Name: e.Name, cluster: e.Cluster, replaced: true})
		}
	}
	return list
}
