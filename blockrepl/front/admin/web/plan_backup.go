package web

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/backup/restorewatch"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// This file has the planners of the commands for a backup or a standby.

// planRestore plans a restore as a job of the servers, which continues if the page's process ends.
func planRestore(ctx context.Context, in *input, p *plan) error {
	q := client.RestoreJobRequest{Volume: in.newName(), SourceUUID: in.flag("source", in.text("source"))}
	if in.text("at") != "" {
		q.At = in.flag("at", in.moment())
	}
	q.Options = in.newOptions(option.Except(option.Image), p)
	q.IgnoreSpace = in.checked(ignoreSpace.Name)
	p.Command = in.command("backup restore", q.Volume)
	p.Result = link("volume", q.Volume)
	c := in.api.at("")
	job, err := dryRun(ctx, in, p, forCluster(c.StartRestoreJob), "", &q, &q.DryRun)
	if err != nil {
		return err
	}
	p.Warnings = append(p.Warnings, job.Warnings...)
	p.run = func(ctx context.Context, progress progressFunc) (any, error) { return runRestore(ctx, c, q, progress) }
	if job.Refusal != nil {
		return job.Refusal
	}
	for _, v := range job.Volumes {
		if v.Outcome == client.RestorePresent {
			return errors.New("the volume " + v.Volume + " exists, and was made from this backup; to restore the backup beside it, choose another name")
		}
	}
	if err := restoreFailure(&job); err != nil || !client.ValidSnapshot(q.At) {
		return err
	}
	// The id comes from a link, so it does not show that the user wants the older of two snapshots with that name.
	_, err = c.ResolveBackup(ctx, client.ResolveBackupRequest{Among: []string{q.SourceUUID}, At: q.At})
	if e, ok := errors.AsType[*client.CommandError](err); ok && e.Code == client.CodeNotFound { // only its id finds this backup
		return nil
	}
	return err
}

// runRestore starts a restore job, and reports its progress until it ends.
func runRestore(ctx context.Context, c *client.Client, q client.RestoreJobRequest, progress progressFunc) (*client.RestoreJob, error) {
	w := restorewatch.Watcher{Admin: c, Request: q, Out: io.Discard, Warnings: io.Discard, Cancel: "blockrepl backup restore --cancel"}
	w.Progress = func(work *client.WorkStatus) {
		if work != nil { // otherwise the page keeps showing the earlier progress
			progress(*work)
		}
	}
	job, err := w.Run(ctx)
	if job == nil {
		return nil, err
	}
	return job, cmp.Or(restoreFailure(job), err)
}

// restoreFailure returns the reason why the job cannot restore its volume, or nil.
func restoreFailure(job *client.RestoreJob) error {
	for _, v := range job.Volumes {
		if v.Outcome == client.RestoreFailed || v.Outcome == client.RestoreLeftOut {
			return &client.CommandError{Text: v.Reason, Next: v.Next, Code: v.Code}
		}
	}
	return nil
}

// planActivate plans the activation of the form's volume, or of all standbys if the form has no volume.
func planActivate(ctx context.Context, in *input, p *plan) error {
	q := client.ActivateRequest{All: in.Volume == nil, IgnoreArchive: in.checked(ignoreArchive.Name), AcceptLoss: in.checked("accept-loss")}
	if q.All {
		in.flags = append(in.flags, "--all")
	} else {
		q.Volumes = []string{in.Volume.Name}
	}
	p.Command = in.command("backup activate", q.Volumes...)
	p.Danger = "Nothing stops the clients of the first site. Make sure that they are gone, because what they write from now on never arrives here."
	activate := func(ctx context.Context, q client.ActivateRequest) (client.ActivateReport, error) {
		r, err := in.api.at("").Activate(ctx, q)
		if err == nil && !(q.DryRun && q.All) { // one standby that cannot be activated must not hold back the others
			err = activationFailure(&r)
		}
		return r, err
	}
	r, err := dryRun(ctx, in, p, forCluster(activate), "", &q, &q.DryRun)
	p.Warnings = append(r.Warnings, r.Settings.Troubles()...)
	return err
}

// activationFailure returns an error that names the volumes which are not active, or may not be. It returns nil if there
// are none.
func activationFailure(r *client.ActivateReport) error {
	var failures []string
	for _, v := range r.Volumes {
		switch {
		case v.Outcome == client.OutcomeUnknown:
			failures = append(failures, v.Volume+" may be active: "+v.Failure)
		case v.Failure != "":
			failures = append(failures, v.Volume+" is not active: "+v.Failure)
		}
	}
	if len(failures) > namesMax {
		failures = append(failures[:namesMax], count(len(failures)-namesMax, "more volume")+" failed too")
	}
	if len(failures) == 0 {
		return nil
	}
	return errors.New(strings.Join(failures, "; "))
}
