package commands

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

func backupListCommand() *cli.Command {
	return &cli.Command{
		Name:      "list",
		Usage:     "list the volumes and moments that can be restored",
		UsageText: "blockrepl backup list [VOLUME] [--archive URL] [options]",
		Description: `Lists the volumes of an archive, and from when to when each can be restored. The server
that you ask reads it, with its own credentials.

EXAMPLES:
   blockrepl backup list
   blockrepl backup list vol0 --archive 's3://backups/lab?endpoint=https://10.0.0.9:9000'
` + backupExits,
		Flags: withTimeout(adminFlags(placeFlags()...), 10*time.Minute),
		Action: func(c *cli.Context) error {
			if err := term.CheckArgs(c, 0, 1, "VOLUME"); err != nil {
				return err
			}
			at, err := placeOf(c)
			if err != nil {
				return err
			}
			a, err := newAdmin(c)
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(c.Context, c.Duration("timeout"))
			defer cancel()
			list, err := a.Archives(ctx, at, c.Args().First())
			if err != nil {
				return err
			}
			if c.Bool("json") {
				return term.PrintJSON(c.App.Writer, list)
			}
			printArchives(c.App.Writer, &list)
			return nil
		},
	}
}

func printArchives(w io.Writer, list *client.ArchiveList) {
	if len(list.Volumes) == 0 {
		fmt.Fprintf(w, "%s has no volumes\n", list.Archive)
	}
	t := term.NewTable(w)
	at := client.FormatTime
	for _, v := range list.Volumes {
		switch {
		case len(v.Spans) > 0:
		case len(v.Missing) > 0:
			t.Row(v.Volume, units.Bytes(v.SizeBytes), "not whole")
		default:
			t.Row(v.Volume, units.Bytes(v.SizeBytes), "no base yet: nothing can be restored")
		}
		for _, s := range v.Spans {
			t.Row(v.Volume, units.Bytes(v.SizeBytes), at(s.First)+" to "+at(s.Last), fmt.Sprintf("numbers %d to %d", s.FirstNumber, s.LastNumber), term.Count(uint64(s.Bases), "base"), "in "+v.UUID[:min(8, len(v.UUID))])
		}
		for _, m := range v.Missing {
			t.Line("  ! missing: " + m)
		}
	}
	t.Flush()
	if list.Damaged != "" {
		fmt.Fprintln(w, "! "+list.Damaged)
	}
}
