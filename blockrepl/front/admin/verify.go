package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the verify command, and the results of scrubs. Does: runs it here or on a server with a copy, and
// explains the results. Goes to: the report, the status, and the refusal of a promotion.

func (d *API) verify(ctx context.Context, v *volume.Volume, q client.VerifyRequest) (client.VerifyReport, error) {
	r, err := v.Verify(ctx, q)
	if err != nil {
		return r, err
	}
	if i := slices.IndexFunc(r.Copies, func(c client.VerifiedCopy) bool { return c.LostBytes > 0 }); i >= 0 {
		damaged := &r.Copies[i]
		r.Reason = fmt.Sprintf("%s of server %s are damaged, and no other copy could supply them", units.Bytes(damaged.LostBytes), damaged.Server)
		r.Next = d.diagnosisForAll(ctx, v).lostAdvice(damaged.Server)
	}
	if x := r.Left; x != nil {
		t := d.diagnosisForAll(ctx, v)
		r.Reason = verdict(x)
		r.Next = t.remedy(x)
	}
	return r, nil
}

// diagnosisForAll returns a diagnosis whose texts can be read on any server.
func (d *API) diagnosisForAll(ctx context.Context, v *volume.Volume) *diagnosis {
	st := d.volume(ctx, v)
	return &diagnosis{VolumeStatus: &st, say: explain.Speaker{Volume: v.Name(), Self: d.server.ID(), Passes: d.server.Passes, Away: true}}
}

// verifyElsewhere has another server run a verify (scrub) request in place of next. That is needed if this
// server has no copy, or if the request accepts another server's image. A request that is addressed to this server is
// not forwarded, and fails here.
func (d *API) verifyElsewhere(ctx context.Context, in *operation.Input, next operation.Run) (any, error) {
	t := in.Target
	self := d.server.ID().String()
	q := *in.Body.(*client.VerifyRequest)
	if in.Query.Has(relay.Passed) || in.Undecoded != nil {
		return next(ctx, in)
	}
	if st, ok := d.Volume(ctx, t.Name); ok && (len(st.Roster) == 0 || slices.Contains(copies(st.Roster), self) && cmp.Or(q.Accept, self) == self) {
		return next(ctx, in)
	}
	poll := d.PollStatus(ctx, "")
	v := poll.ClusterVolume(t.Name)
	if v == nil || !t.ID.IsZero() && t.ID.String() != v.UUID {
		return next(ctx, in)
	}
	return d.verifyAtCopy(ctx, v, q)
}

// verifyAtCopy sends a verify request to the volume's copies one after another, the master first, until one succeeds. A
// request that accepts an image goes only to the server with that image.
func (d *API) verifyAtCopy(ctx context.Context, v *client.ClusterVolume, q client.VerifyRequest) (out client.VerifyReport, err error) {
	order := copies(v.Roster)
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
			r, err = relay.Post[client.VerifyReport](ctx, d.server.Relay, id, in.PassTo(id, "").URI, q)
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
	return out, cmp.Or(failure, errors.New("no server has a copy of volume "+v.Name))
}

// copies returns the members that hold data.
func copies(roster []client.MemberStatus) (ids []string) {
	for _, m := range roster {
		if m.Role != client.RoleWitness {
			ids = append(ids, m.Server)
		}
	}
	return ids
}

// lostAdvice returns the next step for blocks that fail their checksums on a server, and that no copy in sync has. A
// mount of the image causes that too. Accepting the image is advised only if no absent copy could have the blocks.
func (t *diagnosis) lostAdvice(server string) string {
	const rewrite = "otherwise write these bytes again, for example by restoring their files"
	if slices.ContainsFunc(copies(t.Roster), func(id string) bool { return id != server && !slices.Contains(t.InSync, id) }) {
		return "start any copy that is down; " + rewrite
	}
	return fmt.Sprintf("if the image was mounted or changed while %s was stopped, accept it: blockrepl volume scrub %s --accept %[1]s; %[3]s", server, t.Name, rewrite)
}

