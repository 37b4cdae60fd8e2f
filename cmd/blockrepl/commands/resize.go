package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/urfave/cli/v2"
)

func init() { register("volume", 50, resizeCommand) }

func resizeCommand() *cli.Command {
	return &cli.Command{
		Name:      "resize",
		Usage:     "make a volume larger",
		UsageText: "blockrepl volume resize VOLUME SIZE [--admin ADDR] [--dry-run] [--ignore-space] [--no-majority]",
		Description: `Gives VOLUME a new SIZE, such as 2GiB, on all its servers. Devices of "blockrepl attach" grow
within seconds, mounted or not; other clients must attach again. The server that you ask
disconnects those of its clients that have the export option "reconnects", so that they see the
new size. Then grow the file system (resize2fs, xfs_growfs).

No volume can shrink. The command is refused if an image cannot grow so far: enlarge block
devices on all servers first. Without --ignore-space it is also refused if a file system lacks
the space. A member that is absent and out of sync grows when it returns, provided that a
majority runs. You need --no-majority if any other member does not answer, or if an absent
member's image is a block device, because a copy fails if its device is too small.

EXAMPLES:
   blockrepl volume resize vol0 2GiB

EXIT STATUS:
   0 done   1 an error   2 not a size   3 refused, the message may name the flag
   6 the server does not answer`,
		Flags: append(adminFlags(),
			dryRunFlag(),
			ignoreSpaceFlag(), noMajorityFlag()),
		Action: adminAction(exactly("VOLUME", "SIZE"), resize),
	}
}

func resize(c *cli.Context, a *client.Client) error {
	size, err := config.ParseSize(c.Args().Get(1))
	if err := cmp.Or(err, size.CheckVolume()); err != nil {
		return term.Usagef("volume resize: %w", err)
	}
	grow := func(ctx context.Context, volume string, q client.ResizeRequest) (client.ResizeReport, error) {
		r, err := a.Resize(ctx, volume, q)
		if err == nil && !q.DryRun {
			// Only a server of 0.5.0 and a limited door, which runs no operation, still have connections to close.
			_, _ = a.Reconnect(ctx, client.ReconnectRequest{Volume: volume, SizeBytes: r.SizeBytes}) // ignore errors, because the resize has succeeded either way
		}
		return r, err
	}
	var r client.ResizeReport
	q := client.ResizeRequest{SizeBytes: int64(size), Force: forced(c, "ignore-space", "no-majority"), DryRun: c.Bool("dry-run")}
	q.IgnoreSpace = only(c, "ignore-space", q.Force)
	q.NoMajority = only(c, "no-majority", q.Force)
	return command(c, grow, c.Args().First(), q, &r, func(w io.Writer) {
		defer warnOverpromised(w, r.Overpromised)
		if c.Bool("dry-run") {
			fmt.Fprintf(w, "%s would have %s\n", c.Args().First(), size)
			warn(w, r.Warning)
			return
		}
		fmt.Fprintf(w, "%s has %s now; devices of `blockrepl attach` grow within seconds, other clients must attach again\n", c.Args().First(), size)
		if r.Warning != "" {
			fmt.Fprintln(w, "warning: it was resized although", r.Warning)
		}
	})
}
