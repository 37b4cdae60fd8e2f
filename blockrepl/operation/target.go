package operation

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Target is the volume that a request means. Later steps of a command carry the uuid, because the name may have passed
// to another volume since the first step.
type Target struct {
	Name  string
	ID    record.VolumeID // the volume's uuid; zero: look the volume up by name
	Named bool            // the request had no uuid, and the API found ID by the name
}

// Lookup says how the API finds the volume that has the name in a route's path.
type Lookup int

// The ways to look a name up.
const (
	// By default, the API asks the other servers. If none can confirm which volume has the name, the command fails by
	// itself, with a better explanation than the API has.
	_ Lookup = iota
	// NoLookup is for a name that is not that of a living volume, or that the handler looks up itself.
	NoLookup
	// MasterlessLookup trusts this server's directory without asking other servers, because the command is meant for a
	// volume that has no master.
	MasterlessLookup
	// ConfirmedLookup refuses the command while no server can confirm which volume has the name. The command would use
	// the local copy without the master's consent, or wait for a master.
	ConfirmedLookup
)

// Local returns the target volume on this server, or nil. It returns a stale copy only to a request that gave its uuid
// (rule N6).
func (h *Host) Local(t Target) *volume.Volume {
	v := h.Server.Volume(t.Name)
	if !t.ID.IsZero() {
		v = h.Server.VolumeByID(t.ID)
	}
	if v != nil && (t.ID.IsZero() || t.Named) && h.Server.Lifecycle().IsStale(v) {
		return nil
	}
	return v
}

// IsLocal reports whether this server has the target volume.
func (h *Host) IsLocal(t Target) bool { return h.Local(t) != nil }

// MustBeLocal is like Local, but returns an error in place of nil.
func (h *Host) MustBeLocal(t Target) (*volume.Volume, error) {
	switch v := h.Local(t); {
	case v != nil:
		return v, nil
	case t.ID.IsZero() || t.Named:
		return nil, fmt.Errorf("%w: server %s has no volume %q", server.ErrNotFound, h.Server.ID(), t.Name)
	}
	return nil, fmt.Errorf("%w: server %s no longer has the volume that was called %s (uuid %s)", server.ErrNotFound, h.Server.ID(), t.Name, t.ID)
}

// Holder finds a peer that has the volume. If removed is set, it looks for a removed volume of that name that can be
// restored.
func (h *Host) Holder(ctx context.Context, t Target, removed bool) (record.ServerID, bool) {
	if t.ID.IsZero() {
		return h.Server.Lifecycle().Holder(ctx, t.Name, removed)
	}
	at, err := h.Server.Lifecycle().Locate(ctx, t.Name, t.ID)
	return at.Source, err == nil && at.Source != h.Server.ID()
}

// Volume returns the target volume on this server, or an error that says where to find it.
func (in *Input) Volume(ctx context.Context) (*volume.Volume, error) {
	h, t := in.Host, in.Target
	v, err := h.MustBeLocal(t)
	if err == nil {
		return v, nil
	}
	var names []string
	scope := h.Server.Scope(ctx)
	for _, v := range h.Server.Volumes() {
		if scope.HasVolume(v.Name(), v.UUID()) {
			names = append(names, v.Name())
		}
	}
	status, e := Classify(err)
	if len(names) > 0 {
		e.Next = "its volumes are: " + units.Some(names, namesListedMax)
	}
	if q := in.Query; !q.Has(relay.Passed) && !q.Has(relay.Sought) {
		if has, ok := h.Holder(ctx, t, false); ok {
			e.Next = fmt.Sprintf("server %s has it: add --server %[1]s", has)
		} else if why := h.Server.Lifecycle().WhyMissing(ctx, t.Name, t.ID); why != nil {
			status, e = Classify(why)
		}
	}
	return nil, &Failure{status, e}
}

// namesListedMax bounds the volumes that an error names. A client reads only 64 KiB of an error.
const namesListedMax = 20

// CheckNotDraining refuses to give a copy to a server that is being drained.
func (h *Host) CheckNotDraining(ids ...record.ServerID) error {
	for _, id := range ids {
		if h.Server.Healer().Profile(id).Draining {
			return finding.Errorf("%w: server %s is being drained; first type `%v`", replica.ErrRefused, id, finding.Run("server undrain", id.String()))
		}
	}
	return nil
}