// scrubbed adds the results of scrubs and repairs to the status.
func (t *diagnosis) scrubbed(here *volume.Local) {
	t.Verify = here.Verify
	t.Scrub = here.Scrub
	if t.State != client.StateHealthy && t.State != client.StateDegraded {
		return
	}
	degraded := func(why, next string) {
		t.State = client.StateDegraded
		t.add(finding.Damage, t.say.Text("{at}%s", why), finding.Quote(next))
	}
	if s := t.Scrub; s != nil && s.LostBytes > 0 {
		degraded(fmt.Sprintf("reads of %s fail, because no copy in sync has them intact", rangesText(s.Lost, s.LostBytes)), t.lostAdvice(t.say.Self.String()))
	}
	if x := t.Verify; x != nil {
		degraded(found(x)+": "+verdict(x), t.remedy(x))
	}
	if s := t.Scrub; s != nil && s.Rotting {
		degraded(fmt.Sprintf("the disk keeps damaging blocks; %d were repaired", s.RepairedBlocks), "replace the disk: blockrepl server drain "+t.say.Self.String())
	}
}

// rangesText names the first extents of a list that covers total bytes.
func rangesText(list []client.DifferentExtent, total int64) string {
	var parts []string
	for _, x := range list[:min(len(list), 3)] {
		parts = append(parts, fmt.Sprintf("%d bytes at %d", x.Length, x.Offset))
		total -= x.Length
	}
	if total > 0 {
		parts = append(parts, units.Bytes(total)+" elsewhere")
	}
	return strings.Join(parts, " and ")
}

func found(x *client.VerifyFinding) string {
	return fmt.Sprintf("verify found that %s differ from server %s's", rangesText(x.Different, x.DifferentBytes), x.Source)
}

// verdict explains why a scrub has not repaired a difference that it found between the volume's copies.
func verdict(x *client.VerifyFinding) string {
	switch {
	case !x.Suspect():
		return fmt.Sprintf("the image of %s is damaged, and was not repaired", x.Source)
	case len(x.Absent) > 0:
		return "either image may be the damaged one, because " + strings.Join(x.Absent, " and ") + " did not vote"
	}
	return "no majority shows which image is damaged"
}

// remedy returns the operator's next step for a difference that a scrub on this server found and could not repair.
func (t *diagnosis) remedy(x *client.VerifyFinding) string {
	again := "blockrepl volume scrub " + t.Name
	byHand := fmt.Sprintf("check the files through %s and through %s, since each serves its own copy; then name the intact one: %s --repair --winner SERVER", t.say.Self, x.Source, again)
	absent := slices.DeleteFunc(slices.Clone(x.Absent), func(id string) bool { return !slices.Contains(t.Members, id) })
	down := slices.DeleteFunc(slices.Clone(absent), func(id string) bool {
		return !slices.ContainsFunc(t.Peers, func(p client.PeerStatus) bool { return p.Server == id && p.State == "down" })
	})
	switch {
	case !x.Suspect():
		return again
	case len(down) > 0:
		return fmt.Sprintf("start %s, whose copy is needed for a majority; then %s", strings.Join(down, " and "), again)
	case len(absent) > 0:
		return fmt.Sprintf("wait until %s has caught up, then %s; or %s", strings.Join(absent, " and "), again, byHand)
	}
	return byHand
}

// barPromotion turns the report of a possible promotion into a refusal, because the image is suspect.
func (d *API) barPromotion(ctx context.Context, v *volume.Volume, r *client.PromoteReport) {
	r.Allowed = false
	r.Needs = "--accept-damage"
	r.Warning = ""
	r.Reason = "verify found a difference in this server's image, and clients and new copies would get the differing bytes"
	if t := d.diagnosisForAll(ctx, v); t.Verify != nil {
		r.Reason = fmt.Sprintf("%s: %s; better: %s", found(t.Verify), verdict(t.Verify), t.remedy(t.Verify))
	}
}

// addImageWarning appends doubts about the local image to the warning of a promotion or its dry run, because this image
// would become the reference for the others.
func addImageWarning(here *volume.Local, volume, warning string) string {
	var doubt string
	switch {
	case here.Verify.Suspect():
		doubt = "in the image of this server " + found(here.Verify)
	case here.Scrub != nil && here.Scrub.RepairedLately:
		doubt = "this server's disk damaged blocks within the last day, which were repaired; check it again: blockrepl volume scrub " + volume
	default:
		return warning
	}
	return strings.TrimPrefix(warning+"; "+doubt, "; ")
}
