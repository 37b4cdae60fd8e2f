package commands

import (
	"fmt"
	"io"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/urfave/cli/v2"
)

func init() { register("volume", 100, volumeRemoveCommand) }

func volumeRemoveCommand() *cli.Command {
	return &cli.Command{
		Name:      "remove",
		Usage:     "take a volume out of service",
		UsageText: "blockrepl volume remove VOLUME [--yes] [--disconnect] [--no-majority] [--accept-loss]\n   blockrepl volume remove VOLUME --copy SERVER",
		Description: `Removes VOLUME while its servers run, and its name is free at once. What it held is
kept for seven days, in which "blockrepl volume undelete" brings it back; then the space is
free. A block device keeps its content until something else is written to it. A server that
is away removes VOLUME when it is back. A server that lacks space deletes its copy earlier.

On a terminal it asks for the volume's name; elsewhere it needs --yes. It refuses while
clients are attached, unless --disconnect sends them away. --no-majority gives up a volume
whose servers do not answer: if they return, they keep it for seven days.

VOLUME~UUID deletes a removed volume for good. A script needs --accept-loss for that, and
also if VOLUME has a held snapshot, or if all its disks are nearly full.

EXAMPLES:
   blockrepl volume remove vol1
   blockrepl volume remove vol1 --yes --disconnect
   blockrepl volume remove vol1 --copy c
   blockrepl volume remove vol1~1a2b3c4d
` + volumeExits,
		Flags: adminFlags(
			yesFlag(), dryRunFlag(),
			disconnectFlag(), noMajorityFlag(),
			acceptLossFlag("snapshots, or data that exists nowhere else"),
			&cli.BoolFlag{Name: "as-platform", Usage: "pass on a user's order to Proxmox, whose snapshots go with the volume"},
			&cli.StringFlag{Name: "copy", Usage: "remove only the copy of `SERVER`, which no longer belongs to VOLUME"},
		),
		Action: adminAction(oneVolume, volumeRemove),
	}
}

func volumeRemove(c *cli.Context, a *client.Client) error {
	name := c.Args().First()
	if strings.Contains(name, "@") {
		return &term.Failure{Code: term.ExitError, Err: fmt.Errorf("volume remove: %s is no volume", name), Next: "to remove the snapshot: blockrepl snapshot remove " + name}
	}
	q := client.RemoveRequest{Copy: c.String("copy") != "", DryRun: c.Bool("dry-run"),
		Disconnect: c.Bool("disconnect"), NoMajority: c.Bool("no-majority"), AcceptLoss: c.Bool("accept-loss"), AsPlatform: c.Bool("as-platform")}
	is := would(c, "is", "would be")
	if server := c.String("copy"); server != "" {
		a.Server = server
		return command(c, a.Remove, name, q, func(w io.Writer, r *client.RemoveReport) {
			fmt.Fprintf(w, "the copy of %s on server %s %s removed\n", name, server, is)
		})
	}
	what := "removes"
	if strings.Contains(name, "~") {
		what = "deletes for good"
	}
	if err := confirm(c, fmt.Sprintf("This %s %s. Type its name to continue:", what, name), name); err != nil {
		return err
	}
	show := func(w io.Writer, r *client.RemoveReport) {
		if strings.Contains(name, "~") && r.KeptSeconds == 0 {
			fmt.Fprintf(w, "%s %s deleted for good\n", name, is)
			return
		}
		fmt.Fprintf(w, "%s %s removed", name, is)
		if r.KeptSeconds > 0 {
			fmt.Fprintf(w, "; to have it back within %s: %v", term.Retention(r.KeptSeconds), finding.Run("volume undelete", name))
		} else {
			fmt.Fprint(w, " for good, because it has no data to keep")
		}
		fmt.Fprintln(w)
		warn(w, r.Warning)
	}
	return acceptingLoss(c, name, func(accept bool) error {
		q.AcceptLoss = accept
		return command(c, a.Remove, name, q, show)
	})
}
