package commands

import (
	"context"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

func backupStatusCommand() *cli.Command {
	return &cli.Command{
		Name:      "status",
		Usage:     "show how current the backup of each volume is",
		UsageText: "blockrepl backup status [options]",
		Description: `Shows for each of the server's volumes how current the archive is, and which moments it can
restore.

EXAMPLES:
   blockrepl backup status
` + backupExits,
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

// archiveTooLate is how long records or a base may be missing before `backup status` fails.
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
	} else if len(found) > 0 {
		t.Flush()
	} else {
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
	return "back to " + client.FormatTime(a.Oldest)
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
