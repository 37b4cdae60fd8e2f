package commands

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

func backupWaitCommand() *cli.Command {
	return &cli.Command{
		Name:      "wait",
		Usage:     "wait until an archive has everything written until now",
		UsageText: "blockrepl backup wait VOLUME [options]",
		Description: `Returns when everything written to VOLUME so far can be restored from the archive, with its
options and named snapshots. Use it before you switch a cluster off: stop the clients first,
so that they flush their caches.

EXAMPLES:
   blockrepl backup wait vol0
   blockrepl backup wait vol0 --timeout 10m
` + backupExits,
		Flags:  withTimeout(adminFlags(), 24*time.Hour),
		Action: adminAction(oneVolume, archiveWait),
	}
}

// archiveAsk is the polling interval.
const archivePoll = time.Second

func archiveWait(c *cli.Context, a *client.Client) error {
	ctx, cancel := untilTimeout(c)
	defer cancel()
	volume := c.Args().First()
	leader, err := masterStatus(ctx, a, volume)
	for err == nil && leader.Master == "" { // a blank copy has answered, which knows of no write
		if !clock.Sleep(ctx, archivePoll) {
			return stillLacks(volume, &client.ArchiveStatus{Failure: "the server does not know its master"})
		}
		leader, err = masterStatus(ctx, a, volume)
	}
	if err != nil {
		return err
	}
	upto, master := leader.Last, leader.Master // covers every acknowledged write
	var seen *client.ArchiveStatus
	for {
		s, err := a.Status(ctx)
		if err != nil && ctx.Err() == nil {
			return err
		}
		if err == nil {
			v := s.Volume(volume)
			if lacks := v == nil || v.Archive == nil; lacks && a.Server == "" && s.Server != master {
				a.Server = master // the first server has no copy
				continue
			} else if lacks {
				return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("server %s does not send %s to an archive, nor stands by for it", s.Server, volume), Next: "see blockrepl status " + volume + ", and docs/archive.md"}
			}
			seen = v.Archive
			if seen.LeftOut != "" {
				return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("%s is not archived: %s", volume, seen.LeftOut), Next: "see blockrepl volume show " + volume}
			}
			if seen.HasAll(upto) {
				return showWaited(c, volume, seen)
			}
		}
		if !clock.Sleep(ctx, archivePoll) {
			return stillLacks(volume, seen)
		}
	}
}

// masterStatus returns the status of a volume as its master sees it.
func masterStatus(ctx context.Context, a *client.Client, volume string) (*client.VolumeStatus, error) {
	list, err := a.Volumes(ctx)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(list.Volumes, func(v client.VolumeLine) bool { return v.Name == volume })
	if i < 0 {
		var names []string
		for _, v := range list.Volumes {
			names = append(names, v.Name)
		}
		cluster, _ := a.ClusterStatus(ctx, "") // it only improves the error
		return nil, cmp.Or(cannotKnow(&cluster, volume), noVolume("the cluster", volume, names))
	}
	s, err := atServer(a, list.Volumes[i].Master, a.UUID).Status(ctx)
	if err != nil {
		return nil, err
	}
	v := s.Volume(volume)
	if v == nil {
		return nil, noVolume("server "+s.Server, volume, nil)
	}
	return v, nil
}

func showWaited(c *cli.Context, volume string, a *client.ArchiveStatus) error {
	if c.Bool("json") {
		return term.PrintJSON(c.App.Writer, a)
	}
	if a.Unused {
		_, err := fmt.Fprintf(c.App.Writer, "nobody has written to %s, and the archive need not have it\n", volume)
		return err
	}
	_, err := fmt.Fprintf(c.App.Writer, "%s can be restored from the archive as it is at number %d, %s\n", volume, a.Number, client.FormatTime(a.Newest))
	return err
}

func stillLacks(volume string, a *client.ArchiveStatus) error {
	why := ""
	if a != nil && a.Failure != "" {
		why = ": " + a.Failure
	}
	return &term.Failure{Code: term.ExitUnhealthy, Err: fmt.Errorf("backup wait: the archive does not yet have all of %s%s", volume, why), Next: "look at blockrepl backup status, and type the same command again"}
}
