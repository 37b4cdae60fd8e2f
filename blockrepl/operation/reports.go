package operation

import (
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// FailureIn returns the failure that a report describes, or nil.
func FailureIn(report any, dryRun bool) *client.CommandError {
	var all volumeOutcomes
	switch r := report.(type) {
	case client.PromoteReport:
		if !r.Allowed {
			return &client.CommandError{Text: r.Reason, Code: client.CodeRefused, Cause: r.Cause}
		}
	case client.HealReport:
		if len(r.Servers) > 0 && len(r.Silent) > 0 {
			return &client.CommandError{Text: "the order did not reach " + strings.Join(r.Silent, " "), Code: client.CodeIncomplete}
		}
	case client.DrillReport:
		if r.Failure != "" {
			return &client.CommandError{Text: "the drill has failed: " + r.Failure, Code: client.CodeIncomplete}
		}
		if r.CleanupError != "" {
			return &client.CommandError{Text: r.CleanupError, Code: client.CodeIncomplete}
		}
	case client.RollbackReport:
		if !r.Done && !dryRun {
			return &client.CommandError{Text: "the rollback has begun, but has not finished", Code: client.CodeIncomplete}
		}
	case client.RestoreUpdate:
		return r.Failure
	case client.ActivateReport:
		for _, v := range r.Volumes {
			all.add(v.Volume, v.Failure, v.Outcome, !v.Already && v.Skipped == "")
		}
	case client.FollowReport:
		all.changed = true // the cluster follows the archive, even if no standby could be made
		for _, v := range r.Volumes {
			all.add(v.Volume, v.Failure, v.Outcome, true)
		}
	}
	return all.failure()
}

// volumeOutcomes sums up a command that treats each volume by itself.
type volumeOutcomes struct {
	failures         []string
	changed, unknown bool
}

// add adds one volume. changes says whether the command has changed the volume unless it has failed.
func (o *volumeOutcomes) add(volume, failure string, outcome client.Outcome, changes bool) {
	if failure == "" {
		o.changed = o.changed || changes
		return
	}
	o.failures = append(o.failures, volume+": "+failure)
	o.changed = o.changed || outcome != client.OutcomeRefused
	o.unknown = o.unknown || outcome == client.OutcomeUnknown
}

func (o *volumeOutcomes) failure() *client.CommandError {
	outcome := client.OutcomeRefused
	switch {
	case len(o.failures) == 0:
		return nil
	case o.unknown:
		outcome = client.OutcomeUnknown
	case o.changed:
		outcome = client.OutcomeIncomplete
	}
	return &client.CommandError{Text: strings.Join(o.failures, "; "), Code: outcome.Code()}
}
