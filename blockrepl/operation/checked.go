package operation

import (
	"cmp"
	"context"
	"net/http"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Checked returns the Handler of an Adapter that only passes its request to CallChecked.
func Checked[Request, Report any](op Ref[Request, Report]) Handler {
	return Resource(func(ctx context.Context, in *Input, q Request) (Report, error) {
		return CallChecked(ctx, in.Host, op, in.At(), q)
	})
}

// CallChecked is like Call, but a report that describes a failure is an error too.
func CallChecked[Report, Request any](ctx context.Context, h *Host, op Ref[Request, Report], at At, q Request) (Report, error) {
	report, err := Call(ctx, h, op, at, q)
	if err != nil {
		return report, err
	}
	return report, errorIn(report, IsDryRun(&q))
}

// errorIn is FailureIn for a sender who does not get the report, so the error has what the sender needs of it.
func errorIn(report any, dryRun bool) error {
	e := FailureIn(report, dryRun)
	var causes []client.Cause
	var warnings []string
	switch r := report.(type) {
	case client.PromoteReport:
		if e != nil && r.Needs != "" {
			e.Needs, e.Cause = r.Needs, client.CauseNeedsOverride // a server of 0.5.0 gives no cause
		}
	case client.FollowReport:
		e, warnings = withSettings(e, r.Settings), slices.Clone(r.Warnings)
		for _, v := range r.Volumes {
			causes = append(causes, v.Cause)
		}
	case client.ActivateReport:
		e, warnings = withSettings(e, r.Settings), slices.Clone(r.Warnings)
		for _, v := range r.Volumes {
			causes = append(causes, v.Cause)
			if v.Warning() != "" {
				warnings = append(warnings, v.Volume+": "+v.Warning())
			}
		}
	}
	if e == nil {
		return nil
	}
	e.Cause = cmp.Or(e.Cause, cmp.Or(causes...))
	if slices.Contains(causes, client.CauseUnclassified) { // one such volume leaves the whole outcome open
		e.Cause = client.CauseUnclassified
	}
	for _, warning := range warnings {
		e.Text += "; " + warning
	}
	switch {
	case dryRun || e.Code == client.CodeRefused:
		e.Code, e.Cause = client.CodeRefused, cmp.Or(e.Cause, client.CauseState)
		return &Failure{http.StatusConflict, *e}
	case e.Code == client.CodeIncomplete:
		return &Failure{http.StatusInternalServerError, *e}
	}
	return &Failure{http.StatusGatewayTimeout, *e}
}

// withSettings returns e, or else the failure to adopt an archive's settings, or nil.
func withSettings(e *client.CommandError, s *client.AdoptedSettings) *client.CommandError {
	if e != nil || s == nil || s.Failure == "" {
		return e
	}
	return &client.CommandError{Text: "no volume has failed, but " + s.Failure, Code: client.CodeIncomplete}
}
