package server

import (
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/resync"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: POST …/verify on a copy. Does: chooses the source and the voters, and compares the image using
// package resync. Goes to: the VerifyReport and the status (verify_finding.go).

// Verify compares the whole image with that of another copy.
func (v *Volume) Verify(ctx context.Context, q client.VerifyRequest) (client.VerifyReport, error) {
	view, err := v.ViewSoon(ctx)
	switch {
	case err != nil:
		return client.VerifyReport{}, err
	case v.img == nil:
		return client.VerifyReport{}, fmt.Errorf("%w: %w", replica.ErrRefused, v.closed())
	case !view.Serving && (view.Role != wire.RoleSlave || view.Resync != nil || view.Committed == 0 || view.Config.Master() == view.Self):
		why, _ := explain.View(&view, nil)
		return client.VerifyReport{}, fmt.Errorf("%w: this server does not follow a master now: %s", replica.ErrRefused, why)
	}
	end := v.finding.Begin()
	standing, unheard := v.Findings(ctx, &view.Config.Roster) // the vote does not depend on a peer's admin API
	r := &resync.Verification{Volume: resyncAdapter{v}, Image: v.img, Tag: v.tag, Self: view.Self, Answers: &v.transfers.extents, Epoch: view.Epoch,
		Voters: votersOf(&view.Config.Roster, standing), Outvoted: outvotedIn(standing, copiesOf(&view.Config.Roster)),
		LinkTo: v.linkTo, Repair: q.Repair, Log: v.logr}
	if err := v.chooseSource(ctx, r, &view, q.From); err != nil {
		return client.VerifyReport{}, err
	}
	source := r.Source.Peer()
	// Two copies cannot vote, so --repair on the slave is the operator's choice of the master's side, unless
	// the master was outvoted or cannot say.
	pair := source == view.Config.Master() && !slices.ContainsFunc(r.Voters, func(id record.ServerID) bool { return id != view.Self && id != source })
	r.Trust = q.From != "" || pair && unheard == nil && !standing[source].Outvoted() && len(r.Outvoted[source]) == 0

	found, err := v.compare(ctx, r)
	left := v.findingOf(r, &found)
	report := client.VerifyReport{Volume: v.Name(), Server: view.Self.String(), Source: source.String(), ComparedBytes: found.Compared,
		DifferentBytes: found.Bytes, Different: extentsOf(&found.Blocks), RepairedBytes: found.Repaired, Repaired: found.Repaired > 0 && left == nil, Left: left}
	theirs := sourceFinding(view.Self, left, &found)
	if theirs != nil {
		// If the source cannot store its damage, the finding stays here and names it.
		if v.sendVerdict(ctx, source, theirs) == nil && !left.Suspect() {
			left = nil
		}
	}
	intact := report.Left == nil && err == nil
	if x := standing[view.Self]; intact && found.Bytes == 0 && provesNothing(x, &view, source) {
		intact, left = false, x
	}
	for id, x := range standing { // a suspect peer is cleared only by a comparison with it
		if x.Source == report.Server && (intact && !x.Suspect() || id == source && x.Suspect() && theirs == nil && err == nil) {
			_ = v.sendVerdict(ctx, id, nil) // otherwise its own verify clears it
		}
	}
	if intact {
		left = v.stillOpen(standing[view.Self], &view, source)
	}
	end(left, err)
	if found.Bytes > 0 {
		v.noteDifference(source, found.Bytes, found.Extents[0].Lo, report.Repaired)
	}
	if err != nil {
		return report, fmt.Errorf("verify volume %q against server %s: %w", v.Name(), source, err)
	}
	return report, nil
}

// blamesSource reports whether a finding's source may be the damaged side. Only a comparison with that server
// settles it, even if another one leads by now.
func blamesSource(x *client.VerifyFinding) bool {
	return x != nil && (x.DamagedBytes == 0 || x.SourceDamagedBytes > 0 || x.UndecidedBytes > 0)
}

// provesNothing reports whether the outvoted image of x may equal that of source merely because source was copied
// from it, while a copy that could tell is still a member.
func provesNothing(x *client.VerifyFinding, view *replica.View, source record.ServerID) bool {
	voted := func(id record.ServerID) bool { return id != view.Self && slices.Contains(x.Voters, id.String()) }
	return x.Outvoted() && !voted(source) && slices.ContainsFunc(copiesOf(&view.Config.Roster), voted)
}

// stillOpen returns what remains of the finding x after the local image has proved intact against equal. If the
// source of x is away, the doubt falls on it; dropping x would let it return as healthy.
func (v *Volume) stillOpen(x *client.VerifyFinding, view *replica.View, equal record.ServerID) *client.VerifyFinding {
	away := func(p replica.PeerView) bool {
		return p.Server.String() == x.Source && p.Server != equal && p.Role != roster.Witness && p.State == health.Down
	}
	if !blamesSource(x) || !slices.ContainsFunc(view.Peers, away) {
		return nil
	}
	rest := *x
	rest.DamagedBytes, rest.UndecidedBytes, rest.SourceDamagedBytes = 0, 0, x.DifferentBytes
	rest.Damaged, rest.Absent, rest.Silent = nil, nil, nil
	if len(x.Voters) > 0 && !slices.Contains(x.Voters, equal.String()) {
		return x // equal may have been copied from here
	}
	return &rest
}

// copiesOf returns the members that hold data.
func copiesOf(r *roster.Roster) (ids []record.ServerID) {
	for _, m := range r.Members {
		if m.Role != roster.Witness {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// votersOf returns the copies whose bytes count in a vote. One that is being made, or was made after a standing
// finding, only repeats the bytes of its master.
func votersOf(r *roster.Roster, standing map[record.ServerID]*client.VerifyFinding) []record.ServerID {
	return slices.DeleteFunc(copiesOf(r), func(id record.ServerID) bool {
		for _, x := range standing {
			if len(x.Voters) > 0 && !slices.Contains(x.Voters, id.String()) {
				return true
			}
		}
		return id == r.Move.To
	})
}

// linkTo returns the link to a peer, or nil.
func (v *Volume) linkTo(id record.ServerID) resync.Transport {
	if l := v.s.links.To(id); l != nil {
		return l
	}
	return nil
}

// chooseSource sets the copy that r compares with: the one named by from, else the master. The master itself
// takes an in-sync slave. A server that an open finding names goes first, then those that outvoted this one.
func (v *Volume) chooseSource(ctx context.Context, r *resync.Verification, view *replica.View, from string) error {
	master := view.Config.Master()
	choice := []record.ServerID{master}
	switch {
	case from != "":
		choice = slices.DeleteFunc(copiesOf(&view.Config.Roster), func(id record.ServerID) bool { return id.String() != from || id == view.Self })
		if len(choice) == 0 {
			return fmt.Errorf("%w: --from %s: name another server that has a copy of volume %s", ErrBadRequest, from, v.Name())
		}
	case view.Serving:
		choice = slices.DeleteFunc(roster.IDs(view.Config.InSync), func(id record.ServerID) bool { return id == master })
		if len(choice) == 0 {
			return fmt.Errorf("%w: no other copy is in sync, so there is nothing to compare with", replica.ErrRefused)
		}
	}
	x, inSync := v.finding.Now(), roster.IDs(view.Config.InSync)
	if from == "" && provesNothing(x, view, choice[0]) {
		voters := slices.DeleteFunc(slices.Clone(inSync), func(id record.ServerID) bool { return id == view.Self || provesNothing(x, view, id) })
		choice = append(voters, slices.DeleteFunc(choice, func(id record.ServerID) bool { return slices.Contains(voters, id) })...)
	}
	if from == "" && (blamesSource(x) || x != nil && view.Serving) {
		if i := slices.Index(idNames(inSync), x.Source); i >= 0 {
			choice = append([]record.ServerID{inSync[i]}, slices.DeleteFunc(choice, func(id record.ServerID) bool { return id == inSync[i] })...)
		}
	}
	for _, id := range choice {
		if l := v.s.links.To(id); l != nil && (id == master || r.Probe(ctx, l)) {
			r.Source, r.Holes = l, l.Version() >= wire.HolesSince
			return nil
		}
	}
	if slices.Contains(choice, master) {
		return fmt.Errorf("%w: no link to the master %s", replica.ErrRefused, master)
	}
	return fmt.Errorf("%w: no answer from %s to compare with; verify that server against the master instead", replica.ErrRefused, roster.Names(choice))
}

// compare runs a verification and shows its progress.
func (v *Volume) compare(ctx context.Context, r *resync.Verification) (resync.Difference, error) {
	r.Work = v.works.Begin("verify", v.img.Size())
	defer r.Work.End()
	return r.Run(ctx)
}

// noteDifference logs that the image differs from a peer's. The key "master" is part of the released event.
func (v *Volume) noteDifference(peer record.ServerID, bytes, first int64, repaired bool) {
	n := &replica.Note{Text: "image differs from another copy", Warn: true, Args: []any{
		"master", peer.String(), "bytes", bytes, "first", first, "repaired", repaired}}
	v.in.call(func() { v.reporter.note(n) }) // dropped if the volume is stopping
}
