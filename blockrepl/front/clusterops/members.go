package clusterops

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/overcommit"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: the commands of `volume member`. Does: sends them to the volume's loop. Goes to: their reports.

func (s *service) forget(ctx context.Context, v *volume.Volume, q client.ForgetRequest) (out client.ForgetReport, err error) {
	if q.NoMajority && q.Undo {
		return out, fmt.Errorf("%w: the fields force and undo exclude each other", server.ErrBadRequest)
	}
	server, err := operation.ParseServer(q.Server)
	if err != nil {
		return out, err
	}
	soon, cancel := context.WithTimeout(ctx, forgetTimeout)
	defer cancel()
	res, err := v.Command(soon, func(id uint64) replica.Event {
		return replica.Forget{ID: id, Server: server, Force: q.NoMajority, Undo: q.Undo, DryRun: q.DryRun}
	})
	if errors.Is(err, replica.ErrTimeout) && ctx.Err() == nil {
		return out, finding.Errorf("%w: %w: %v is excluded once every other server in sync has recorded the exclusion; now: %s; to find out: %v",
			replica.ErrUnknown, replica.ErrTimeout, server, s.host.Describe(ctx, v).Reason, finding.Run("status", v.Name()))
	}
	if err != nil {
		return out, err
	}
	// The command succeeded, so return the warning even if reading the status times out.
	st := s.host.Describe(ctx, v)
	out = client.ForgetReport{Volume: v.Name(), Warning: explain.Speaker{Volume: v.Name()}.Reasons(res.Why), InSync: st.InSync}
	if q.DryRun {
		out.InSync = slices.DeleteFunc(out.InSync, func(id string) bool { return id == q.Server && !q.Undo })
	} else if st.State == client.StateSuspended && st.Next != "" { // without advice, writes are about to resume
		out.Waits = st.Reason + "; next: " + st.Next
	}
	return out, nil
}

func (s *service) member(ctx context.Context, v *volume.Volume, q client.MemberRequest) (out client.MemberReport, err error) {
	id, err := operation.ParseServer(q.Server)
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
	loss, err := checkSnapshots(ctx, v, id, role, q.AcceptLoss)
	var needs []string
	if q.DryRun && err != nil { // a dry run goes on, so that it shows what the flag would accept
		needs = append(needs, "--accept-loss")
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
		if err := s.host.Server.CheckReach(id); err != nil {
			return out, fault.Because(client.CauseUnavailable, fmt.Errorf("%w: %w", replica.ErrRefused, err))
		}
		if err := s.checkNewMember(ctx, v, id); err != nil {
			return out, err
		}
		if role != roster.Witness && !q.AcceptLoss {
			if err := s.host.Server.Lifecycle().CheckOverwrite(ctx, v, id); err != nil {
				return out, err
			}
		}
		if reservation, err = s.host.Server.Storage().ReserveForMember(ctx, v, id, role, q.DryRun); err != nil {
			return out, err
		}
		if !q.DryRun {
			if _, err := change(true); err != nil { // Try a dry run first, because a refused command must not leave an empty copy on the new server.
				return out, err
			}
			release, err := s.host.Server.Directory().Admit(v.UUID(), id)
			if err != nil {
				return out, fault.Because(client.CauseState, err)
			}
			defer release()
			if err := s.host.Server.Lifecycle().Invite(ctx, v, id, role, true); err != nil {
				return out, err
			}
		}
	}
	res, err := change(q.DryRun)
	if err != nil {
		return out, err
	}
	out = client.MemberReport{Volume: v.Name(), Done: !q.DryRun, Note: explain.Speaker{Volume: v.Name()}.Reasons(res.Why), Roster: s.host.Describe(ctx, v).Roster}
	if q.DryRun {
		planned := v.State().Accepted.Appoint(id, role)
		out.Roster = volume.Members(&planned)
	}
	if slices.ContainsFunc(res.Why, func(r health.Reason) bool { return r.Why == health.WhyNeedsYes }) {
		needs = append(needs, "--yes")
	}
	out.Needs = strings.Join(needs, " ")
	for _, warning := range []string{warning, loss, reservation.Warning} {
		if warning != "" {
			out.Note += "; warning: " + warning
		}
	}
	return out, nil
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
