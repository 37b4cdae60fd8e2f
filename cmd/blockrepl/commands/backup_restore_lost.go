package commands

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/restorejob"
	"github.com/urfave/cli/v2"
)

// findRestored is findVolume for a restore, which is often typed after servers were lost. A dry run then still says
// what the archive has, so that the operator can look before giving anything up.
func findRestored(c *cli.Context, a *client.Client, volume string, dryRun bool) (bool, error) {
	ctx, cancel := context.WithTimeout(c.Context, findWait)
	defer cancel()
	s, err := a.ClusterStatus(ctx, "")
	if err != nil {
		return false, err
	}
	if err := restorejob.CheckLosses(&s, volume); err != nil && !dryRun {
		return false, err
	} else if err != nil {
		return false, nil
	}
	return findVolume(c, a, volume)
}
