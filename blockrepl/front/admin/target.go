package admin

import (
	"context"
	"fmt"
	"net/http"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: any request below /v1/volumes/{name}/. Does: finds the volume that it means, here or on a peer.
// Goes to: the request's handler, or forward.go.

// target is the volume that a request means. Later steps of a command carry the uuid, because the name may have
// passed to another volume since the first.
type target struct {
	name string
	id   record.VolumeID // zero: go by the name
}

// targetOf returns the target of a request that has passed checkUUID.
func targetOf(r *http.Request) target {
	t := target{name: r.PathValue("name")}
	_ = t.id.UnmarshalText([]byte(r.URL.Query().Get(client.UUIDParameter))) // fails if there is none
	return t
}

// checkUUID rejects a malformed uuid, which must not fall back to the name.
func checkUUID(r *http.Request) error {
	if text := r.URL.Query().Get(client.UUIDParameter); text != "" {
		if err := new(record.VolumeID).UnmarshalText([]byte(text)); err != nil {
			return fmt.Errorf("%w: %w", server.ErrBadRequest, err)
		}
	}
	return nil
}

// local returns this server's part of the volume, or nil.
func (d *API) local(t target) *server.Volume {
	if t.id.IsZero() {
		return d.server.Volume(t.name)
	}
	return d.server.VolumeByID(t.id)
}

func (d *API) isLocal(t target) bool { return d.local(t) != nil }

// mustBeLocal is like local, but returns an error in place of nil.
func (d *API) mustBeLocal(t target) (*server.Volume, error) {
	switch v := d.local(t); {
	case v != nil:
		return v, nil
	case t.id.IsZero():
		return nil, fmt.Errorf("%w: server %s has no volume %q", server.ErrNotFound, d.server.ID(), t.name)
	}
	return nil, fmt.Errorf("%w: server %s no longer has the volume that was called %s (uuid %s)", server.ErrNotFound, d.server.ID(), t.name, t.id)
}

// holder finds a peer that has the volume. If removed is set, it looks for a restorable one of that name.
func (d *API) holder(ctx context.Context, t target, removed bool) (record.ServerID, bool) {
	if t.id.IsZero() {
		return d.server.Lifecycle().Holder(ctx, t.name, removed)
	}
	at, err := d.server.Lifecycle().Locate(ctx, t.name, t.id)
	return at.Source, err == nil
}

// forwardedPath returns the path under which this server passes a command on.
func (d *API) forwardedPath(t target, what string) string {
	return relay.VolumePath(t.name, t.id, what+"?"+passed+"="+d.server.ID().String())
}
