package admin

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: volume create, rename, remove and restore, which any server accepts. Does: parses
// the request, or forwards it to a server that has the volume. Goes to: package lifecycle.

func (d *API) create(ctx context.Context, t operation.Target, q client.CreateRequest) (out client.CreateReport, err error) {
	name := t.Name
	o, err := newOptions(name, &q)
	if err == nil {
		err = d.checkNotDraining(o.All()...)
	}
	o.NoMajority = q.Force || q.NoMajority
	if err == nil && q.DryRun {
		o, err = d.server.PlanVolume(ctx, o, q.Force || q.IgnoreSpace)
		o.UUID = record.VolumeID{}
	} else if err == nil {
		o, err = d.server.CreateVolume(ctx, o, q.Force || q.IgnoreSpace)
	}
	if err == nil && !q.DryRun && o.History > 0 { // Set the history now, so that it has begun when the command returns.
		err = d.server.Finish(context.WithoutCancel(ctx), name, o.UUID, o.Servers, option.Values{option.History: units.Period(o.History)})
	}
	if err != nil {
		return out, err
	}
	return client.CreateReport{
		Volume: name, UUID: o.UUID.String(), SizeBytes: o.Size, OnDegraded: o.OnDegraded.String(),
		Servers: roster.Strings(o.Servers), Witnesses: roster.Strings(o.Witnesses), Async: roster.Strings(o.Async), Placement: option.PlacementOf(o.Placement),
		Warning: o.Warning, Degraded: client.DegradedBy(roster.Strings(roster.IDs(o.Absent))),
		Shortfall: d.cordonWarning(name, &q, len(o.Servers)+len(o.Witnesses)),
	}, nil
}

// removesHere reports whether this server handles a request to remove a volume instead of forwarding it. Package
// lifecycle may still pass the removal to the master.
func (d *API) removesHere(t operation.Target) bool {
	return d.server.Volume(t.Name) != nil && t.ID.IsZero() || d.host.IsLocal(t) || strings.Contains(t.Name, "~") && d.server.Lifecycle().Keeps(t.Name)
}

func (d *API) remove(ctx context.Context, t operation.Target, q client.RemoveRequest) (out client.RemoveReport, err error) {
	skip := lifecycle.Override{Clients: q.Force || q.Disconnect, Majority: q.Force || q.NoMajority, Loss: q.Force || q.AcceptLoss}
	kept, err := d.server.Lifecycle().RemoveWith(ctx, lifecycle.Removal{Name: t.Name, ID: t.ID, Skip: skip, Copy: q.Copy, DryRun: q.DryRun})
	if err != nil {
		return out, err
	}
	out.Volume = t.Name
	if kept {
		out.KeptSeconds = int64(lifecycle.RemovedKept.Seconds())
	}
	return out, nil
}

// renameForOperator is like rename, but first checks whether the operator may rename the volume if it is a standby. The
// servers themselves rename standbys through server.RenameRoute, without that check.
func (d *API) renameForOperator(ctx context.Context, t operation.Target, q client.RenameRequest) (out client.RenameReport, err error) {
	if v := d.host.Local(t); v != nil {
		if err := d.standby.CheckRename(v, q.To); err != nil {
			return out, err
		}
	}
	out, err = d.rename(ctx, t, q)
	scope := d.server.Scope(ctx)
	out.OldNames = slices.DeleteFunc(out.OldNames, func(name string) bool { return !scope.HasName(name) })
	return out, err
}

func (d *API) rename(ctx context.Context, t operation.Target, q client.RenameRequest) (out client.RenameReport, err error) {
	also, err := d.server.Lifecycle().Rename(ctx, t.Name, t.ID, q)
	return client.RenameReport{Volume: q.To, OldNames: append([]string{}, also...)}, err
}

// lastRemoved wraps next so that the name in a request means the volume that was most recently removed under that name.
// It runs before the request is forwarded to a server that keeps the volume.
func (d *API) lastRemoved(ctx context.Context, in *operation.Input, next operation.Run) (any, error) {
	name, err := d.server.Lifecycle().LastRemoved(ctx, in.Target.Name)
	if err != nil {
		return nil, err
	}
	in.Target.Name = name
	return next(ctx, in)
}

func (d *API) restore(ctx context.Context, t operation.Target, q client.RestoreRequest) (out client.RestoreReport, err error) {
	reservation, err := d.server.Storage().ReserveForRestore(ctx, t.Name, q.DryRun)
	if err != nil {
		return out, err
	}
	if q.DryRun {
		out.Volume, err = d.server.Lifecycle().PlanRestore(ctx, t.Name, q.Force)
		out.Warning = reservation.Warning
		return out, err
	}
	out.Volume, err = d.server.Lifecycle().Restore(ctx, t.Name, q.Force)
	reservation.End(ctx, err)
	if err != nil {
		return out, err
	}
	out.Warning = reservation.Warning
	if st, ok := d.Volume(ctx, out.Volume); ok && !slices.Contains([]client.VolumeState{client.StateHealthy, client.StateDegraded, client.StateCatchingUp}, st.State) {
		out.Waits = cmp.Or(st.Reason, string(st.State))
	}
	return out, nil
}

// presence serves GET /v1/volumes/{name}/presence?uuid=.
func (d *API) presence(w http.ResponseWriter, r *http.Request) {
	t := operation.InputOf(r.Context()).Target
	p := d.server.Lifecycle().Presence(r.Context(), t.Name, t.ID)
	operation.Answer(w, client.Presence{Gone: p.Gone, Silent: roster.Strings(p.Silent)})
}
