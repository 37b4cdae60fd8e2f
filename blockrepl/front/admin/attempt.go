package admin

import (
	"context"
	"net/http"
	"net/url"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/plain"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: gate.go and invoke.go, before and after each request. Does: picks the commands and the refused requests,
// and derives their outcomes. Goes to: the plugs that keep an audit trail.

// claimBytesMax bounds what a sender claims to act for. The rest is cut off.
const claimBytesMax = 200

// audited holds the recorders of an admitted command.
type audited []operation.Recorder

// claimOf returns what the sender of r claims to act for.
func claimOf(r *http.Request) string {
	text := r.Header.Get(client.OnBehalfOfHeader)
	if unescaped, err := url.PathUnescape(text); err == nil {
		text = unescaped
	}
	return plain.Cut(text, claimBytesMax)
}

func (d *API) recordersOf(q *Request) (recorders audited) {
	attempt := &operation.Attempt{Route: q.Route, Input: q.input, Identity: q.Identity, Body: q.Body, Undecoded: q.undecoded != nil,
		Volumes: q.Volumes, Server: q.Server, ForwardedBy: q.ForwardedBy, Step: q.step}
	if failedAsAdapter(q) {
		attempt.ForwardedBy = record.ServerID{} // like its calls, an adapter is recorded where it runs
	}
	for _, p := range d.host.Plugs {
		if p.Audit != nil {
			recorders = append(recorders, p.Audit(attempt))
		}
	}
	return recorders
}

// beginAudit reports the beginning of an admitted command, and returns the context in which it runs.
func (d *API) beginAudit(ctx context.Context, q *Request) context.Context {
	_, audited := q.Route.Command(q.Body)
	q.isCommand = audited && !q.DryRun && !q.isAdapter()
	if q.isCommand {
		q.audited = d.recordersOf(q)
	}
	for _, r := range q.audited {
		ctx = r.Begin(ctx)
	}
	return ctx
}

// endAudit reports a command's outcome, or that any other request was refused.
func (d *API) endAudit(q *Request) {
	end := endingOf(q)
	recorders := q.audited
	if !q.isCommand && (end.Forbidden || failedAsAdapter(q)) {
		recorders = d.recordersOf(q)
	}
	for _, r := range recorders {
		r.End(end)
	}
}

func (q *Request) isAdapter() bool { return q.input != nil && q.Route.IsAdapter(q.input.Query) }

// failedAsAdapter reports whether an adapter's change has failed on this server, and no entry of its calls says so.
func failedAsAdapter(q *Request) bool {
	changes := q.isAdapter() && q.Route.Changes && !q.DryRun
	return changes && q.Outcome.Failure != nil && q.Outcome.AnsweredBy == "" && !q.callFailed.Load()
}

func endingOf(q *Request) operation.Ending {
	outcome := client.OutcomeDone
	switch {
	case q.Outcome.Denied != nil: // the answer may be a success, which pretends that the volume is gone
		outcome = client.OutcomeRefused
	case q.Outcome.Failure != nil:
		outcome = operation.OutcomeOf(q.Outcome.Failure)
	case q.Outcome.Unanswered:
		outcome = client.OutcomeUnknown
	}
	return operation.Ending{
		Outcome: outcome, Failure: q.Outcome.Failure, Denied: q.Outcome.Denied, Hidden: fault.Is[hiddenError](q.Outcome.Denied),
		Forbidden: q.Outcome.Denied != nil || q.Outcome.Status == http.StatusForbidden && !q.isAdapter(), // an adapter's call has its own entry
	}
}

// RecordRefusal records a request that was refused before it reached the API. r's context carries its sender.
func (d *API) RecordRefusal(r *http.Request, why string) {
	q := &Request{Outcome: Outcome{Failure: &client.CommandError{Text: why, Code: client.CodeRefused}, Denied: &Denial{Text: why}}}
	q.Identity, _ = access.From(r.Context())
	q.Identity.For = claimOf(r)
	r.Body = nil // the body of such a request is not meant to be read
	d.describe(q, d.match(r), r)
	d.endAudit(q)
}
