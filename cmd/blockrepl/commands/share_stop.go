package commands

import (
	"fmt"
	"io"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/urfave/cli/v2"
)

func init() {
	register("share", 53, shareStopCommand)
	register("share", 56, shareStartCommand)
}

func shareStopCommand() *cli.Command {
	return &cli.Command{
		Name:      "stop",
		Usage:     "stop serving a share, for a repair or a rollback",
		UsageText: "blockrepl share stop VOLUME [--disconnect]",
		Description: `Returns when the gateway has let go of the volume, which you can then attach or roll back. The
share keeps its address, serial, secret and reservations. Refused while clients are connected to
the share, or may be waiting for it.

EXAMPLES:
   blockrepl share stop files
` + volumeExits,
		Flags:  withTimeout(adminFlags(disconnectFlag(), noMajorityFlag(), dryRunFlag()), shareTimeout),
		Action: adminAction(oneVolume, shareStop),
	}
}

func shareStartCommand() *cli.Command {
	return &cli.Command{
		Name:      "start",
		Usage:     "serve a stopped share again",
		UsageText: "blockrepl share start VOLUME [--clients-stopped]",
		Description: `Waits until a gateway serves the share. Refused while a client is attached to the volume. If the
volume has changed since the stop, first unmount and log out on all clients, also suspended ones,
and then add --clients-stopped.

EXAMPLES:
   blockrepl share start files
` + volumeExits,
		Flags: withTimeout(adminFlags(clientsStoppedFlag(), &cli.BoolFlag{Name: "no-wait", Usage: "return without waiting for the result"},
			noMajorityFlag(), dryRunFlag()), shareTimeout),
		Action: adminAction(oneVolume, shareStart),
	}
}

func shareStop(c *cli.Context, a *client.Client) error {
	q := client.StopShareRequest{Disconnect: c.Bool("disconnect"), NoMajority: c.Bool("no-majority"), DryRun: c.Bool("dry-run")}
	return command(c, a.StopShare, c.Args().First(), q, func(w io.Writer, r *client.ShareReport) {
		verb := would(c, "is stopped", "would be stopped")
		if r.Already {
			verb = "is stopped already"
		}
		fmt.Fprintf(w, "share %s %s; to serve it again: %v\n", r.Volume, verb, finding.Run("share start", r.Volume))
	})
}

func shareStart(c *cli.Context, a *client.Client) error {
	q := client.StartShareRequest{ClientsStopped: c.Bool("clients-stopped"), NoWait: c.Bool("no-wait"), NoMajority: c.Bool("no-majority"), DryRun: c.Bool("dry-run")}
	return command(c, a.StartShare, c.Args().First(), q, func(w io.Writer, r *client.ShareReport) {
		switch {
		case r.Already:
			fmt.Fprintf(w, "share %s is started already: %s\n", r.Volume, shareFact(&r.ShareStatus))
		case q.DryRun:
			fmt.Fprintf(w, "share %s would be started\n", r.Volume)
		default:
			fmt.Fprintf(w, "share %s is started: %s\n", r.Volume, shareFact(&r.ShareStatus))
		}
	})
}
