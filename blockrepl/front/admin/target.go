package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// Comes from: any request below /v1/volumes/{name}/. Does: finds the volume that it means, here or on a peer.
// Goes to: the request's handler, or forward.go.

// identify finds the volume that an admitted request means. Without a uuid in the request, it looks up which volume has
// the name (rule N3).
func (d *API) identify(ctx context.Context, q *Request) error {
	t := &q.input.Target
	uuid := q.input.Query.Get(client.UUIDParameter)
	if uuid != "" { // a malformed uuid must not fall back to the name
		if err := t.ID.UnmarshalText([]byte(uuid)); err != nil {
			return fmt.Errorf("%w: %w", server.ErrBadRequest, err)
		}
	}
	// Lead the handler to the volume that the access check has found, because the name may pass to another meanwhile.
	if found := q.checked; found.done && t.Name != "" {
		t.Name = cmp.Or(found.name, t.Name)
		if !found.id.IsZero() {
			t.ID, t.Named = found.id, true
		}
		return nil
	}
	volumes := d.server.Lifecycle()
	how := q.input.Route.Lookup
	if t.Name == "" || volumes == nil || how == operation.NoLookup || uuid != "" {
		return nil
	}
	id, err := volumes.Guess(t.Name)
	if v := d.server.Volume(t.Name); how == operation.MasterlessLookup && err == nil && v != nil && v.UUID() == id {
		return nil // if the request is forwarded, the other server looks the name up again
	}
	// A volume that has not been created yet holds nothing of an earlier volume, so its name needs no confirmation.
	uncreated := err == nil && id.IsZero()
	id, err = volumes.Identify(ctx, t.Name)
	switch unconfirmed := errors.Is(err, lifecycle.ErrUnconfirmed); {
	case fault.Is[*lifecycle.ConflictError](err) || unconfirmed && !uncreated && how == operation.ConfirmedLookup:
		return err
	case err == nil && !id.IsZero():
		t.ID, t.Named = id, true
	}
	return nil
}
