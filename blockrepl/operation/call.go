package operation

import (
	"context"
	"net/url"
	"reflect"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// At says what a Call is about, and where it runs.
type At struct {
	Volume string            // the value of {name}
	ID     record.VolumeID   // if set, the call reaches only the volume with this uuid
	Path   map[string]string // the other values of the route's path
	Query  url.Values
	Server record.ServerID // if set, this server runs the operation, and does not forward it
	// Step marks a step of a command that the audit trail has already, so the call gets no entry unless it is denied. A
	// call with the context of a running command is always a step.
	Step bool
}

// Call runs the operation or the query op for the access.Identity in ctx. It passes the
// same access check, guards and audit as a request over HTTP, and is forwarded if another server must run it. A query's
// request is None{}. Every error wraps a *client.CommandError.
func Call[Report, Request any](ctx context.Context, h *Host, op Ref[Request, Report], at At, q Request) (report Report, err error) {
	err = h.Invoke(ctx, op.signature, at, &q, &report)
	return report, err
}

// Input is one request to an operation, whichever way it has come.
type Input struct {
	Host   *Host
	Route  *Route
	Target Target            // the volume {name}
	Path   map[string]string // the values in the path, as the sender gave them
	Query  url.Values
	// Body points to the request, of the type Route.Request. If the request cannot be decoded, Undecoded says why. Such
	// a request may still be forwarded, because a newer server may understand it.
	Body      any
	Undecoded error
	Step      bool // the request is a Call with At.Step
	DryRun    bool // by the body's field DryRun, or by the parameter

	// AuditArguments receives further arguments for the audit entry. They must have no secrets.
	AuditArguments map[string]string
	// Failure receives, for the audit entry, a failure that is answered with status 200, as in a stream.
	Failure *client.CommandError
}

type inputKey struct{}

// WithInput returns the context in which the operation of in runs.
func WithInput(ctx context.Context, in *Input) context.Context {
	return context.WithValue(ctx, inputKey{}, in)
}

// InputOf returns the input of the operation that runs in ctx, or nil, as in a call between servers.
func InputOf(ctx context.Context) *Input {
	in, _ := ctx.Value(inputKey{}).(*Input)
	return in
}

// At returns the subject of in, for a Call about the same subject. If the sender has named this server, the call stays here.
func (in *Input) At() At {
	at := At{Volume: in.Target.Name, Path: in.Path}
	if in.Query.Has(relay.Passed) {
		at.Server = in.Host.Server.ID()
	}
	if !in.Target.Named {
		at.ID = in.Target.ID
	}
	return at
}

// URI returns the path and the query under which another server takes the request.
func (in *Input) URI(query url.Values) string {
	path := strings.Replace(in.Route.Path(), "{name}", url.PathEscape(in.Target.Name), 1)
	for key, value := range in.Path {
		path = strings.Replace(path, "{"+key+"}", url.PathEscape(value), 1)
	}
	return path + "?" + query.Encode()
}

// IsDryRun reports whether a request, a pointer to a struct, asks for a dry run.
func IsDryRun(body any) bool {
	field := reflect.ValueOf(body).Elem().FieldByName("DryRun")
	return field.IsValid() && field.Bool()
}
