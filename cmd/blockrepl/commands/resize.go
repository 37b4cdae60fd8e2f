package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/urfave/cli/v2"
)

func init() { register("volume", 50, resizeCommand) }

func resizeCommand() *cli.Command {
	return &cli.Command{
		Name:      "resize",
		Usage:     "make a volume larger",
		UsageText: "blockrepl volume resize VOLUME [+]SIZE [--admin ADDR] [--dry-run] [--ignore-space] [--no-majority] [--reconnect]",
		Description: `Gives VOLUME a new SIZE, such as 2GiB, on all its servers. Devices of "blockrepl attach" grow
within seconds, mounted or not; other clients keep the old size until they attach again. Then
grow the file system, with resize2fs or xfs_growfs.

To grow the disk of a running VM, type the command on the VM's host with --reconnect, read from
the disk in the guest, and type "virsh blockresize". A VM with the export option "reconnects"
does not need the flag.

+SIZE adds SIZE to the present size. The servers get the sum, so a repeated request grows the
volume once. If the outcome is unknown, the error names the command that is safe to repeat.

No volume can shrink. The command is refused if an image cannot grow so far: enlarge block
devices on all servers first. Without --ignore-space it is also refused if a file system lacks
the space. A member that is absent and out of sync grows when it returns, provided that a
majority runs. You need --no-majority if any other member does not answer, or if an absent
member's image is a block device, because a copy fails if its device is too small.

EXAMPLES:
   blockrepl volume resize vol0 2GiB
   blockrepl volume resize vol0 +10G
   blockrepl volume resize vm1 40GiB --reconnect

EXIT STATUS:
   0 done   1 an error   2 not a size   3 refused, the message may name the flag
   6 the server does not answer`,
		Flags: append(adminFlags(),
			dryRunFlag(),
			ignoreSpaceFlag(), noMajorityFlag(),
			&cli.BoolFlag{Name: "reconnect", Usage: "make this server's QEMUs connect again; one without reconnect-delay gets I/O errors"}),
		Action: adminAction(exactly("VOLUME", "SIZE"), resize),
	}
}

func resize(c *cli.Context, a *client.Client) error {
	text, adds := strings.CutPrefix(c.Args().Get(1), "+")
	size, err := config.ParseSize(text)
	if err == nil && adds && size <= units.VolumeMax { // a larger size could overflow, and is refused below
		v, err := askOnce(c, a.GetVolume, c.Args().First())
		if err != nil {
			return err
		}
		size += config.Size(*cmp.Or(v.SizeBytes, new(int64)))
		a = a.ByID(v.UUID)
	}
	if err := cmp.Or(err, size.CheckVolume()); err != nil {
		return term.Usagef("volume resize: %w", err)
	}
	var closed client.ReconnectReport
	grow := func(ctx context.Context, volume string, q client.ResizeRequest) (client.ResizeReport, error) {
		r, err := a.Resize(ctx, volume, q)
		if adds && !q.DryRun && client.OutcomeOf(err) == client.OutcomeUnknown {
			f := asFailure(err)
			next := fmt.Sprintf("the volume may have grown; do not add %s again, but type: %v", text, finding.Run("volume resize", volume, size.String()))
			return r, &client.CommandError{Text: f.Err.Error(), Code: client.CodeTimeout, Next: next, NoServer: f.Code == term.ExitUnreachable}
		}
		if err != nil || q.DryRun {
			return r, err
		}
		// Without the flag, only a limited door, which runs no operation, still has connections to close.
		closed, err = a.Reconnect(ctx, client.ReconnectRequest{Volume: volume, SizeBytes: r.SizeBytes, QEMU: c.Bool("reconnect")})
		if err != nil && c.Bool("reconnect") {
			return r, fmt.Errorf("%s has grown, but its VM may have the old size: %w; type `%v --reconnect`", volume, err, finding.Run("volume resize", volume, size.String()))
		}
		return r, nil
	}
	q := client.ResizeRequest{SizeBytes: int64(size), DryRun: c.Bool("dry-run")}
	q.IgnoreSpace = c.Bool("ignore-space")
	q.NoMajority = c.Bool("no-majority")
	return command(c, grow, c.Args().First(), q, func(w io.Writer, r *client.ResizeReport) {
		defer warnOverpromised(w, r.Overpromised)
		if c.Bool("dry-run") {
			fmt.Fprintf(w, "%s would have %s\n", c.Args().First(), size)
			warn(w, r.Warning)
			return
		}
		fmt.Fprintf(w, "%s has %s now; devices of `blockrepl attach` grow within seconds, other clients must attach again\n", c.Args().First(), size)
		switch {
		case closed.Connections > 0:
		case c.Bool("reconnect"):
			fmt.Fprintln(w, "--reconnect has closed no connection, because no QEMU on this server's host has the old size open")
		default:
			fmt.Fprintf(w, "for a running VM that has reconnect-delay, and lacks the export option `reconnects`, type on its host: %v --reconnect\n", finding.Run("volume resize", c.Args().First(), size.String()))
		}
		fmt.Fprintln(w, "QEMU connects again with its next request: read from the disk in the guest, then type `virsh blockresize`")
		if r.Warning != "" {
			fmt.Fprintln(w, "warning: it was resized although", r.Warning)
		}
	})
}
