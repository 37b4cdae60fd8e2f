package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/follow"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/overcommit"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the table of routes, as a decoded request. Does: sends the command to the volume's loop, or starts its disk
// work. Goes to: the command's report. There is one method per command.

// promote makes this server the volume's master. It returns a refusal in the report rather than as an error, so that
// the operator also sees the state of each server.
func (d *API) promote(ctx context.Context, v *volume.Volume, q client.PromoteRequest) (client.PromoteReport, error) {
	barred := v.Local().Verify.Suspect() && !q.AcceptDamage
	res, err := v.Command(ctx, func(id uint64) replica.Event {
		p := replica.Promote{ID: id, DryRun: q.DryRun || barred, OldMasterDead: q.OldMasterDead, AcceptLoss: q.AcceptLoss}
		if !q.Automatic {
			p.Settings = follow.Promoted(v.State().Accepted.Settings, d.server.ID())
		}
		return p
	})
	if err != nil && (res.Report == nil || res.Report.Allowed) {
		return client.PromoteReport{}, err
	}
	report := d.promoteReport(v, &res)
	if barred && report.Allowed && !report.Already {
		d.barPromotion(ctx, v, &report)
	}
	if report.Allowed && !q.DryRun && !q.Automatic {
		report.Warning = strings.Trim(report.Warning+"; "+d.keepPromoted(ctx, v), "; ")
	}
	return report, nil
}

func (d *API) forget(ctx context.Context, v *volume.Volume, q client.ForgetRequest) (out client.ForgetReport, err error) {
	server, err := parseServer(q.Server)
	if err != nil {
		return out, err
	}
	soon, cancel := context.WithTimeout(ctx, forgetTimeout)
	defer cancel()
	res, err := v.Command(soon, func(id uint64) replica.Event {
		return replica.Forget{ID: id, Server: server, Force: q.Force, Undo: q.Undo, DryRun: q.DryRun}
	})
	if errors.Is(err, replica.ErrTimeout) && ctx.Err() == nil {
		return out, fmt.Errorf("%w: %w: %v is excluded once every other server in sync has recorded the exclusion; now: %s; to find out: blockrepl status %s",
			replica.ErrUnknown, replica.ErrTimeout, server, d.volume(ctx, v).Reason, v.Name())
	}
	if err != nil {
		return out, err
	}
	// The command succeeded, so return the warning even if reading the status times out.
	st := d.volume(ctx, v)
	out = client.ForgetReport{Volume: v.Name(), Warning: explain.Speaker{Volume: v.Name()}.Reasons(res.Why), InSync: st.InSync}
	if q.DryRun {
		out.InSync = slices.DeleteFunc(out.InSync, func(id string) bool { return id == q.Server && !q.Undo })
	} else if st.State == client.StateSuspended && st.Next != "" { // without advice, writes are about to resume
		out.Waits = st.Reason + "; next: " + st.Next
	}
	return out, nil
}

func (d *API) resolve(ctx context.Context, v *volume.Volume, q client.ResolveRequest) (client.PromoteReport, error) {
	keep, err := parseServer(q.Keep)
	if err != nil {
		return client.PromoteReport{}, err
	}
	if keep != d.server.ID() {
		return client.PromoteReport{}, &replica.ElsewhereError{Server: keep}
	}
	res, err := v.Resolve(ctx, q)
	if err != nil {
		return client.PromoteReport{}, err
	}
	if q.DryRun {
		return client.PromoteReport{Volume: v.Name(), Candidate: q.Keep, Allowed: true}, nil
	}
	return d.promoteReport(v, &res), nil
}

