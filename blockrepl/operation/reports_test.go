package operation

import (
	"fmt"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestFailureInAReportBecomesAnError(t *testing.T) {
	activation := func(volumes ...client.Activation) client.ActivateReport {
		return client.ActivateReport{Volumes: volumes}
	}
	behind := client.Activation{Volume: "a", Incomplete: "a gap"}
	refused := client.Activation{Volume: "b", Failure: "no", Outcome: client.OutcomeRefused, Cause: client.CauseArchive}
	unclear := client.Activation{Volume: "c", Failure: "EOF", Outcome: client.OutcomeRefused, Cause: client.CauseUnclassified}
	late := client.Activation{Volume: "d", Failure: "late", Outcome: client.OutcomeUnknown}
	full := client.FollowReport{Volumes: []client.FollowedVolume{{Volume: "a", Failure: "full", Cause: client.CauseNoSpace}}}
	unread := &client.AdoptedSettings{Failure: "the projects are unread"}
	for _, tt := range []struct {
		report any
		dryRun bool
		want   string
	}{
		{client.PromoteReport{Allowed: true}, false, ""},
		{client.PromoteReport{Reason: "no"}, false, "409 refused (state) no"},
		{client.PromoteReport{Reason: "no", Needs: "--accept-loss", Cause: client.CauseNeedsOverride}, false, "409 refused (needs_override) no"},
		{client.HealReport{Servers: []string{"c"}, Silent: []string{"b"}}, false, "500 incomplete () the order did not reach b"},
		{client.DrillReport{Failure: "a block differs"}, false, "500 incomplete () the drill has failed: a block differs"},
		{client.DrillReport{Passed: true}, false, ""},
		{client.DrillReport{Passed: true, CleanupError: "the scratch volume stays"}, false, "500 incomplete () the scratch volume stays"},
		{client.RollbackReport{Done: true}, false, ""},
		{client.RollbackReport{}, true, ""},
		{client.RollbackReport{Volume: "a"}, false, "500 incomplete () the rollback of a has begun, but has not finished; the master keeps trying, see `blockrepl status a`"},
		{activation(client.Activation{Volume: "a", Already: true}, refused), false, "409 refused (archive) b: no"},
		{full, false, "500 incomplete (no_space) a: full"},
		{full, true, "409 refused (no_space) a: full"},
		{client.FollowReport{Settings: unread}, false, "500 incomplete () no volume has failed, but the projects are unread"},
		{client.ActivateReport{Settings: unread}, false, "500 incomplete () no volume has failed, but the projects are unread"},
		{activation(behind), false, ""},
		{activation(refused), false, "409 refused (archive) b: no"},
		{activation(refused, unclear), false, "500 timeout (unclassified) b: no; c: EOF"},
		{activation(late), false, "504 timeout () d: late"},
		{activation(behind, refused), false, "500 incomplete (archive) b: no; a: later writes may be missing: a gap"},
	} {
		got := ""
		if err := FailureIn(tt.report, tt.dryRun); err != nil {
			f := FailureOf(err)
			got = fmt.Sprintf("%d %s (%s) %s", f.Status, f.Body.Code, f.Body.Cause, f.Body.Text)
		}
		if got != tt.want {
			t.Errorf("%+v: got %q, want %q", tt.report, got, tt.want)
		}
	}
}
