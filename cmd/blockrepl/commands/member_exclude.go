package commands

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

func init() { register("volume member", 30, memberExcludeCommand) }

func memberExcludeCommand() *cli.Command {
	return &cli.Command{
		Name:      "exclude",
		Usage:     "continue without a server that is away or slow",
		UsageText: "blockrepl volume member exclude VOLUME SERVER [--admin ADDR] [--no-majority | --undo]",
		Description: `Asks the master of VOLUME to stop waiting for SERVER, so that writes continue. SERVER stays a
member: when it is back, it catches up and is in sync again by itself. If it was only slow,
it must first keep up for 32 times peer_timeout (64 s), unless it is restarted gracefully.
--undo takes it back at once.

From then on SERVER lacks completed writes. Do not promote it before it is in sync again.
If it answers and is the last other copy in sync, a warning says that only the master holds
all of the data then.

--no-majority continues although too few members answer to record the exclusion. Then no server
can warn you later that SERVER lacks writes, and with on_degraded = majority SERVER might take
over by itself. Keep SERVER stopped until it can reach this master, unless SERVER lost its data.

EXAMPLES:
   blockrepl volume member exclude vol0 c
   blockrepl volume member exclude vol0 c --admin 127.0.0.1:10821
   blockrepl volume member exclude vol0 c --undo

EXIT STATUS:
   0 done   1 an error   3 refused, the message names the flag   6 the server does not answer`,
		Flags: adminFlags(
			noMajorityFlag(), dryRunFlag(),
			&cli.BoolFlag{Name: "undo", Usage: "take SERVER back as soon as it has caught up"},
		),
		Action: adminAction(exactly("VOLUME", "SERVER"), exclude),
	}
}

func exclude(c *cli.Context, a *client.Client) error {
	request := client.ForgetRequest{Server: c.Args().Get(1), NoMajority: c.Bool("no-majority"), Undo: c.Bool("undo"), DryRun: c.Bool("dry-run")}
	if request.NoMajority && request.Undo {
		return term.Usagef("--no-majority and --undo exclude each other")
	}
	return command(c, a.Forget, c.Args().First(), request, func(w io.Writer, r *client.ForgetReport) {
		if request.Undo {
			fmt.Fprintf(w, "%s %s taken back as soon as it has everything; in sync now: %s\n", request.Server, would(c, "is", "would be"), cmp.Or(strings.Join(r.InSync, " "), "unknown, see status"))
			return
		}
		if r.Waits != "" {
			fmt.Fprintf(w, "%s is excluded, but writes are still blocked: %s\n", request.Server, r.Waits)
		} else {
			fmt.Fprintf(w, "%s %s without %s; in sync: %s\n", c.Args().First(), would(c, "continues", "would continue"), request.Server, cmp.Or(strings.Join(r.InSync, " "), "unknown, see status"))
		}
		warn(w, r.Warning)
	})
}
