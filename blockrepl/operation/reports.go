package operation

import (
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
)

// FailureIn returns the failure that a report describes, or nil. The failure carries the report.
func FailureIn(report any, dryRun bool) error {
	e := describedBy(report, dryRun)
	if e == nil {
		return nil
	}
	text, _ := json.Marshal(report) // a report has only plain values
	e.Report = (*json.RawMessage)(&text)
	status := http.StatusGatewayTimeout
	switch {
	case dryRun || e.Code == client.CodeRefused:
		status, e.Code, e.Cause = http.StatusConflict, client.CodeRefused, cmp.Or(e.Cause, client.CauseState)
	case e.Code == client.CodeIncomplete:
		status = http.StatusInternalServerError
	}
	return unknownUnlessExplained(&Failure{status, *e})
}

func describedBy(report any, dryRun bool) *client.CommandError {
	incomplete := func(text string) *client.CommandError {
		return &client.CommandError{Text: text, Code: client.CodeIncomplete}
	}
	switch r := report.(type) {
	case client.PromoteReport:
		if !r.Allowed {
			return &client.CommandError{Text: r.Reason, Code: client.CodeRefused, Cause: r.Cause, Needs: r.Needs}
		}
	case client.HealReport:
		if len(r.Servers) > 0 && len(r.Silent) > 0 {
			return incomplete("the order did not reach " + strings.Join(r.Silent, " "))
		}
	case client.DrillReport:
		if r.Failure != "" {
			return incomplete("the drill has failed: " + r.Failure)
		}
		if r.CleanupError != "" {
			return incomplete(r.CleanupError)
		}
	case client.RollbackReport:
		if !r.Done && !dryRun {
			return incomplete("the rollback of " + r.Volume + " has begun, but has not finished; the master keeps trying, see `" + finding.Run("status", r.Volume).Text + "`")
		}
	case client.ActivateReport:
		all := volumeOutcomes{warnings: slices.Clone(r.Warnings)}
		for _, v := range r.Volumes {
			all.add(v.Volume, v.Failure, v.Outcome, v.Cause, !v.Already && v.Skipped == "")
			if wording.ActivationWarning(v) != "" {
				all.warnings = append(all.warnings, v.Volume+": "+wording.ActivationWarning(v))
			}
		}
		return all.failure(r.Settings)
	case client.FollowReport:
		all := volumeOutcomes{warnings: r.Warnings, changed: true} // the cluster follows the archive, even if no standby could be made
		for _, v := range r.Volumes {
			all.add(v.Volume, v.Failure, v.Outcome, v.Cause, true)
		}
		return all.failure(r.Settings)
	}
	return nil
}

// volumeOutcomes sums up a command that treats each volume by itself.
type volumeOutcomes struct {
	failures, warnings []string
	cause              client.Cause
	changed, unknown   bool
}

// add adds one volume. changes says whether the command has changed the volume unless it has failed.
func (o *volumeOutcomes) add(volume, failure string, outcome client.Outcome, cause client.Cause, changes bool) {
	if failure == "" {
		o.changed = o.changed || changes
		return
	}
	o.failures = append(o.failures, volume+": "+failure)
	o.changed = o.changed || outcome != client.OutcomeRefused
	o.unknown = o.unknown || outcome == client.OutcomeUnknown
	if o.cause == "" || cause == client.CauseUnclassified { // one such volume leaves the whole outcome open
		o.cause = cause
	}
}

// failure returns the volumes' failures, or else the failure to adopt an archive's settings, or nil.
func (o *volumeOutcomes) failure(settings *client.AdoptedSettings) *client.CommandError {
	outcome := client.OutcomeRefused
	switch {
	case len(o.failures) == 0 && (settings == nil || settings.Failure == ""):
		return nil
	case len(o.failures) == 0:
		outcome, o.failures = client.OutcomeIncomplete, []string{"no volume has failed, but " + settings.Failure}
	case o.unknown:
		outcome = client.OutcomeUnknown
	case o.changed:
		outcome = client.OutcomeIncomplete
	}
	return &client.CommandError{Text: strings.Join(append(o.failures, o.warnings...), "; "), Code: outcome.Code(), Cause: o.cause}
}
