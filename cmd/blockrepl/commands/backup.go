package commands

import (
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

// placeFlags returns the flags that select an archive other than the configured one.
func placeFlags(more ...cli.Flag) []cli.Flag {
	return append([]cli.Flag{
		&cli.StringFlag{Name: "archive", Usage: "the archive at `URL`: file:///path or s3://bucket/prefix?endpoint=https://host (default: the server's own)"},
		keyFlag(),
	}, more...)
}

func keyFlag() cli.Flag {
	return &cli.StringFlag{Name: "key", Usage: "its key is in `FILE` on the server's host (default: the server's own)"}
}

func placeOf(c *cli.Context) (p client.ArchivePlace, err error) {
	p = client.ArchivePlace{URL: c.String("archive"), Key: c.String("key")}
	if p.Key != "" && !filepath.IsAbs(p.Key) {
		return p, term.Usagef("--key %q: want an absolute path on the server's host", p.Key)
	}
	return p, nil
}
