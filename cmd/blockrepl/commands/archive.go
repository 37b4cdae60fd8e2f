package commands

import (
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

const archiveExits = `
EXIT STATUS:
   0 done   1 an error   2 wrong usage   3 refused, or the archive does not answer
   4 something is missing or damaged, or the archive falls behind   6 the server does not answer`

func archiveCommand() *cli.Command {
	return &cli.Command{
		Name:      "archive",
		Usage:     "look at the volumes' archive outside the cluster",
		UsageText: "blockrepl archive status | list [VOLUME] | verify VOLUME | wait VOLUME | drill VOLUME",
		Description: `With an [archive] in the configuration, the servers send all records of their volumes there, and
each day the content. "blockrepl restore" makes a volume again as it was at any moment.
See docs/archive.md.
` + archiveExits,
		Subcommands: []*cli.Command{archiveStatusCommand(), archiveListCommand(), archiveVerifyCommand(), archiveWaitCommand(), archiveDrillCommand()},
		Action: func(c *cli.Context) error {
			switch word := c.Args().First(); word {
			case "":
				return term.Usagef("archive: wants status, list, verify, wait or drill; see `blockrepl archive --help`")
			case "restore":
				return term.Usagef("archive: no command \"restore\"; to make a volume from an archive: blockrepl restore VOLUME")
			default:
				return term.Usagef("archive: no command %q%s", word, term.DidYouMean(word, []string{"status", "list", "verify", "wait", "drill"}))
			}
		},
	}
}

// placeFlags returns the flags that select an archive other than the configured one.
func placeFlags(more ...cli.Flag) []cli.Flag {
	return append([]cli.Flag{
		&cli.StringFlag{Name: "from", Usage: "the archive at `URL`: file:///path or s3://bucket/prefix?endpoint=https://host (default: the server's own)"},
		&cli.StringFlag{Name: "key", Usage: "its key is in `FILE` on the server's host (default: the server's own)"},
	}, more...)
}

func placeOf(c *cli.Context) (p client.ArchivePlace, err error) {
	p = client.ArchivePlace{URL: c.String("from"), Key: c.String("key")}
	if p.Key != "" && !filepath.IsAbs(p.Key) {
		return p, term.Usagef("--key %q: want an absolute path on the server's host", p.Key)
	}
	return p, nil
}
