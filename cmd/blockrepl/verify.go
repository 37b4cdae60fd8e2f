package main

import (
	"fmt"
	"io"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

func verifyCommand() *cli.Command {
	return &cli.Command{
		Name:      "verify",
		Usage:     "compare a server's image with the master's",
		UsageText: "blockrepl verify VOLUME [--admin ADDR] [--repair]",
		Description: `Compares the image of the server that you ask, a slave, with the master's, while both go on
serving. Each reads its whole image; only hashes travel. The answer lists what differs, in
blocks of 64 KiB, at most 64 ranges.

--repair copies what differs from the master. That is right if this server's image is the
damaged one. With three servers, ask both slaves without it first: if both differ, the
master's image may be the damaged one. Then promote a slave that is in sync, and repair the
old master. "blockrepl journal show" has the last writes.

"blockrepl status" names the damage, also after a restart, until a later verify finds the
image equal or repairs it, or the server is resynced.

EXAMPLES:
   blockrepl verify vol0 --admin 127.0.0.1:10821

EXIT STATUS:
   0 equal (or repaired)   4 they differ   1 an error   3 refused   6 the server does not answer`,
		Flags: withTimeout(adminFlags(
			&cli.BoolFlag{Name: "repair", Usage: "copy what differs from the master"},
		), 24*time.Hour),
		Action: verify,
	}
}

func verify(c *cli.Context) error {
	if err := term.CheckArgs(c, 1, 1, "VOLUME"); err != nil {
		return err
	}
	a, err := newAdmin(c)
	if err != nil {
		return err
	}
	volume := c.Args().First()
	var r client.VerifyReport
	request := client.VerifyRequest{Repair: c.Bool("repair")}
	stop := showProgress(c, a, volume)
	defer stop()
	err = command(c, a.Verify, volume, request, &r, func(w io.Writer) {
		stop()
		outcome := "differ"
		if r.Repaired {
			outcome = "differed and were copied"
		}
		fmt.Fprintf(w, "%s: %s compared with server %s, %s %s\n", volume, units.Bytes(r.ComparedBytes), r.Source, units.Bytes(r.DifferentBytes), outcome)
		for _, x := range r.Different {
			fmt.Fprintf(w, "  %d bytes at %d\n", x.Length, x.Offset)
		}
	})
	if err != nil || r.DifferentBytes == 0 || r.Repaired {
		return err
	}
	return &term.Failure{Code: term.ExitUnhealthy, Err: fmt.Errorf("verify %s: the images differ", volume), Next: "check the files on a client, which come from the master; if they are whole, type the same command with --repair"}
}
