package operation

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/overcommit"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: any handler that fails. Does: maps the error to a code and an HTTP status. Goes to: the caller, as
// a client.CommandError.

// errorCodes classifies the replicator's own errors; any other error carries a fault.Kind. The first match wins,
// and an error without one keeps its released code "refused", with client.CauseUnclassified. An incomplete command
// comes before its possible causes, because their codes tell the client that nothing has changed.
var errorCodes = []struct {
	matches func(error) bool
	code    string
	status  int
}{
	{is(replica.ErrUnknown), client.CodeTimeout, http.StatusGatewayTimeout},
	{is(dirsync.ErrStored), client.CodeTimeout, http.StatusGatewayTimeout},
	{isStored, client.CodeTimeout, http.StatusGatewayTimeout},
	{is(lifecycle.ErrIncomplete), client.CodeIncomplete, http.StatusInternalServerError},
	{ends(client.OutcomeIncomplete), client.CodeIncomplete, http.StatusInternalServerError},
	{is(pointintime.ErrStale), client.CodeRefused, http.StatusServiceUnavailable},
	{is(server.ErrBadRequest), client.CodeBadRequest, http.StatusBadRequest},
	{is(server.ErrNotFound), client.CodeNotFound, http.StatusNotFound},
	{ends(client.OutcomeUnknown), client.CodeTimeout, http.StatusGatewayTimeout},
	{is(terms.ErrSeveral), client.CodeBadRequest, http.StatusBadRequest},
	{is(pointintime.ErrDamaged), client.CodeDamaged, http.StatusInternalServerError},
	{is(volume.ErrStopped), client.CodeRefused, http.StatusServiceUnavailable},
	{is(replica.ErrFailed), client.CodeRefused, http.StatusServiceUnavailable},
}

func is(target error) func(error) bool { return func(err error) bool { return errors.Is(err, target) } }

func ends(outcome client.Outcome) func(error) bool {
	return func(err error) bool { return client.OutcomeOf(err) == outcome }
}

// isStored reports whether a change of the directory missed its majority, but may still spread from the servers
// that have it.
func isStored(err error) bool {
	few, ok := errors.AsType[*directory.NoMajorityError](err)
	return ok && few.Stored
}

// stoppedBeforeEffect reports whether the volume has stopped here before a command could change anything.
func stoppedBeforeEffect(err error) bool {
	if !errors.Is(err, volume.ErrStopped) {
		return false
	}
	_, e := Classify(err)
	return e.Code == client.CodeRefused
}

// Classify returns the HTTP status and the response body for an error. A refusal relayed from another server keeps its
// code.
func Classify(err error) (status int, e client.CommandError) {
	if f, ok := err.(*Failure); ok {
		return f.Status, f.Body
	}
	e.Text = err.Error()
	for _, kind := range []error{server.ErrBadRequest, server.ErrNotFound} {
		e.Text = strings.TrimPrefix(e.Text, kind.Error()+": ") // drop the prefix, because e.Code says the same
	}
	if isStored(err) {
		e.Text = replica.ErrUnknown.Error() + ": " + strings.TrimPrefix(e.Text, replica.ErrRefused.Error()+": ")
		e.Next = "to find out, once the servers answer: " + finding.Run("status").Text
	}
	if c, ok := errors.AsType[*lifecycle.ConflictError](err); ok {
		e.Text = c.Reason()
		e.Next = c.Next()
	}
	if errors.Is(err, replica.ErrNeedsFlag) {
		e.Needs = "--no-majority"
		if fault.FlagAdviceOf(err) != "" { // only a lack of space has such advice
			e.Needs = "--ignore-space"
		}
	}
	kind := fault.KindOf(err)
	e.LacksRight = kind.LacksRight
	e.Next = cmp.Or(kind.Next, e.Next)
	e.FlagAdvice = fault.FlagAdviceOf(err)
	if steps := finding.StepsOf(err); len(steps) > 0 {
		e.Steps = &steps
	}
	e.Cause = causeOf(err)
	theirs, relayed := errors.AsType[*client.CommandError](err)
	e.Overcommitted = fault.Is[*overcommit.Error](err) || relayed && theirs.Overcommitted
	e.OverQuota = fault.Is[*directory.QuotaError](err) || kind.Cause == client.CauseOverQuota || relayed && theirs.OverQuota
	e.Loss = cmp.Or(kind.Loss, client.LossOf(err))
	if e.Loss != "" {
		e.Needs = "--accept-loss"
	}
	e.Permanent = kind.Permanent || relayed && theirs.Permanent
	for _, row := range errorCodes {
		if row.matches(err) {
			e.Code = row.code
			return row.status, e
		}
	}
	if kind.Status != 0 {
		e.Code = cmp.Or(kind.Code, client.CodeRefused)
		return kind.Status, e
	}
	e.Code = client.CodeRefused
	if relayed && theirs.Code != "" {
		e.Code = theirs.Code
	}
	if !relayed && !fault.Is[*relay.UnsupportedError](err) {
		e.Cause = cmp.Or(e.Cause, client.CauseUnclassified)
	}
	for _, row := range errorCodes {
		if row.code == e.Code && e.Code != client.CodeRefused {
			return row.status, e
		}
	}
	return http.StatusConflict, e
}

// FailureMessage returns the log's message for a command that has ended with err.
func FailureMessage(err error) string {
	if OutcomeOf(err) == client.OutcomeRefused {
		return "command refused"
	}
	return "command failed, and may have taken effect"
}

// withAdvice classifies err, and adds the advice for the volume's state where that may be the cause.
func (h *Host) withAdvice(ctx context.Context, v *volume.Volume, err error) error {
	httpStatus, e := Classify(err)
	// Add no advice if a flag is needed, because the advice would suggest the same command without the flag.
	if e.Needs == "" && !e.OverQuota && e.Code != client.CodeBadRequest && e.Code != client.CodeNotFound {
		// Advice for a healthy volume, such as about a slow server, is unrelated to the refusal.
		if status, err := v.StatusSoon(ctx); err == nil && status.State != health.Healthy {
			_, e.Next = explain.Status(&status, h.Server.Passes)
			if status.State == health.SplitBrain && e.Code == client.CodeRefused {
				e.Code = client.CodeSplitBrain
			}
		}
	}
	return &Failure{httpStatus, e}
}

// Failure is an error that has been classified. Unless it is wrapped, it is answered as it is.
type Failure struct {
	Status int
	Body   client.CommandError
}

func (f *Failure) Error() string { return f.Body.Error() }
func (f *Failure) Unwrap() error { return &f.Body }

// FailureOf classifies err.
func FailureOf(err error) *Failure {
	status, e := Classify(err)
	return &Failure{status, e}
}
