package clusterops

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: `volume scrub`. Does: runs it here or on a server with a copy. Goes to: its report.

func (s *service) verify(ctx context.Context, v *volume.Volume, q client.VerifyRequest) (client.VerifyReport, error) {
	r, err := v.Verify(ctx, q)
	if err != nil {
		return r, err
	}
	if i := slices.IndexFunc(r.Copies, func(c client.VerifiedCopy) bool { return c.LostBytes > 0 }); i >= 0 {
		damaged := &r.Copies[i]
		r.Reason = fmt.Sprintf("%s of server %s are damaged, and no other copy could supply them", units.Bytes(damaged.LostBytes), damaged.Server)
		r.Next = explain.LostAdvice(new(s.host.Describe(ctx, v)), damaged.Server).Text
	}
	if x := r.Left; x != nil {
		r.Reason = explain.Verdict(x)
		r.Next = explain.Remedy(new(s.host.Describe(ctx, v)), s.host.Server.ID(), x).Text
	}
	return r, nil
}

// verifyElsewhere has another server run a verify (scrub) request in place of next. That is needed if this
// server has no copy, or if the request accepts another server's image. A request that is addressed to this server is
// not forwarded, and fails here.
func (s *service) verifyElsewhere(ctx context.Context, in *operation.Input, next operation.Run) (any, error) {
	t := in.Target
	self := s.host.Server.ID().String()
	q := *in.Body.(*client.VerifyRequest)
	if in.Query.Has(relay.Passed) || in.Undecoded != nil {
		return next(ctx, in)
	}
	if st, ok := s.host.Volume(ctx, t.Name); ok && (len(st.Roster) == 0 || slices.Contains(explain.Copies(st.Roster), self) && cmp.Or(q.Accept, self) == self) {
		return next(ctx, in)
	}
	poll := s.host.PollStatus(ctx, "")
	v := poll.ClusterVolume(t.Name)
	if v == nil || !t.ID.IsZero() && t.ID.String() != v.UUID {
		return next(ctx, in)
	}
	return s.verifyAtCopy(ctx, v, q)
}

// verifyAtCopy sends a verify request to the volume's copies one after another, the master first, until one succeeds. A
// request that accepts an image goes only to the server with that image.
func (s *service) verifyAtCopy(ctx context.Context, v *client.ClusterVolume, q client.VerifyRequest) (out client.VerifyReport, err error) {
	order := explain.Copies(v.Roster)
	for _, first := range []string{v.Master, q.Accept} {
		if i := slices.Index(order, first); i >= 0 {
			order = slices.Insert(slices.Delete(order, i, i+1), 0, first)
		}
	}
	if q.Accept != "" {
		order = order[:min(1, len(order))]
	}
	var failure error
	in := *operation.InputOf(ctx)
	in.Target = operation.Target{Name: v.Name}
	_ = in.Target.ID.UnmarshalText([]byte(v.UUID)) // without a valid uuid, the request goes by the name
	for _, name := range order {
		var r client.VerifyReport
		id, err := record.ParseServerID(name)
		if err == nil {
			r, err = relay.Post[client.VerifyReport](ctx, s.host.Server.Relay, id, in.PassTo(id, "").URI, q)
		}
		if err == nil {
			r.Server = name
			return r, nil
		}
		// Prefer an error that is not a refusal, because that server may have repaired blocks before it failed.
		if failure == nil || client.IsRefusal(failure) && !client.IsRefusal(err) {
			failure = err
		}
	}
	return out, cmp.Or(failure, fault.Kind{Cause: client.CauseUnavailable}.New("no server has a copy of volume "+v.Name))
}