func (d *API) member(ctx context.Context, v *volume.Volume, q client.MemberRequest) (out client.MemberReport, err error) {
	id, err := parseServer(q.Server)
	if err != nil {
		return out, err
	}
	role, err := parseRole(q.Role)
	if err != nil {
		return out, err
	}
	if st := v.State(); st.Leads && role == roster.Witness && st.Accepted.Count(roster.Copy) == 1 && !slices.Contains(st.Accepted.MemberIDs(), id) {
		return out, fmt.Errorf("%w: volume %s has one copy, and %w; add a copy first", server.ErrBadRequest, v.Name(), volume.ErrLoneWitness)
	}
	warning, err := checkFindings(ctx, v, id, role, q.AcceptDamage)
	if err != nil {
		return out, err
	}
	loss, err := checkSnapshots(ctx, v, id, role, q.Yes)
	needsYes := q.DryRun && err != nil // needsYes lets a dry run go on, so that it shows what --yes would accept.
	if needsYes {
		loss, err = checkSnapshots(ctx, v, id, role, true)
	}
	if err != nil {
		return out, err
	}
	change := func(dryRun bool) (replica.Result, error) {
		return v.Command(ctx, func(n uint64) replica.Event {
			return replica.SetMember{ID: n, Server: id, Role: role, DryRun: dryRun, OneCopy: q.Yes}
		})
	}
	var reservation overcommit.Reservation
	defer func() { reservation.End(ctx, err) }()
	if role != 0 {
		if err := d.server.CheckReach(id); err != nil {
			return out, fmt.Errorf("%w: %w", replica.ErrRefused, err)
		}
		if err := d.checkNewMember(ctx, v, id); err != nil {
			return out, err
		}
		if reservation, err = d.server.Storage().ReserveForMember(ctx, v, id, role, q.DryRun); err != nil {
			return out, err
		}
		if !q.DryRun {
			if _, err := change(true); err != nil { // Try a dry run first, because a refused command must not leave an empty copy on the new server.
				return out, err
			}
			release, err := d.server.Directory().Admit(v.UUID(), id)
			if err != nil {
				return out, err
			}
			defer release()
			if err := d.server.Lifecycle().Invite(ctx, v, id, role, true); err != nil {
				return out, err
			}
		}
	}
	res, err := change(q.DryRun)
	if err != nil {
		return out, err
	}
	out = client.MemberReport{Volume: v.Name(), Done: !q.DryRun, Note: explain.Speaker{Volume: v.Name()}.Reasons(res.Why), Roster: d.volume(ctx, v).Roster}
	if q.DryRun {
		planned := v.State().Accepted.Appoint(id, role)
		out.Roster = volume.Members(&planned)
	}
	if needsYes || slices.ContainsFunc(res.Why, func(r health.Reason) bool { return r.Why == health.WhyNeedsYes }) {
		out.Needs = "--yes"
	}
	for _, warning := range []string{warning, loss, reservation.Warning} {
		if warning != "" {
			out.Note += "; warning: " + warning
		}
	}
	return out, nil
}

func (d *API) drop(_ context.Context, v *volume.Volume, q client.DropRequest) (client.DropReport, error) {
	log, err := journalOf(v)
	if err != nil {
		return client.DropReport{}, err
	}
	if err := log.DropQuarantine(q.Quarantine); errors.Is(err, journal.ErrNoQuarantine) {
		return client.DropReport{}, fmt.Errorf("%w: %w", server.ErrNotFound, err)
	} else if err != nil {
		return client.DropReport{}, err
	}
	return client.DropReport{Volume: v.Name(), Quarantine: q.Quarantine}, nil
}

func parseServer(name string) (record.ServerID, error) {
	id, err := record.ParseServerID(name)
	if err != nil {
		return id, fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	return id, nil
}

// parseRole parses a role. "" yields 0, which removes a server.
func parseRole(name string) (roster.Role, error) {
	for role, known := range volume.RoleNames {
		if name == known {
			return role, nil
		}
	}
	if name == "" {
		return 0, nil
	}
	return 0, fmt.Errorf("%w: role %q; want %s, %s or %s", server.ErrBadRequest, name, client.RoleCopy, client.RoleWitness, client.RoleAsync)
}
