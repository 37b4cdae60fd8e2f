package main

import (
	"cmp"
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
		Usage:     "compare a server's image with the other copies",
		UsageText: "blockrepl verify VOLUME [--admin ADDR] [--repair] [--from SERVER]",
		Description: `Compares the image of the server that you ask with the master's, while both keep serving.
The master compares its own with a slave's, and a server without a copy has every slave
compared. Each reads its whole image; only hashes and differing blocks travel. The answer
lists what differs, in blocks of 64 KiB, at most 64 ranges.

Where two images differ, all copies vote, and the answer names the damaged side. --repair
corrects only the sectors in which this server is outvoted. A volume with two copies has no
majority: there --repair on the slave copies from the master, so check the files first.
--repair --from SERVER copies from that server, whatever the other copies hold.

"blockrepl status" names the damage, also after a restart, until a later verify finds the
image equal or repairs it, or the server is resynced. Until then no handover picks that
server, and no drain or balance moves the volume.

EXAMPLES:
   blockrepl verify vol0 --server b
   blockrepl verify vol0 --server b --repair

EXIT STATUS:
   0 equal (or repaired)   4 they differ   1 an error   3 refused   6 the server does not answer`,
		Flags: withTimeout(adminFlags(
			&cli.BoolFlag{Name: "repair", Usage: "correct the sectors in which this server is outvoted"},
			&cli.StringFlag{Name: "from", Usage: "compare with `SERVER`; with --repair its bytes win without a vote"},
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
	request := client.VerifyRequest{Repair: c.Bool("repair"), From: c.String("from")}
	stop := showProgress(c, a, volume)
	defer stop()
	err = command(c, a.Verify, volume, request, &r, func(w io.Writer) {
		stop()
		showVerify(w, &r)
		for i := range r.Others {
			showVerify(w, &r.Others[i])
		}
	})
	if err != nil || r.DifferentBytes == 0 || r.Repaired {
		return err
	}
	// A server that takes no vote sends neither a reason nor advice.
	return &term.Failure{Code: term.ExitUnhealthy, Err: fmt.Errorf("verify %s: %s", volume, cmp.Or(r.Reason, "the images differ")),
		Next: cmp.Or(r.Next, "verify the other slaves too, and check the files through each server; repair this one only if the master's are whole")}
}

func showVerify(w io.Writer, r *client.VerifyReport) {
	outcome, whose := "differ", ""
	if r.Repaired {
		outcome = "differed and were copied"
	} else if r.RepairedBytes > 0 {
		outcome = "differed; " + units.Bytes(r.RepairedBytes) + " were corrected"
	}
	if r.Server != "" {
		whose = " of server " + r.Server
	}
	fmt.Fprintf(w, "%s: %s%s compared with server %s, %s %s\n", r.Volume, units.Bytes(r.ComparedBytes), whose, r.Source, units.Bytes(r.DifferentBytes), outcome)
	for _, x := range r.Different {
		fmt.Fprintf(w, "  %d bytes at %d\n", x.Length, x.Offset)
	}
}
