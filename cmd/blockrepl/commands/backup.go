package commands

import (
	"errors"
	"path/filepath"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

// archiveFlags returns the flags that select an archive other than the configured one.
func archiveFlags(more ...cli.Flag) []cli.Flag {
	return append([]cli.Flag{
		&cli.StringFlag{Name: "archive", Usage: "the archive at `URL`: file:///path or s3://bucket/prefix?endpoint=https://host (default: the server's own)"},
		keyFlag(),
		asOfFlag(),
	}, more...)
}

func keyFlag() cli.Flag {
	return &cli.StringFlag{Name: "key", Usage: "its key is in `FILE` on the server's host (default: the server's own)"}
}

func asOfFlag() cli.Flag {
	return &cli.StringFlag{Name: "as-of", Usage: "read a bucket with versioning as it was at `TIME`, before its objects were deleted or overwritten"}
}

// asOfTime returns the time of the flag --as-of, or zero without the flag.
func asOfTime(c *cli.Context) (time.Time, error) {
	if !c.IsSet("as-of") {
		return time.Time{}, nil
	}
	at, err := client.ParseAsOf(c.String("as-of"), time.Now())
	if err != nil {
		return at, term.Usagef("%s: %w", commandName(c), err)
	}
	return at, nil
}

func archiveOf(c *cli.Context) (p client.ArchivePlace, err error) {
	p = client.ArchivePlace{URL: c.String("archive"), Key: c.String("key")}
	if p.Key != "" && !filepath.IsAbs(p.Key) {
		return p, term.Usagef("--key %q: want an absolute path on the server's host", p.Key)
	}
	p.AsOf, err = asOfTime(c)
	return p, err
}

// refusedVolumes returns the error for a command that could not handle n of its volumes, or nil if n is 0. done is a
// participle, such as "activated". If changed is set and this is not a dry run, the command has changed something else,
// so the error is marked as incomplete.
func refusedVolumes(c *cli.Context, n int, done string, changed bool) error {
	f := &term.Failure{Code: term.ExitRefused, Err: errors.New(term.Count(uint64(n), "volume") + " cannot be " + done), Next: "remove the cause, and repeat the command"}
	switch {
	case n == 0:
		return nil
	case changed && !c.Bool("dry-run"):
		return afterChange(f)
	case c.Bool("json"):
		return term.QuietExit(term.ExitRefused)
	}
	return f
}
