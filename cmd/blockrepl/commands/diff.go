package commands

import (
	"fmt"
	"io"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

func diffCommand() *cli.Command {
	return &cli.Command{
		Name:      "diff",
		Usage:     "list what changed between two snapshots of a volume",
		UsageText: "blockrepl diff VOLUME BOOKMARK [BOOKMARK] [--json]",
		Description: `Prints the ranges of VOLUME, in bytes, that were written between two snapshots; with one, those
written since. The volume's data is not read, so a range may hold the same again. What the
volume has grown by counts as changed.

A BOOKMARK can also be a time, as for rollback. Then the snapshots around it are compared.

EXAMPLES:
   blockrepl diff vol0 monday tuesday
   blockrepl diff vol0 monday --json | jq .bytes

EXIT STATUS:
   0 done   1 an error, as no such snapshot   2 wrong usage   6 the server does not answer`,
		Flags: adminFlags(),
		Action: func(c *cli.Context) error {
			if err := term.CheckArgs(c, 2, 3, "VOLUME and one or two snapshots"); err != nil {
				return err
			}
			a, err := newAdmin(c)
			if err != nil {
				return err
			}
			var r client.DiffReport
			var q client.DiffRequest
			if q.From, err = localMoment(c.Args().Get(1)); err != nil {
				return err
			}
			if q.To, err = localMoment(c.Args().Get(2)); err != nil {
				return err
			}
			return command(c, a.Diff, c.Args().First(), q, &r, func(w io.Writer) { printDiff(w, &r) })
		},
	}
}

func printDiff(w io.Writer, r *client.DiffReport) {
	span := fmt.Sprintf("since %s (%s)", r.From.Name, client.FormatTime(r.From.Time))
	if r.To.Name != "" {
		span = fmt.Sprintf("between %s (%s) and %s (%s)", r.From.Name, client.FormatTime(r.From.Time), r.To.Name, client.FormatTime(r.To.Time))
	}
	if len(r.Extents) == 0 {
		fmt.Fprintf(w, "%s was not written %s\n", r.Volume, span)
		return
	}
	fmt.Fprintf(w, "%s of %s changed %s, in %s:\n", units.Bytes(r.Bytes), r.Volume, span, term.Count(uint64(len(r.Extents)), "range"))
	fmt.Fprintf(w, "%16s %16s\n", "offset", "length")
	for _, x := range r.Extents {
		fmt.Fprintf(w, "%16d %16d\n", x.Offset, x.Length)
	}
}
