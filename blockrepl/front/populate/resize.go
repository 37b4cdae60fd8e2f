package populate

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/overcommit"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: volume resize, a restore or a standby. Does: asks the members for space. Goes to: the state machine.

// Resize grows the volume, after checking that every server has the space. Once the resize is a record in the journal
// it cannot be undone, and every server must apply it, again at each start. The free space may still change between the
// check and that record.
func (s *Service) Resize(ctx context.Context, v *volume.Volume, q client.ResizeRequest) (out client.ResizeReport, err error) {
	if err := volume.CheckSize(q.SizeBytes); err != nil {
		return out, fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	grant, err := s.server.Host().Quotas.Grant(ctx, v, volume.QuotaChange{SizeBytes: q.SizeBytes, NoMajority: q.NoMajority, DryRun: q.DryRun})
	if err != nil {
		return out, err
	}
	defer grant.End(ctx)
	if q.DryRun {
		return s.planResize(ctx, v, q)
	}
	out, reservation, err := s.mayResize(ctx, v, q)
	if err != nil {
		return out, err
	}
	_, err = v.Command(ctx, func(id uint64) replica.Event { return replica.Resize{ID: id, Size: q.SizeBytes, Epoch: grant.Epoch()} })
	reservation.End(ctx, err)
	return out, err
}

func (s *Service) planResize(ctx context.Context, v *volume.Volume, q client.ResizeRequest) (out client.ResizeReport, err error) {
	status, err := s.server.ServingStatus(ctx, v)
	if err != nil {
		return out, err
	}
	if q.SizeBytes < status.Size {
		return out, fault.Because(client.CauseCannotShrink, fmt.Errorf("%w: the volume has %s; shrinking would cut off data", replica.ErrRefused, units.Bytes(status.Size)))
	}
	out, _, err = s.mayResize(ctx, v, q) // a dry run reserves no space, so there is no reservation to end
	return out, err
}

// mayResize asks all servers and fails if one cannot grow to q.SizeBytes. If a server's answer is only doubtful, a flag
// in q turns the error into a warning. An absent member is only a warning. The caller must end the reservation.
func (s *Service) mayResize(ctx context.Context, v *volume.Volume, q client.ResizeRequest) (out client.ResizeReport, reservation overcommit.Reservation, err error) {
	size := q.SizeBytes
	out = client.ResizeReport{Volume: v.Name(), SizeBytes: size}
	if size <= v.State().Size {
		return out, reservation, nil // no check is needed, because the volume would not grow; the state machine answers such a request
	}
	answers, err := v.AskSize(ctx, size)
	if err != nil {
		return out, reservation, err
	}
	var never, perhaps, absent []string
	var flags []string // the flags that q would need to override the doubtful answers
	var present []record.ServerID
	for _, a := range answers {
		if !a.Absent {
			present = append(present, a.Server)
		}
		switch text := fmt.Sprintf("server %v: %s", a.Server, a.Reason); {
		case a.OK:
		case a.Absent:
			out.State = client.StateDegraded
			absent = append(absent, fmt.Sprintf("server %v is absent: the volume is degraded until %[1]v has caught up or is replaced", a.Server))
		case a.Force:
			perhaps = append(perhaps, text)
			if a.Silent && !q.NoMajority {
				flags = append(flags, "--no-majority")
			} else if !a.Silent && !q.IgnoreSpace {
				flags = append(flags, "--ignore-space")
			}
		default:
			never = append(never, text)
		}
	}
	doubts := strings.Join(perhaps, "; ")
	switch {
	case len(never) > 0:
		cause := client.CauseUnavailable
		if slices.ContainsFunc(answers, func(a volume.SizeAnswer) bool { return !a.OK && !a.Force && !a.Silent }) {
			cause = client.CauseNoSpace
		}
		return out, reservation, fault.Because(cause, fmt.Errorf("%w: not every server can have %s, or be asked whether it can: %s", replica.ErrRefused, units.Bytes(size), strings.Join(append(never, perhaps...), "; ")))
	case len(flags) > 0:
		cause := client.CauseNoSpace
		if slices.Contains(flags, "--no-majority") {
			cause = client.CauseUnavailable
		}
		return out, reservation, fault.Because(cause, fmt.Errorf("%w: %s; a copy that cannot grow fails, and a volume can never shrink again; add %s if all of them will have space for %s",
			replica.ErrRefused, doubts, strings.Join(slices.Compact(slices.Sorted(slices.Values(flags))), " "), units.Bytes(size)))
	}
	out.Warning = strings.Join(append(perhaps, absent...), "; ")
	reservation, err = s.server.Storage().ReserveForSize(ctx, v, size, present, q.DryRun)
	out.Overpromised = reservation.Warning
	return out, reservation, err
}
