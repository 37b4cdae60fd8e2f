package commands

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

func init() { register("backup", 40, backupVerifyCommand) }

func backupVerifyCommand() *cli.Command {
	return &cli.Command{
		Name:      "verify",
		Usage:     "check that an archive has everything a restore needs",
		UsageText: "blockrepl backup verify VOLUME [--read-data] [--archive URL] [options]",
		Description: `Checks that every object needed to restore any moment or named snapshot exists, and is not
in a storage class that cannot be read, such as Glacier. --read-data downloads each one and
verifies its checksum.

EXAMPLES:
   blockrepl backup verify vol0
   blockrepl backup verify vol0 --read-data
` + backupExits,
		Flags: withTimeout(adminFlags(archiveFlags(&cli.BoolFlag{Name: "read-data", Usage: "read and check everything"})...), 24*time.Hour),
		Action: queryAction(oneVolume, func(ctx context.Context, c *cli.Context, a *client.Client) error {
			at, err := archiveOf(c)
			if err != nil {
				return err
			}
			r, err := a.VerifyArchive(ctx, at, c.Args().First(), c.Bool("read-data"))
			if err != nil {
				return err
			}
			return showArchiveCheck(c, &r)
		}),
	}
}

func showArchiveCheck(c *cli.Context, r *client.ArchiveCheck) error {
	err := output(c, r, func(w io.Writer) {
		read := ""
		if r.Snapshots > 0 {
			read = ", " + term.Count(uint64(r.Snapshots), "snapshot")
		}
		if r.ReadBytes > 0 {
			read += fmt.Sprintf("; %s were read", units.Bytes(r.ReadBytes))
		}
		fmt.Fprintf(w, "%s: %s, %s, %s%s\n", r.Volume, term.Count(uint64(r.Bases), "base"), term.Count(uint64(r.Chunks), "chunk"), term.Count(uint64(r.Records), "object")+" of records", read)
		for _, d := range r.Damage {
			fmt.Fprintln(w, "  ! "+d)
		}
		if r.Tampering != "" {
			fmt.Fprintln(w, "  ! "+r.Tampering)
		}
	})
	if err != nil || len(r.Damage) == 0 {
		return err
	}
	if r.Bases == 0 {
		return &term.Failure{Code: term.ExitUnhealthy, Err: fmt.Errorf("the archive has no base (full backup) of %s", r.Volume), Next: "if the volume exists, its servers make one; wait for it: blockrepl backup wait " + r.Volume}
	}
	return &term.Failure{Code: term.ExitUnhealthy, Err: fmt.Errorf("the archive of %s is not whole: some of its objects are missing or damaged", r.Volume), Next: "the next base (full backup) makes the newest state restorable again; older moments may be lost"}
}
