package main

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"time"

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

// momentFormat includes the zone, because local times repeat when daylight saving ends.
const momentFormat = "2006-01-02 15:04:05 MST"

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

func archiveStatusCommand() *cli.Command {
	return &cli.Command{
		Name:      "status",
		Usage:     "how far the archive is, volume by volume",
		UsageText: "blockrepl archive status [options]",
		Description: `Shows for each of the server's volumes how current the archive is, and which moments it can
restore.

EXAMPLES:
   blockrepl archive status
` + archiveExits,
		Flags: adminFlags(),
		Action: func(c *cli.Context) error {
			if err := term.CheckArgs(c, 0, 0, ""); err != nil {
				return err
			}
			a, err := newAdmin(c)
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(c.Context, c.Duration("timeout"))
			defer cancel()
			s, err := a.Status(ctx)
			if err != nil {
				return err
			}
			return showArchives(c, &s)
		},
	}
}

// archiveTooLate is how long records or a base may be missing before `archive status` fails.
const archiveTooLate = time.Minute

func showArchives(c *cli.Context, s *client.Status) error {
	found := map[string]*client.ArchiveStatus{}
	late := 0
	t := term.NewTable(c.App.Writer)
	for i := range s.Volumes {
		v := &s.Volumes[i]
		if v.Archive == nil {
			continue
		}
		found[v.Name] = v.Archive
		t.Row(v.Name, archiveLag(v.Archive), archiveReach(v.Archive), archiveSender(v.Archive))
		if v.Archive.Failure != "" {
			t.Line("  ! " + v.Archive.Failure)
		}
		if !isArchived(v.Archive) {
			late++
		}
	}
	if c.Bool("json") {
		if err := term.PrintJSON(c.App.Writer, found); err != nil {
			return err
		}
	} else if t.Flush(); len(found) == 0 {
		return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("server %s sends no volume to an archive", s.Server), Next: "name one with [archive] url in its configuration, see docs/archive.md"}
	}
	if late > 0 {
		return term.QuietExit(term.ExitUnhealthy)
	}
	return nil
}

// isArchived reports whether a recent state of the volume is restorable, or soon will be.
func isArchived(a *client.ArchiveStatus) bool {
	return a.Unused || !a.BehindGap && max(a.LagSeconds, a.BaselessSeconds) <= archiveTooLate.Seconds()
}

func archiveLag(a *client.ArchiveStatus) string {
	switch {
	case a.Unused:
		return "nobody has written to it"
	case a.Unseen:
		return "this server has not yet read the archive"
	case a.Newest.IsZero():
		return "has nothing yet"
	case a.LagRecords > 0 && a.LagSeconds < 1:
		return "lacks the newest " + term.Count(a.LagRecords, "record")
	case a.LagRecords > 0:
		return fmt.Sprintf("%s behind, %s", term.HumanDuration(time.Duration(a.LagSeconds*float64(time.Second))), term.Count(a.LagRecords, "record"))
	case a.Oldest.IsZero() || a.BehindGap:
		return "has all records, but needs a new base"
	}
	return "has everything"
}

func archiveReach(a *client.ArchiveStatus) string {
	switch {
	case a.Unused || a.Unseen:
		return ""
	case a.Oldest.IsZero():
		return "cannot restore it before the first base is there"
	}
	return "back to " + a.Oldest.Local().Format(momentFormat)
}

func archiveSender(a *client.ArchiveStatus) string {
	switch {
	case a.Unused || a.Unseen:
		return ""
	case a.Sends:
		return "sent from here"
	}
	return "sent by another server"
}

func archiveListCommand() *cli.Command {
	return &cli.Command{
		Name:      "list",
		Usage:     "which volumes and moments an archive has",
		UsageText: "blockrepl archive list [VOLUME] [--from URL] [options]",
		Description: `Lists the volumes of an archive, and from when to when each can be restored. The server
that you ask reads it, with its own credentials.

EXAMPLES:
   blockrepl archive list
   blockrepl archive list vol0 --from 's3://backups/lab?endpoint=https://10.0.0.9:9000'
` + archiveExits,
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
	at := func(when time.Time) string { return when.Local().Format(momentFormat) }
	for _, v := range list.Volumes {
		switch {
		case len(v.Spans) > 0:
		case len(v.Missing) > 0:
			t.Row(v.Volume, term.HumanBytes(v.SizeBytes), "not whole")
		default:
			t.Row(v.Volume, term.HumanBytes(v.SizeBytes), "no base yet: nothing can be restored")
		}
		for _, s := range v.Spans {
			t.Row(v.Volume, term.HumanBytes(v.SizeBytes), at(s.First)+" to "+at(s.Last), fmt.Sprintf("numbers %d to %d", s.FirstNumber, s.LastNumber), term.Count(uint64(s.Bases), "base"), "in "+v.UUID[:min(8, len(v.UUID))])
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

func archiveVerifyCommand() *cli.Command {
	return &cli.Command{
		Name:      "verify",
		Usage:     "check that an archive has everything a restore needs",
		UsageText: "blockrepl archive verify VOLUME [--data] [--from URL] [options]",
		Description: `Checks that every object needed to restore any moment exists. --data also downloads each one
and verifies its checksum.

EXAMPLES:
   blockrepl archive verify vol0
   blockrepl archive verify vol0 --data
` + archiveExits,
		Flags: withTimeout(adminFlags(placeFlags(&cli.BoolFlag{Name: "data", Usage: "read and check everything"})...), 24*time.Hour),
		Action: func(c *cli.Context) error {
			if err := term.CheckArgs(c, 1, 1, "VOLUME"); err != nil {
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
			r, err := a.VerifyArchive(ctx, at, c.Args().First(), c.Bool("data"))
			if err != nil {
				return err
			}
			return showArchiveCheck(c, &r)
		},
	}
}

func showArchiveCheck(c *cli.Context, r *client.ArchiveCheck) error {
	if c.Bool("json") {
		if err := term.PrintJSON(c.App.Writer, r); err != nil {
			return err
		}
	} else {
		read := ""
		if r.ReadBytes > 0 {
			read = fmt.Sprintf("; %s were read", term.HumanBytes(r.ReadBytes))
		}
		fmt.Fprintf(c.App.Writer, "%s: %s, %s, %s%s\n", r.Volume, term.Count(uint64(r.Bases), "base"), term.Count(uint64(r.Chunks), "chunk"), term.Count(uint64(r.Records), "object")+" of records", read)
		for _, d := range r.Damage {
			fmt.Fprintln(c.App.Writer, "  ! "+d)
		}
	}
	if len(r.Damage) == 0 {
		return nil
	}
	return &term.Failure{Code: term.ExitUnhealthy, Err: fmt.Errorf("the archive of %s is not whole", r.Volume), Next: "the next base makes the newest state whole again; older moments may be lost"}
}
