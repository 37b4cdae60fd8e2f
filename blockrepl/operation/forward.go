package operation

import (
	"context"
	"errors"
	"maps"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Forward is the result of a Run that another server must repeat.
type Forward struct {
	To  record.ServerID
	URI string
	Why string // prefixes the error if that server is unreachable
}

// elsewhere returns the server to which err redirects the request, or zero.
func (in *Input) elsewhere(err error) record.ServerID {
	if e, ok := errors.AsType[*replica.ElsewhereError](err); ok && !in.Query.Has(relay.Passed) {
		return e.Server
	}
	return record.ServerID{}
}

// toHolder forwards the request to a peer that has the volume, if this server lacks the volume. param is relay.Passed,
// or relay.Sought if the peer may forward the request once more.
func (in *Input) toHolder(ctx context.Context, param string) (Forward, bool) {
	if in.Host.IsLocal(in.Target) || in.Query.Has(relay.Passed) || in.Query.Has(relay.Sought) {
		return Forward{}, false
	}
	to, ok := in.Host.Holder(ctx, in.Target, false)
	query := maps.Clone(in.Query)
	query.Set(param, in.Host.Server.ID().String())
	if in.Target.Named {
		query.Set(client.UUIDParameter, in.Target.ID.String())
	}
	return Forward{To: to, URI: in.URI(query)}, ok
}

// PassTo forwards a command to a server that must not forward it again.
func (in *Input) PassTo(to record.ServerID, why string) Forward {
	query := maps.Clone(in.Query)
	query.Del(relay.Sought)
	query.Set(relay.Passed, in.Host.Server.ID().String())
	if !in.Target.ID.IsZero() {
		query.Set(client.UUIDParameter, in.Target.ID.String())
	}
	return Forward{to, in.URI(query), why}
}
