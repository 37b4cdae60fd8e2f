package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: any request below /v1/volumes/{name}/. Does: finds the volume that it means, here or on a peer.
// Goes to: the request's handler, or forward.go.

// target is the volume that a request means. Later steps of a command carry the uuid, because the name may have passed
// to another volume since the first step.
type target struct {
	name  string
	id    record.VolumeID // the volume's uuid; zero: look the volume up by name
	named bool            // the request had no uuid, and identify found id by the name
}

// targetOf returns the target of a request that has passed checkUUID.
func targetOf(r *http.Request) target {
	t := target{name: r.PathValue("name")}
	t.id, t.named = r.Context().Value(identified{}).(record.VolumeID)
	if !t.named {
		_ = t.id.UnmarshalText([]byte(r.URL.Query().Get(client.UUIDParameter))) // fails, and leaves id zero, if the request has no uuid
	}
	return t
}

// identified is the context key under which identify stores the uuid of the volume that a request names.
type identified struct{}

// lookup says how identify finds the volume that has the name in a route's path.
type lookup int

const (
	// By default, identify asks the other servers. If none can confirm which volume has the name, the command fails by
	// itself, with a better explanation than identify has.
	_ lookup = iota
	// noLookup is for a name that is not that of a living volume, or that the handler looks up itself.
	noLookup
	// masterlessLookup trusts this server's directory without asking other servers, because the command is meant for a
	// volume that has no master.
	masterlessLookup
	// confirmedLookup refuses the command while no server can confirm which volume has the name. The command would use
	// the local copy without the master's consent, or wait for a master.
	confirmedLookup
)

// identify looks up which volume has the name in a request without a uuid, and stores that volume's uuid in the
// request's context (rule N3).
func (d *API) identify(r *http.Request, route *Route) (*http.Request, error) {
	name := r.PathValue("name")
	ctx := r.Context()
	volumes := d.server.Lifecycle()
	// This request is a step of another command. Clear the uuid that its context has inherited from that command.
	if was := ctx.Value(identified{}); was != nil && was != false {
		ctx = context.WithValue(ctx, identified{}, false)
	}
	// Lead the handler to the volume that the access check has found, because the name may pass to another meanwhile.
	if found := requestOf(r).checked; found.done && name != "" {
		r.SetPathValue("name", cmp.Or(found.name, name))
		if !found.id.IsZero() {
			ctx = context.WithValue(ctx, identified{}, found.id)
		}
		return r.WithContext(ctx), nil
	}
	if name == "" || volumes == nil || route.lookup == noLookup || r.URL.Query().Get(client.UUIDParameter) != "" {
		return r.WithContext(ctx), nil
	}
	id, err := volumes.Guess(name)
	if v := d.server.Volume(name); route.lookup == masterlessLookup && err == nil && v != nil && v.UUID() == id {
		return r.WithContext(ctx), nil // if the request is forwarded, the other server looks the name up again
	}
	// A volume that has not been created yet holds nothing of an earlier volume, so its name needs no confirmation.
	uncreated := err == nil && id.IsZero()
	id, err = volumes.Identify(ctx, name)
	switch unconfirmed := errors.Is(err, lifecycle.ErrUnconfirmed); {
	case isType[*lifecycle.ConflictError](err) || unconfirmed && !uncreated && route.lookup == confirmedLookup:
		return r, err
	case err == nil && !id.IsZero():
		ctx = context.WithValue(ctx, identified{}, id)
	}
	return r.WithContext(ctx), nil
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

// local returns the target volume on this server, or nil. It returns a stale copy only to a request that gave its uuid
// (rule N6).
func (d *API) local(t target) *volume.Volume {
	v := d.server.Volume(t.name)
	if !t.id.IsZero() {
		v = d.server.VolumeByID(t.id)
	}
	if v != nil && (t.id.IsZero() || t.named) && d.server.Lifecycle().IsStale(v) {
		return nil
	}
	return v
}

func (d *API) isLocal(t target) bool { return d.local(t) != nil }

// mustBeLocal is like local, but returns an error in place of nil.
func (d *API) mustBeLocal(t target) (*volume.Volume, error) {
	switch v := d.local(t); {
	case v != nil:
		return v, nil
	case t.id.IsZero() || t.named:
		return nil, fmt.Errorf("%w: server %s has no volume %q", server.ErrNotFound, d.server.ID(), t.name)
	}
	return nil, fmt.Errorf("%w: server %s no longer has the volume that was called %s (uuid %s)", server.ErrNotFound, d.server.ID(), t.name, t.id)
}

// holder finds a peer that has the volume. If removed is set, it looks for a removed volume of that name that can be
// restored.
func (d *API) holder(ctx context.Context, t target, removed bool) (record.ServerID, bool) {
	if t.id.IsZero() {
		return d.server.Lifecycle().Holder(ctx, t.name, removed)
	}
	at, err := d.server.Lifecycle().Locate(ctx, t.name, t.id)
	return at.Source, err == nil && at.Source != d.server.ID()
}

// forwardedPath returns the path under which this server passes a command on.
func (d *API) forwardedPath(t target, what string) string {
	parameters := url.Values{relay.Passed: {d.server.ID().String()}}
	if !t.id.IsZero() {
		parameters.Set(client.UUIDParameter, t.id.String())
	}
	return "/v1/volumes/" + url.PathEscape(t.name) + "/" + what + "?" + parameters.Encode()
}
