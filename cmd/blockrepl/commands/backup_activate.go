package commands

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/restorewatch"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharetext"
	"github.com/urfave/cli/v2"
)

func init() {
	//fleet:skip backup activate: it needs a second cluster; TestSites plays two
	register("backup", 90, backupActivateCommand)
}

func backupActivateCommand() *cli.Command {
	return &cli.Command{
		Name:      "activate",
		Usage:     "let clients write to standbys",
		UsageText: "blockrepl backup activate VOLUME... | --all [--ignore-archive] [--accept-loss] [options]",
		Description: `A standby is a volume that follows the backups of a volume in another cluster, its source. Each
standby applies the remaining writes from the archive, if the archive answers, and becomes an
ordinary volume. The command prints which state of the source the volume holds. The command needs
neither the first site nor the archive. VOLUME may be a pattern. --all leaves out the standbys
whose source was removed or replaced, and stops following. After an interruption, repeat the
command.

The standbys first get the names that their sources have. If a volume has no standby, or none
under its name, the other standbys are activated and the command exits with 1. To activate a
standby under another name than its source's, give the first 8 digits of its UUID as VOLUME.

Nothing stops the clients of the first site: make sure that they are gone. For a planned switch,
stop them, type "blockrepl backup wait VOLUME" there, and activate here. Nothing is lost then.
If the source may have had a later state, the command says so, and still exits with 0.
With --json, "incomplete" has the reason, and "wrong_blocks" is set if blocks may be wrong too.

A volume is superseded once its standby was activated elsewhere. If you activate a superseded
volume with --accept-loss, it keeps its own content and accepts writes again. The volume that was
activated elsewhere is then superseded instead. You also need --accept-loss if the source has
another branch in the archive than the standby's, or if the standby may hold wrong blocks.

EXAMPLES:
   blockrepl backup activate --all --dry-run
   blockrepl backup activate --all
   blockrepl backup activate 'db-*'
` + volumeExits,
		Flags: withTimeout(adminFlags(dryRunFlag(),
			&cli.BoolFlag{Name: "all", Usage: "activate every standby"},
			&cli.BoolFlag{Name: "ignore-archive", Usage: "activate what the standby has now, without the rest of the archive"},
			&cli.BoolFlag{Name: "accept-loss", Usage: "keep the volume's own content, although it may be wrong, or its successor or another branch has written"},
		), 24*time.Hour),
		Action: adminAction(anyArguments, backupActivate),
	}
}

func backupActivate(c *cli.Context, a *client.Client) error {
	if c.Bool("all") == (c.NArg() > 0) {
		return term.Usagef("backup activate: want VOLUME, or --all")
	}
	q := client.ActivateRequest{Volumes: c.Args().Slice(), All: c.Bool("all"), IgnoreArchive: c.Bool("ignore-archive"), AcceptLoss: c.Bool("accept-loss"), DryRun: c.Bool("dry-run")}
	activate := func(ctx context.Context, _ string, q client.ActivateRequest) (client.ActivateReport, error) {
		watching, stop := context.WithCancel(ctx)
		var watcher sync.WaitGroup
		watcher.Go(func() { showCatchUp(watching, c, a) })
		defer watcher.Wait()
		defer stop()
		return a.Activate(ctx, q)
	}
	r, err := carryOut(c, activate, "", q, func(w io.Writer, r *client.ActivateReport) { printActivation(c, w, r) })
	if err != nil {
		return err
	}
	return activationFailure(c, r)
}

// activationFailure returns the error for a `backup activate` that failed for some volumes, or nil. The error is a
// refusal, which promises that nothing has changed, only if no volume has or may have become active, and no standby is
// missing.
func activationFailure(c *cli.Context, r *client.ActivateReport) error {
	failed := 0
	unknown := 0
	changed := false
	lacks := false
	for _, v := range r.Volumes {
		changed = changed || v.Failure+v.Skipped == "" && !v.Already
		lacks = lacks || v.Outcome == client.OutcomeIncomplete
		if v.Failure != "" {
			failed++
		}
		if v.Outcome == client.OutcomeUnknown {
			unknown++
		}
	}
	switch {
	case unknown > 0:
		text := "the outcome is unknown for " + term.Count(uint64(unknown), "volume")
		return &term.Failure{Code: term.ExitError, Err: &client.CommandError{Text: text, Code: client.CodeTimeout}, Next: "keep the first site's clients stopped, and repeat the command"}
	case lacks:
		text := term.Count(uint64(failed), "volume") + " cannot be activated"
		return &term.Failure{Code: term.ExitError, Err: &client.CommandError{Text: text, Code: client.CodeIncomplete}, Next: "remove the cause, and repeat the command"}
	}
	return refusedVolumes(c, failed, "activated", changed)
}

// catchUpEvery is the interval at which `backup activate` prints its progress.
const catchUpEvery = 10 * time.Second

// showCatchUp prints, until ctx ends, the progress of the standby volumes that are still applying writes from the
// archive.
func showCatchUp(ctx context.Context, c *cli.Context, a *client.Client) {
	for clock.Sleep(ctx, catchUpEvery) {
		list, _ := a.Jobs(ctx, false) // ignore errors; the activation request reports a failing server
		for _, j := range list.Jobs {
			if j.TotalBytes > 0 && (strings.HasPrefix(j.Kind, "standby") || j.Kind == "rollback") {
				fmt.Fprintf(c.App.ErrWriter, "%s: %s: %s of %s, %s left\n", j.Volume, j.Kind, units.Bytes(j.DoneBytes), units.Bytes(j.TotalBytes),
					term.HumanDuration(time.Duration(j.LeftSeconds*float64(time.Second))))
			}
		}
	}
}

func printActivation(c *cli.Context, w io.Writer, r *client.ActivateReport) {
	for _, v := range r.Volumes {
		moment := fmt.Sprintf("its source's state of %s, number %d", client.FormatTime(v.Time), v.Number)
		if v.SourceUUID == v.UUID {
			moment = "its own content"
		}
		switch {
		case v.Outcome == client.OutcomeUnknown:
			fmt.Fprintf(w, "%s may be active: %s\n", v.Volume, v.Failure)
		case v.Failure != "":
			fmt.Fprintf(w, "%s is not active: %s\n", v.Volume, v.Failure)
		case v.Skipped != "":
			fmt.Fprintf(w, "%s stays a standby, because %s; if you need it: %v\n", v.Volume, v.Skipped, finding.Run("backup activate", v.Volume))
		case v.Already:
			fmt.Fprintf(w, "%s is active already; it began with %s\n", v.Volume, moment)
		case c.Bool("dry-run") && v.SourceUUID != v.UUID && v.Incomplete == "":
			fmt.Fprintf(w, "would activate %s with %s, or a later one from the archive\n", v.Volume, moment)
		default:
			fmt.Fprintf(w, "%s %s with %s\n", would(c, "activated", "would activate"), v.Volume, moment)
		}
		if v.Incomplete != "" && v.Failure == "" {
			fmt.Fprintf(w, "  %s\n", wording.ActivationWarning(v))
		}
		if v.Share != nil && v.Failure == "" {
			fmt.Fprintf(w, "  %s\n", sharetext.Dormant(v.Share).Text)
		}
	}
	restorewatch.PrintSettings(w, w, r.Settings, c.Bool("dry-run"))
	warn(w, r.Warnings...)
}
