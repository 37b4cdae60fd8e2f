package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: operation.Call. Does: takes a Go call through the same access check and audit as gate.go takes a request.
// Goes to: the operation's Run, here or on another server.

// Invoke implements operation.Front.
func (d *API) Invoke(ctx context.Context, op operation.Signature, at operation.At, request, report any) error {
	route := d.callable(op)
	if route == nil {
		return operation.FailureOf(fmt.Errorf("server %s lacks the operation %q", d.server.ID(), op.Name))
	}
	q := d.describeCall(ctx, route, at, request)
	caller, _ := ctx.Value(requestKey{}).(*Request)
	q.step = at.Step || caller != nil && caller.isCommand
	ctx = q.attach(ctx)
	q.Outcome.Unanswered = true
	defer func() {
		d.endAudit(q)
		if caller != nil && q.Outcome.Failure != nil && (q.isCommand || endingOf(q).Forbidden) {
			caller.callFailed.Store(true)
		}
	}()
	err := d.invoke(ctx, q, at.Server, report)
	q.Outcome.Unanswered = false
	if err != nil {
		f := operation.FailureOf(err)
		q.Outcome.Status = f.Status
		q.Outcome.Failure = &f.Body
		return f
	}
	q.finishCommand()
	q.Outcome.Failure = q.input.Failure
	if to := q.passedTo.Load(); caller != nil && q.isCommand && to != nil {
		caller.passedTo.Store(to)
	}
	return nil
}

// callable returns the route of op, or nil if its feature is not plugged in.
func (d *API) callable(op operation.Signature) *operation.Route {
	for i := range d.routes {
		if op.Matches(&d.routes[i]) {
			return &d.routes[i]
		}
	}
	return nil
}

// describeCall is like describe, for a call.
func (d *API) describeCall(ctx context.Context, route *operation.Route, at operation.At, request any) *Request {
	q := &Request{Route: route, input: d.newInput(route, at.Volume, url.Values{})}
	q.Identity, _ = access.From(ctx)
	q.Identity.At = cmp.Or(q.Identity.At, d.server.ID().String())
	in := q.input
	in.Step = at.Step
	maps.Copy(in.Path, at.Path)
	maps.Copy(in.Query, at.Query)
	if !at.ID.IsZero() {
		in.Query.Set(client.UUIDParameter, at.ID.String())
	}
	if !at.Server.IsZero() {
		q.Server = at.Server.String()
		in.Query.Set(relay.Passed, d.server.ID().String())
	}
	if route.Request != nil {
		q.Body = request
		q.DryRun = operation.IsDryRun(request)
		in.Body = request
	}
	q.DryRun = q.DryRun || in.Has(operation.DryRun)
	in.DryRun = q.DryRun
	q.Needs = route.NeedsOf(at.Volume, in.Query, q.Body)
	return q
}

// invoke checks and runs a call, and stores its report. on is the server that must run it, or zero.
func (d *API) invoke(ctx context.Context, q *Request, on record.ServerID, report any) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if strings.Contains(q.Route.Pattern, "{name}") != (q.input.Target.Name != "") {
		return fmt.Errorf("%w: volume %q does not fit %s", server.ErrBadRequest, q.input.Target.Name, q.Route.Pattern)
	}
	var result any
	var err error
	q.Outcome.Denied = d.authorize(ctx, q)
	if q.Outcome.Denied != nil {
		result, err = deny(q, q.Route.Method())
	} else {
		ctx = d.beginAudit(ctx, q)
		result, err = d.runCall(ctx, q, on)
	}
	if err != nil {
		return err
	}
	if f, ok := result.(operation.Forward); ok {
		return d.forwardCall(ctx, q, f, report)
	}
	reflect.ValueOf(report).Elem().Set(reflect.ValueOf(result))
	return nil
}

func (d *API) runCall(ctx context.Context, q *Request, on record.ServerID) (any, error) {
	if !on.IsZero() && on != d.server.ID() {
		return operation.Forward{To: on, URI: q.input.URI(q.input.Query)}, nil
	}
	if err := d.identify(ctx, q); err != nil {
		return nil, err
	}
	return q.Route.Run(ctx, q.input)
}

// forwardCall sends a call to another server as a request to the operation's route.
func (d *API) forwardCall(ctx context.Context, q *Request, f operation.Forward, report any) (err error) {
	var body []byte
	if q.Body != nil {
		if body, err = json.Marshal(q.Body); err != nil {
			return fmt.Errorf("%w: %w", server.ErrBadRequest, err)
		}
	}
	status, text, err := d.send(ctx, q.Route.Method(), f, body)
	if err != nil {
		return err
	}
	err = relay.DecodeForwarded(f.To, status, text, report)
	if e, ok := errors.AsType[*client.CommandError](err); ok && status >= http.StatusBadRequest {
		return &operation.Failure{Status: status, Body: *e}
	}
	if err != nil {
		return err
	}
	q.passedTo.Store(&f.To)
	return operation.FailureIn(reflect.ValueOf(report).Elem().Interface(), q.DryRun)
}
