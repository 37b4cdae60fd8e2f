package commands

import (
	"context"
	"fmt"
	"io"
	"sync"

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
	line := &restoreProgress{admin: a, out: c.App.Writer, terminal: c.App.ErrWriter}
	if c.Bool("json") {
		line.out = io.Discard
	}
	w := restorewatch.Watcher{Admin: a, Out: line, Warnings: c.App.ErrWriter, Cancel: finding.Run("backup restore", "--cancel").Text, Seen: line.note, Request: request}
	stop := pollProgress(ctx, c.App.ErrWriter, line.show)
	job, err := w.Run(ctx)
	stop()
	if job != nil && c.Bool("json") {
		if err := term.PrintJSON(c.App.Writer, job); err != nil {
			return err
		}
	}
	return err
}

// restoreProgress keeps a progress line on the terminal, below the report that a restore job is printing.
type restoreProgress struct {
	admin         *client.Client
	out, terminal io.Writer

	mu    sync.Mutex // guards the fields below, and the output
	job   client.RestoreJob
	shown bool
}

func (p *restoreProgress) note(job *client.RestoreJob) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.job = client.RestoreJob{ID: job.ID, Server: job.Server}
}

// Write prints text from the job's report, after erasing the progress line.
func (p *restoreProgress) Write(text []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.shown {
		fmt.Fprint(p.terminal, eraseLine)
		p.shown = false
	}
	return p.out.Write(text)
}

func (p *restoreProgress) show(ctx context.Context) {
	list, _ := atServer(p.admin, "", "").Jobs(ctx, false) // ignore errors; restorewatch.Watcher reports a failing server
	p.mu.Lock()
	defer p.mu.Unlock()
	work := restorewatch.Work(&list, &p.job)
	if work == nil {
		return
	}
	text := workText(&client.WorkStatus{What: "restore", DoneBytes: work.DoneBytes, TotalBytes: work.TotalBytes, LeftSeconds: work.LeftSeconds})
	if work.Obstacle != "" {
		text += "; for its last obstacle see: " + finding.Run("jobs").Text
	}
	fmt.Fprint(p.terminal, eraseLine+text)
	p.shown = true
}

func cancelRestores(c *cli.Context, a *client.Client) error {
	for _, name := range []string{"at", "source", "archive", "as-of", "cluster", "volumes-only"} {
		if c.IsSet(name) {
			return term.Usagef("backup restore: --cancel takes the ids of jobs, which `%v` lists, and no --%s", finding.Run("jobs"), name)
		}
	}
	q := client.CancelRestoreJobsRequest{IDs: c.Args().Slice(), NoMajority: c.Bool("no-majority"), DryRun: c.Bool("dry-run")}
	var r client.CancelRestoreJobsReport
	return clusterCommand(c, a.CancelRestoreJobs, q, &r, func(w io.Writer) { restorewatch.PrintCanceled(w, &r, q.DryRun) })
}
