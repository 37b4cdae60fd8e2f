package commands

import (
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

func init() { register("volume", 90, initCommand) }

func initCommand() *cli.Command {
	return &cli.Command{
		Name:      "init",
		Usage:     "create a volume from one server's image",
		UsageText: "blockrepl volume init VOLUME --as-is | --zero | --from FILE [--raw] [--admin ADDR]",
		Description: `A configured volume is created by itself once all its servers are up, none has seen it, and their
images are empty. This command creates it from the image of the server that you ask: with what
the image holds (--as-is), empty (--zero, which destroys what it holds), or with the content of a
FILE or device on that host (--from). The other servers copy it, whatever they held.

It is refused if the volume exists on that server or on one that answers. Only --from also
fills a volume that exists, as long as no client has written to it.

The content must be a raw disk. A compressed file, or a format such as qcow2 or vmdk, is
refused with the command that converts it.

EXAMPLES:
   blockrepl volume init vol0 --as-is
   blockrepl volume init vol0 --from /srv/old-disk.img --admin unix:/run/blockrepl/admin.sock

EXIT STATUS:
   0 done   1 an error   2 none or several of the three were given   6 the server does not answer
   3 refused: the volume exists, or the content is no raw disk`,
		Flags: withTimeout(adminFlags(
			&cli.BoolFlag{Name: "as-is", Usage: "the volume holds what the server's image holds now"},
			&cli.BoolFlag{Name: "zero", Usage: "the volume is empty; what the image holds is destroyed"},
			&cli.StringFlag{Name: "from", Usage: "the volume holds what `FILE`, or a device, holds; the rest is empty"},
			&cli.BoolFlag{Name: "raw", Usage: "take the bytes as they are, even if they look compressed or like qcow2"},
			dryRunFlag(), ignoreSpaceFlag(),
		), 24*time.Hour),
		Action: adminAction(oneVolume, initVolume),
	}
}

func initVolume(c *cli.Context, a *client.Client) error {
	q, err := initRequest(c)
	if err != nil {
		return err
	}
	return command(c, withProgress(c, a, a.Init), c.Args().First(), q, func(w io.Writer, r *client.InitReport) {
		if r.Existed {
			fmt.Fprintf(w, would(c, "%s was empty, and now holds %s\n", "%s is empty, and would hold %s\n"), r.Volume, q.From)
			return
		}
		fmt.Fprintf(w, would(c, "%s was created with %s; the other servers copy it when they are there\n", "%s would be created with %s\n"), r.Volume, units.Bytes(r.SizeBytes))
	})
}

func initRequest(c *cli.Context) (client.InitRequest, error) {
	q := client.InitRequest{Raw: c.Bool("raw"), DryRun: c.Bool("dry-run"), IgnoreSpace: c.Bool("ignore-space")}
	given := 0
	for content, yes := range map[string]bool{client.InitKeep: c.Bool("as-is"), client.InitZero: c.Bool("zero"), client.InitCopy: c.IsSet("from")} {
		if yes {
			q.Content = content
			given++
		}
	}
	if given != 1 {
		return q, term.Usagef("volume init: choose what the volume will hold: --as-is, --zero or --from FILE")
	}
	if q.Content == client.InitCopy {
		q.From = c.String("from")
		if !filepath.IsAbs(q.From) {
			return q, term.Usagef("volume init: --from %q: want an absolute path on the server's host", q.From)
		}
	}
	return q, nil
}
