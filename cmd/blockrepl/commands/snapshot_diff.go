package commands

import (
	"fmt"
	"io"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

func init() { register("snapshot", 60, snapshotDiffCommand) }

func snapshotDiffCommand() *cli.Command {
	return &cli.Command{
		Name:      "diff",
		Usage:     "list what changed between two snapshots of a volume",
		UsageText: "blockrepl snapshot diff VOLUME@NAME [VOLUME@NAME] [--json]",
		Description: `Prints the ranges of VOLUME, in bytes, that were written between two snapshots. With one
snapshot, it prints the ranges written since that snapshot. The volume's data is not read, so a
range may have been rewritten with the same bytes. Space added by a resize counts as changed.

A NAME can also be a time, as for rollback. Then the snapshots around it are compared.

EXAMPLES:
   blockrepl snapshot diff vol0@monday vol0@tuesday
   blockrepl snapshot diff vol0@monday --json | jq .bytes

EXIT STATUS:
   0 done   1 an error, as no such snapshot   2 wrong usage   6 the server does not answer`,
		Flags:  adminFlags(),
		Action: adminAction(arguments{1, 2, "one or two snapshots, as VOLUME@NAME"}, snapshotDiff),
	}
}

func snapshotDiff(c *cli.Context, a *client.Client) error {
	volume, from, err := cutSnapshot(c, c.Args().First())
	if err != nil {
		return err
	}
	to := c.Args().Get(1)
	if other, name, ok := strings.Cut(to, "@"); ok && (other == "" || other == volume) {
		to = name
	} else if ok {
		return term.Usagef("snapshot diff: %s is no snapshot of %s; only those of one volume can be compared", to, volume)
	}
	if to == volume && !strings.Contains(c.Args().Get(1), "@") { // as in zfs, the volume stands for its present state
		to = ""
	}
	var q client.DiffRequest
	if q.From, err = localMoment(from); err != nil {
		return err
	}
	if q.To, err = localMoment(to); err != nil {
		return err
	}
	return command(c, a.Diff, volume, q, printDiff)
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
