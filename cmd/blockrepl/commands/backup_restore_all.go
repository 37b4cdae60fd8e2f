package commands

import (
	"fmt"
	"io"

	"github.com/blockrepl/blockrepl/blockrepl/backup/restorewatch"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/urfave/cli/v2"
)

// Comes from: backup restore with --all, --with-snapshots or --cancel. Does: starts a restore job and watches it, or
// cancels jobs. Goes to: package restorewatch for the report, and package restorejob on the servers.

func runRestoreJob(c *cli.Context, a *client.Client, request client.RestoreJobRequest) error {
	ctx, cancel := untilTimeout(c)
	defer cancel()
	w := restorewatch.Watcher{Admin: a, Out: c.App.Writer, Warnings: c.App.ErrWriter, Cancel: finding.Run("backup restore", "--cancel").Text, Request: request}
	if c.Bool("json") {
		w.Out = io.Discard
	}
	if term.IsTerminal(c.App.ErrWriter) {
		w.Progress = func(work *client.WorkStatus) { fmt.Fprint(c.App.ErrWriter, eraseLine+restoreProgress(work)) }
	}
	job, err := w.Run(ctx)
	if job != nil && c.Bool("json") {
		if err := term.PrintJSON(c.App.Writer, job); err != nil {
			return err
		}
	}
	return err
}

// restoreProgress returns the progress line of a restore job, or "" for nil.
func restoreProgress(work *client.WorkStatus) string {
	if work == nil {
		return ""
	}
	text := workText(&client.WorkStatus{What: "restore", DoneBytes: work.DoneBytes, TotalBytes: work.TotalBytes, LeftSeconds: work.LeftSeconds})
	if work.Waits != "" {
		text += "; for its last obstacle see: " + finding.Run("jobs").Text
	}
	return text
}

func cancelRestores(c *cli.Context, a *client.Client) error {
	for _, name := range []string{"at", "source", "archive", "as-of", "cluster", "volumes-only"} {
		if c.IsSet(name) {
			return term.Usagef("backup restore: --cancel takes the ids of jobs, which `%v` lists, and no --%s", finding.Run("jobs"), name)
		}
	}
	q := client.CancelRestoreJobsRequest{IDs: c.Args().Slice(), NoMajority: c.Bool("no-majority"), DryRun: c.Bool("dry-run")}
	return clusterCommand(c, a.CancelRestoreJobs, q, func(w io.Writer, r *client.CancelRestoreJobsReport) { restorewatch.PrintCanceled(w, r, q.DryRun) })
}
