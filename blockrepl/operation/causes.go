package operation

import (
	"cmp"
	"net/http"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/overcommit"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// causes has the causes of the replicator's own errors that carry no fault.Kind. The first match wins.
var causes = []struct {
	matches func(error) bool
	cause   client.Cause
}{
	{fault.Is[*overcommit.Error], client.CauseNoSpace},
	{fault.Is[*directory.QuotaError], client.CauseOverQuota},
	{fault.Is[*directory.NoMajorityError], client.CauseUnavailable},
	{fault.Is[*relay.UnreachableError], client.CauseUnavailable},
	{is(lifecycle.ErrUnconfirmed), client.CauseUnavailable},
	{is(lifecycle.ErrUnreachable), client.CauseUnavailable},
	{is(lifecycle.ErrStopped), client.CauseUnavailable},
	{is(volume.ErrStopped), client.CauseUnavailable},
	{is(replica.ErrFailed), client.CauseUnavailable},
	{is(pointintime.ErrStale), client.CauseUnavailable},
	{is(pointintime.ErrDamaged), client.CauseDamaged},
	{fault.Is[*lifecycle.ConflictError], client.CauseAmbiguous},
	{is(terms.ErrSeveral), client.CauseAmbiguous},
	{is(server.ErrExists), client.CauseExists},
	{is(server.ErrBadRequest), client.CauseInvalid},
	{is(server.ErrNotFound), client.CauseNotFound},
	{is(replica.ErrNeedsFlag), client.CauseNeedsOverride},
	{is(lifecycle.ErrInUse), client.CauseState}, // it marks every refusal of package lifecycle
	{is(replica.ErrRefused), client.CauseState},
}

// causeOf returns the cause of err, or "" if err does not say it.
func causeOf(err error) client.Cause {
	cause := cmp.Or(fault.KindOf(err).Cause, client.CauseOf(err))
	if IsExplicit(cause) {
		return cause
	}
	for _, row := range causes {
		if row.matches(err) {
			return row.cause
		}
	}
	return cause
}

// IsExplicit reports whether cause says why a request has failed.
func IsExplicit(cause client.Cause) bool { return cause != "" && cause != client.CauseUnclassified }

// OutcomeOf is like client.OutcomeOf, but only an explicit refusal counts as one.
func OutcomeOf(err error) client.Outcome {
	outcome := client.OutcomeOf(err)
	if outcome == client.OutcomeRefused && FailureOf(err).Body.Cause == client.CauseUnclassified {
		return client.OutcomeUnknown
	}
	return outcome
}

// unknownUnlessExplained gives err an unknown outcome if it would count as a refusal only by default.
func unknownUnlessExplained(err error) error {
	f := FailureOf(err)
	if f.Body.Code == client.CodeRefused && f.Body.Cause == client.CauseUnclassified {
		f.Status = http.StatusInternalServerError
		f.Body.Code = client.OutcomeUnknown.Code()
	}
	return f
}
