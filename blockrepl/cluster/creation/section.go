package creation

import (
	"context"
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: a [[volume]] section of the configuration that leaves the choice of servers to the cluster. Does: creates
// the volume as `volume create` would, unless the cluster's directory has ever had its name (rule N8).

var errUnheard = errors.New("a majority of the servers has not answered yet, and one of those servers may already have the volume")

// CreateOnce creates the volume of a [[volume]] section, unless the directory has or has had a volume of that name. It
// returns nil in both cases. Every server with that section calls it, and the claim (lock) on the name lets only one of
// them create the volume.
func (c *Creator) CreateOnce(ctx context.Context, o volume.Options) error {
	d := c.Lifecycle.Directory
	if !d.AwaitPeers(ctx) || !d.Merged() {
		return errUnheard
	}
	if _, had := d.Metadata().Former(o.Name); had || len(d.Metadata().Holders(o.Name)) > 0 {
		return nil
	}
	_, err := c.CreateVolume(ctx, o, false)
	if errors.Is(err, lifecycle.ErrExists) {
		return nil
	}
	return err
}
