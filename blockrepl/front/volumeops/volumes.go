package volumeops

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: volume create, rename, remove and restore, which any server accepts. Does: parses
// the request, or forwards it to a server that has the volume. Goes to: package lifecycle.

func (s *service) create(ctx context.Context, t operation.Target, q client.CreateRequest) (out client.CreateReport, err error) {
	name := t.Name
	o, err := newOptions(name, &q)
	if err == nil {
		err = s.host.CheckNotDraining(o.All()...)
	}
	// An operator's name outside the projects is the trial of a resumed restore, which keeps its servers; see restorejob.trialName.
	if err == nil && (!q.DryRun || s.host.Server.Scope(ctx).HasName(name)) {
		err = s.host.Server.CheckNamed(ctx, o.All())
	}
	if err == nil {
		err = s.checkEntering(ctx, newMember(o.Template.Settings))
	}
	o.NoMajority = q.NoMajority
	if err == nil && q.DryRun {
		o, err = s.host.Server.PlanVolume(ctx, o, q.IgnoreSpace)
		o.UUID = record.VolumeID{}
	} else if err == nil {
		o, err = s.host.Server.CreateVolume(ctx, o, q.IgnoreSpace)
	}
	if client.IsRefusal(err) && operation.FailureOf(err).Body.Cause == client.CauseUnclassified {
		err = fault.Because(client.CauseState, err) // CreateVolume has removed what it had made
	}
	if err == nil && !q.DryRun && o.History > 0 { // Set the history now, so that it has begun when the command returns.
		err = s.host.Server.Finish(context.WithoutCancel(ctx), name, o.UUID, o.Servers, option.Values{option.History: units.Period(o.History)})
	}
	if err != nil {
		return out, err
	}
	return client.CreateReport{
		Volume: name, UUID: o.UUID.String(), SizeBytes: o.Size, OnDegraded: o.OnDegraded.String(),
		Servers: roster.Strings(o.Servers), Witnesses: roster.Strings(o.Witnesses), Async: roster.Strings(o.Async), Placement: option.PlacementOf(o.Placement),
		Warning: o.Warning, Degraded: client.DegradedBy(roster.Strings(roster.IDs(o.Absent))),
		Shortfall: s.cordonWarning(name, &q, len(o.Servers)+len(o.Witnesses)),
	}, nil
}

// removesHere reports whether this server handles a request to remove a volume instead of forwarding it. Package
// lifecycle may still pass the removal to the master.
func (s *service) removesHere(t operation.Target) bool {
	return s.host.Server.Volume(t.Name) != nil && t.ID.IsZero() || s.host.IsLocal(t) || strings.Contains(t.Name, "~") && s.host.Server.Lifecycle().Keeps(t.Name)
}

func (s *service) remove(ctx context.Context, t operation.Target, q client.RemoveRequest) (out client.RemoveReport, err error) {
	warning := s.warnOfFullDisks(ctx, t, &q)
	loss := s.checkRemoval(ctx, t, &q)
	sender, _ := access.From(ctx)
	skip := lifecycle.Override{Clients: q.Disconnect, Majority: q.NoMajority, Loss: q.AcceptLoss && sender.Has(access.Override)}
	// Any other refusal comes first, so that nobody accepts a loss for a removal that cannot run.
	kept, err := s.host.Server.Lifecycle().RemoveWith(ctx, lifecycle.Removal{Name: t.Name, ID: t.ID, Skip: skip, Copy: q.Copy, DryRun: q.DryRun || loss != nil})
	if err := cmp.Or(err, loss); err != nil {
		return out, err
	}
	out.Volume = t.Name
	if kept {
		out.KeptSeconds = int64(lifecycle.RemovedKept.Seconds())
		out.Warning = warning
	}
	return out, nil
}

// renameForOperator is like rename, but reports only the old names that the sender may see.
func (s *service) renameForOperator(ctx context.Context, t operation.Target, q client.RenameRequest) (out client.RenameReport, err error) {
	out, err = s.rename(ctx, t, q)
	scope := s.host.Server.Scope(ctx)
	out.OldNames = slices.DeleteFunc(out.OldNames, func(name string) bool { return !scope.HasName(name) })
	return out, err
}

func (s *service) rename(ctx context.Context, t operation.Target, q client.RenameRequest) (out client.RenameReport, err error) {
	also, err := s.host.Server.Lifecycle().Rename(ctx, t.Name, t.ID, q)
	return client.RenameReport{Volume: q.To, OldNames: append([]string{}, also...)}, err
}

// lastRemoved wraps next so that the name in a request means the volume that was most recently removed under that name.
// It runs before the request is forwarded to a server that keeps the volume.
func (s *service) lastRemoved(ctx context.Context, in *operation.Input, next operation.Run) (any, error) {
	name, err := s.host.Server.Lifecycle().LastRemoved(ctx, in.Target.Name)
	if err != nil {
		return nil, err
	}
	in.Target.Name = name
	return next(ctx, in)
}

func (s *service) restore(ctx context.Context, t operation.Target, q client.RestoreRequest) (out client.RestoreReport, err error) {
	if e, ok := s.host.Server.Lifecycle().Kept(t.Name); ok {
		removed, _ := s.host.Server.Directory().Metadata().Volume(e.UUID)
		if err := s.checkEntering(ctx, removed); err != nil {
			return out, err
		}
	}
	reservation, err := s.host.Server.Storage().ReserveForRestore(ctx, t.Name, q.DryRun)
	if err != nil {
		return out, err
	}
	if q.DryRun {
		out.Volume, err = s.host.Server.Lifecycle().PlanRestore(ctx, t.Name, q.NoMajority)
		out.Warning = reservation.Warning
		return out, err
	}
	out.Volume, err = s.host.Server.Lifecycle().Restore(ctx, t.Name, q.NoMajority)
	reservation.End(ctx, err)
	if err != nil {
		return out, err
	}
	out.Warning = reservation.Warning
	return out, s.awaitUndeleted(ctx, out.Volume)
}

// presence serves GET /v1/volumes/{name}/presence?uuid=.
func (s *service) presence(ctx context.Context, in *operation.Input) (client.Presence, error) {
	p := s.host.Server.Lifecycle().Presence(ctx, in.Target.Name, in.Target.ID)
	return client.Presence{Gone: p.Gone, Silent: roster.Strings(p.Silent)}, nil
}

func (s *service) init(ctx context.Context, v *volume.Volume, q client.InitRequest) (client.InitReport, error) {
	switch q.Content {
	case client.InitKeep, client.InitZero, client.InitCopy:
		return populate.Init(ctx, s.host.Server, v, q)
	}
	return client.InitReport{}, fmt.Errorf("%w: content %q; want %q, %q or %q", server.ErrBadRequest, q.Content, client.InitKeep, client.InitZero, client.InitCopy)
}

// cordonWarning returns a warning if a new volume has got only two members because a server is cordoned. Otherwise it
// returns "".
func (s *service) cordonWarning(name string, q *client.CreateRequest, members int) string {
	for _, e := range s.host.Server.Directory().Metadata().Servers() {
		if members == 2 && len(q.Servers) == 0 && e.Cordon.Lasting && !e.Door {
			return fmt.Sprintf("%s is cordoned, so %s has two copies and no witness, and does not fail over by itself; "+
				"for a third vote: %v, then: %v", e.ID, name, finding.Run("volume member add", name, e.ID.String(), "--witness"), finding.Run("volume set", name, "on_degraded=majority"))
		}
	}
	return ""
}
