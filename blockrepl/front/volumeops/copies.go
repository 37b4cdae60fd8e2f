package volumeops

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: volume set copies=N. Does: has copies_plan.go choose the servers, and checks what no single change of a
// member can see. Goes to: the operation `volume member`, with its rights and its guards.

var memberChange = operation.RefTo[client.MemberRequest, client.MemberReport]("volume member")

// setCopies gives v that many synchronous copies, and adds the changes to out. It does not wait for new copies to be
// filled. After an interruption the same request makes the remaining changes.
func (s *service) setCopies(ctx context.Context, v *volume.Volume, copies int, dryRun bool, out *client.SetReport) error {
	p, err := s.planCopies(ctx, v, copies)
	if err != nil {
		return err
	}
	out.Copies, out.Members = int64(copies), make([]string, len(p.steps))
	if len(p.steps) > 0 {
		out.OnDegraded = p.roster.FitPolicy().OnDegraded.String()
	}
	at := operation.At{Volume: v.Name(), ID: v.UUID(), Server: s.host.Server.ID()}
	var edits []edit
	for i, q := range p.steps {
		q.Yes = copies == 1 // checkFewer has asked for the sender's consent
		edits = append(edits, edit{"role for " + q.Server, func(dryRun bool) error {
			// A witness is refused until the second copy is a member, which no dry run brings about.
			if dryRun && i > 0 && q.Role == client.RoleWitness && p.steps[0].Role == client.RoleCopy {
				out.Members[i] = q.Server + " would be a witness"
				return nil
			}
			q.DryRun = dryRun
			r, err := operation.Call(ctx, s.host, memberChange, at, q)
			if err == nil && r.Needs != "" {
				return refuseCopies("%s; wait until `%v` shows no problem", r.Note, finding.Run("status", v.Name()))
			}
			out.Members[i] = r.Note
			return err
		}})
	}
	return applyEdits(edits, dryRun)
}

// planCopies returns the changes of members that give v that many copies.
func (s *service) planCopies(ctx context.Context, v *volume.Volume, copies int) (*copiesPlan, error) {
	precondition, err := v.Confirm(ctx)
	if err != nil {
		return nil, err
	}
	if master := precondition.Epoch.Server; master != s.host.Server.ID() {
		return nil, &replica.ElsewhereError{Server: master}
	}
	status, err := v.StatusSoon(ctx)
	if err != nil {
		return nil, err
	}
	r := &status.Config.Roster
	if r.Move.Cause != 0 {
		return nil, refuseCopies("volume %s is moving off %s; try again when `%v` shows that it has moved", v.Name(), r.Move.From, finding.Run("status", v.Name()))
	}
	seed := [32]byte{}
	copy(seed[:], v.UUID().String()) // so that a dry run chooses the same servers
	p := &copiesPlan{roster: *r, servers: s.host.Server.Healer().PollLoads(ctx), rng: rand.New(rand.NewChaCha8(seed)),
		request:   placement.Request{Tags: parse.List(r.Tags), Apart: r.Apart, Bytes: v.DataBytes(), SizeBytes: status.Size},
		hasWriter: func(id record.ServerID) bool { return v.HasWriterAt(ctx, id) }}
	if copies > r.Count(roster.Copy) && !v.InDataDir() {
		return nil, refuseCopies("a new copy of %s overwrites the path of its option %s, so name the server: %v",
			v.Name(), option.Image, finding.Run("volume member add", v.Name(), "SERVER"))
	}
	if err := p.reach(copies); err != nil {
		return nil, refuseCopies("volume %s cannot have %d copies: %w", v.Name(), copies, err)
	}
	if copies < r.Count(roster.Copy) {
		err = checkFewer(ctx, v, &p.roster)
	}
	return p, err
}

// checkFewer refuses the members next if they lack a named snapshot, or are too few for the chosen policy. A single copy
// needs the sender's consent.
func checkFewer(ctx context.Context, v *volume.Volume, next *roster.Roster) error {
	if next.ChosenPolicy() == roster.Majority && next.Lasting() < 3 {
		return refuseCopies("on_degraded=majority needs three servers that vote; first type: %v", finding.Run("volume set", v.Name(), "on_degraded=suspend"))
	}
	stays := func(id string) bool { return slices.Contains(roster.Strings(next.Copies()), id) }
	for _, b := range v.PointInTime().AllSnapshots(ctx).Snapshots {
		if !b.Automatic && !b.Lost && !slices.ContainsFunc(b.Servers, stays) {
			return refuseCopies("no copy that would stay has the content of snapshot %s; wait until `%v` shows one of %s",
				b.Name, finding.Run("snapshot list", v.Name()), strings.Join(roster.Strings(next.Copies()), ", "))
		}
	}
	if next.Count(roster.Copy) == 1 && !operation.InputOf(ctx).Has(operation.AcceptLoss) {
		return fault.Loss(fmt.Sprintf("the redundancy of %s, because only %s keeps a full copy", v.Name(), next.Master()))
	}
	return nil
}

func refuseCopies(format string, args ...any) error {
	return fault.Because(client.CauseState, finding.Errorf("%w: "+format, append([]any{replica.ErrRefused}, args...)...))
}
