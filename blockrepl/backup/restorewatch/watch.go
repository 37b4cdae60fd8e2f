// Package restorewatch starts a restore job, watches it, and formats its report. The commands of blockrepl and of the CSI
// driver share it, so that both print the same report and end with the same errors. It needs only the admin API.
//
//	watch.go  starts the job, and asks about it until it ends
//	words.go  the lines of the report, and the error with which a command ends; pure
package restorewatch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

const (
	// pollMin and pollMax bound the pause between two requests for a restore job's state.
	pollMin, pollMax = 20 * time.Millisecond, time.Second
	// pollWait is the timeout of one request for a restore job's state.
	pollWait = 20 * time.Second
	// progressWait is the timeout of one request for its progress.
	progressWait = 3 * time.Second
	// silenceMax is how long the server may fail to report on the job, for example because it restarts.
	silenceMax = time.Minute
)

// Watcher runs one restore command.
type Watcher struct {
	Admin   *client.Client
	Request client.RestoreJobRequest
	// Out gets the report, and Warnings the warnings.
	Out, Warnings io.Writer
	// Cancel is the command line that the messages suggest for canceling a job, without the job's id.
	Cancel string
	// Progress, if not nil, gets the job's progress after each poll. It gets nil before further lines are printed, so that
	// a terminal can erase its progress line.
	Progress func(*client.WorkStatus)

	printed map[int]bool // the volumes whose outcome was printed, by index in the job
}

// Run starts the restore job, or joins a running job with the same request, and prints each volume's outcome as it
// becomes known. It returns the job's last known state, and an error unless every chosen volume is restored or exists
// already. If ctx ends, the job continues on the servers. The state is nil if the job could not be started.
func (w *Watcher) Run(ctx context.Context) (*client.RestoreJob, error) {
	job, err := w.Admin.StartRestoreJob(ctx, w.Request)
	if err != nil && ctx.Err() != nil && !w.Request.DryRun && !client.IsRefusal(err) {
		return nil, &client.CommandError{Code: client.CodeTimeout, Text: "backup restore: interrupted",
			Next: "if the request has arrived, the server continues to plan it and starts the job; see blockrepl jobs; to stop it: " + w.Cancel}
	}
	if err != nil {
		return nil, err
	}
	w.printStart(&job)
	w.printOutcomes(&job)
	lost := w.watch(ctx, &job)
	for i := range job.Volumes {
		if v := &job.Volumes[i]; v.Outcome == "" {
			v.Outcome = client.RestoreUnfinished
		}
	}
	w.printSummary(&job)
	goesOn := fmt.Sprintf("the job %s continues on the servers; the same command watches it again; to stop it: %s %[1]s", job.ID, w.Cancel)
	switch {
	case job.State != client.RestoreJobRunning:
		return &job, failureOf(&job, &w.Request)
	case ctx.Err() != nil:
		return &job, &client.CommandError{Code: client.CodeTimeout, Text: "backup restore: interrupted", Next: goesOn}
	}
	if e, ok := errors.AsType[*client.NoAnswerError](lost); ok {
		lost = errors.New(e.Err.Error()) // Drop the error's type, because the job has started even if this request has not reached the server.
		return &job, &client.NoAnswerError{Addr: e.Addr, Command: true, Err: lost, Next: goesOn}
	}
	return &job, &client.CommandError{Code: client.CodeTimeout, Text: "backup restore: the outcome is unknown: " + lost.Error(),
		Next: "see " + finding.Run("jobs").Text + "; the same command watches the job again, or restores what is missing"}
}

// watch polls the server and updates job, until the job or ctx ends. It returns the last error if the server stops
// reporting on the job.
func (w *Watcher) watch(ctx context.Context, job *client.RestoreJob) error {
	heard := time.Now()
	pause := time.Duration(0)
	defer w.show(nil)
	for job.State == client.RestoreJobRunning {
		pause = backoff.Between(pollMin, pollMax).Next(pause)
		if !clock.Sleep(ctx, pause) {
			return ctx.Err()
		}
		question, cancel := context.WithTimeout(ctx, pollWait)
		now, err := w.Admin.RestoreJob(question, job.ID)
		cancel()
		if e, ok := errors.AsType[*client.CommandError](err); ok && e.Code == client.CodeNotFound || err != nil && time.Since(heard) > silenceMax {
			return err
		}
		if err != nil {
			continue
		}
		now.Joined = job.Joined
		*job = now
		heard = time.Now()
		work := w.workOf(ctx, job)
		w.show(nil)
		w.printOutcomes(job)
		w.show(work)
	}
	return nil
}

// printOutcomes prints the volumes that have got an outcome since the last call.
func (w *Watcher) printOutcomes(job *client.RestoreJob) {
	if w.printed == nil {
		w.printed = map[int]bool{}
	}
	for i := range job.Volumes {
		if v := &job.Volumes[i]; v.Outcome != "" && !w.printed[i] {
			w.printed[i] = true
			printVolume(w.Out, v)
		}
	}
}

func (w *Watcher) show(work *client.WorkStatus) {
	if w.Progress != nil {
		w.Progress(work)
	}
}

// workOf returns the job's progress from the list of all servers' background jobs. It returns nil if nobody wants that, or
// no server runs the job now.
func (w *Watcher) workOf(ctx context.Context, job *client.RestoreJob) *client.WorkStatus {
	if w.Progress == nil || job.State != client.RestoreJobRunning {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, progressWait)
	defer cancel()
	nearest := *w.Admin
	nearest.Server = ""
	list, _ := nearest.Jobs(ctx, false) // the next poll reports a failing server
	for _, j := range list.Jobs {
		if j.Kind == client.RestoreJobKind && j.Server == job.Server && strings.HasPrefix(j.Detail, "job "+job.ID) {
			return &client.WorkStatus{DoneBytes: j.DoneBytes, TotalBytes: j.TotalBytes, LeftSeconds: j.LeftSeconds, Waits: j.Obstacle}
		}
	}
	return nil
}
