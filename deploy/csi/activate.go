package main

import (
	"context"
	"fmt"
	"io"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
)

// Comes from: the command activate. Does: has the servers activate standbys. Goes to: commands.go, which prints the objects.

func (c *command) activate(ctx context.Context) error {
	if c.all == (len(c.args) > 0) {
		return fmt.Errorf("%w: activate needs volumes, or --all; see blockrepl-csi activate --help", errUsage)
	}
	limited, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	r, err := c.admin.Activate(limited, client.ActivateRequest{Volumes: c.args, All: c.all, IgnoreArchive: c.ignoreArchive, AcceptLoss: c.acceptLoss, DryRun: c.dryRun})
	if err == nil {
		printActivations(c.text(), &r, c.dryRun)
		if err = c.printJSON(r); err == nil {
			err = activationFailure(&r, c.dryRun)
		}
	}
	return c.printAfter(ctx, fromServers(err))
}

func printActivations(w io.Writer, r *client.ActivateReport, dryRun bool) {
	verb := "activated"
	if dryRun {
		verb = "would activate"
	}
	for _, v := range r.Volumes {
		state := fmt.Sprintf("its source's state of %s, number %d", client.FormatTime(v.Time), v.Number)
		if v.SourceUUID == v.UUID {
			state = "its own content"
		}
		switch {
		case v.Outcome == client.OutcomeUnknown:
			fmt.Fprintf(w, "%s may be active: %s\n", v.Volume, v.Failure)
		case v.Failure != "":
			fmt.Fprintf(w, "%s is not active: %s\n", v.Volume, v.Failure)
		case v.Skipped != "":
			fmt.Fprintf(w, "%s stays a standby, because %s; if you need it: blockrepl-csi activate %[1]s\n", v.Volume, v.Skipped)
		case v.Already:
			fmt.Fprintf(w, "%s is active already; it began with %s\n", v.Volume, state)
		default:
			fmt.Fprintf(w, "%s %s with %s\n", verb, v.Volume, state)
		}
		if v.Incomplete != "" && v.Failure == "" {
			fmt.Fprintf(w, "  %s\n", wording.ActivationWarning(v))
		}
	}
	for _, warning := range append(r.Settings.Troubles(), r.Warnings...) {
		fmt.Fprintln(w, "warning: "+warning)
	}
}

// activationFailure returns an error unless every selected volume is active. It is a refusal only if nothing has changed.
func activationFailure(r *client.ActivateReport, dryRun bool) error {
	failed := 0
	code := client.CodeRefused
	for _, v := range r.Volumes {
		if v.Failure != "" {
			failed++
		}
		activated := v.Failure == "" && v.Skipped == "" && !v.Already && !dryRun
		if activated || v.Outcome == client.OutcomeUnknown || v.Outcome == client.OutcomeIncomplete {
			code = client.CodeIncomplete
		}
	}
	if failed == 0 {
		return nil
	}
	return &client.CommandError{Code: code, Text: fmt.Sprintf("the activation has failed for %d of %d volumes", failed, len(r.Volumes)), Next: "remove the cause, and repeat the command"}
}
