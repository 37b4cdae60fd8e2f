package commands

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/backup/restorejob"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

// findRestored reports whether the volume to restore exists, like findVolume. It fails if lost servers block the
// restore. A dry run treats the volume as absent instead, so that the operator can see what the archive has before
// giving those servers up.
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
