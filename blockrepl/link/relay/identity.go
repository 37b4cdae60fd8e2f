package relay

import (
	"bytes"
	"context"
	"encoding/json"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the context of a call or of a forwarded request. Does: carries its access.Identity over the link. Goes
// to: the context in which the peer serves the request.
//
//	method   "FOR " and the request's method
//	body     the identity as one line of JSON, and then the request's body
//
// A client cannot forge this form, although it chooses the method, the path and the body of a request that is
// forwarded, because an HTTP method has no space.

const (
	identityPrefix = "FOR "
	// identifiedBodyMax bounds the bodies that are copied in order to put an identity in front. Longer ones are the
	// data of a volume, and never a command.
	identifiedBodyMax = 128 << 10
)

// addIdentity returns q with the identity of ctx. Only a private link carries identities; see peer.Link.Private.
func addIdentity(ctx context.Context, q *wire.Ask, private bool) *wire.Ask {
	id, ok := access.From(ctx)
	if !ok || !private || len(q.Body) > identifiedBodyMax {
		return q
	}
	line, _ := json.Marshal(id) // an Identity always encodes, and JSON escapes every line break
	return &wire.Ask{Method: identityPrefix + q.Method, Path: q.Path, Body: append(append(line, '\n'), q.Body...)}
}

// takeIdentity undoes addIdentity. It returns the plain request, and a function that gives a context the sender's
// identity.
func takeIdentity(q *wire.Ask, private bool) (*wire.Ask, func(context.Context) context.Context) {
	method, identified := strings.CutPrefix(q.Method, identityPrefix)
	if !identified {
		return q, func(ctx context.Context) context.Context { return ctx }
	}
	line, body, _ := bytes.Cut(q.Body, []byte("\n"))
	var id access.Identity
	if err := json.Unmarshal(line, &id); err != nil || !private {
		id = access.Identity{}
	}
	return &wire.Ask{ID: q.ID, Method: method, Path: q.Path, Body: body}, func(ctx context.Context) context.Context { return access.With(ctx, id) }
}

// orServer returns ctx, with the identity of server if it has none. It is for calls only, which no client can send: a
// call without an identity is the calling server's own work.
func orServer(ctx context.Context, server record.ServerID) context.Context {
	if _, ok := access.From(ctx); ok {
		return ctx
	}
	return access.With(ctx, access.OfServer(server.String()))
}

type forwarderKey struct{}

// ForwardedBy returns the server that has forwarded the request that ctx belongs to, which may be this server. It
// returns zero for a request that came straight from a client. Unlike the parameter Passed, a client cannot set it.
func ForwardedBy(ctx context.Context) record.ServerID {
	from, _ := ctx.Value(forwarderKey{}).(record.ServerID)
	return from
}
