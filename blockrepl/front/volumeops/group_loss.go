package volumeops

import (
	"context"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/schedule"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// The volumes of a group share their schedules. So a volume that enters, leaves or changes its schedule can cost the
// others their scheduled snapshots. This file finds those snapshots, for a refusal.

// newPlan is the schedule that will apply to a volume.
type newPlan struct {
	volume directory.Volume
	plan   schedule.Plan
}

// asMember returns v with the group and the schedule of the given settings.
func asMember(v *volume.Volume, s roster.Settings) directory.Volume {
	m := newMember(s)
	m.ID, m.Name = v.UUID(), v.Name()
	return m
}

// newMember is asMember for a volume that does not exist yet.
func newMember(s roster.Settings) directory.Volume {
	return directory.Volume{Group: s.Group(), Schedule: s.Get(roster.KeySnapshots)}
}

// newPlans returns the schedules that change if a volume that was becomes now: its own, and those of the other volumes
// in its groups. It leaves out a schedule that ends, because that deletes nothing.
func (s *service) newPlans(was, now directory.Volume) (own, others []newPlan) {
	var rest []directory.Volume
	for _, group := range slices.Compact([]string{was.Group, now.Group}) {
		rest = append(rest, s.host.Server.Directory().Metadata().Group(group)...)
	}
	rest = slices.DeleteFunc(rest, func(o directory.Volume) bool { return o.ID == now.ID })
	before := append([]directory.Volume{was}, rest...)
	after := append([]directory.Volume{now}, rest...)
	for i, v := range after {
		switch plan := planOf(&v, after); {
		case plan == planOf(&before[i], before), plan == schedule.Plan{}:
		case v.ID == now.ID:
			own = append(own, newPlan{v, plan})
		default:
			others = append(others, newPlan{v, plan})
		}
	}
	return own, others
}

// planOf returns the schedule that applies to v, which is one of all.
func planOf(v *directory.Volume, all []directory.Volume) (plan schedule.Plan) {
	for _, o := range all {
		if o.ID == v.ID || v.Group != "" && o.Group == v.Group {
			own, _ := schedule.Parse(o.Schedule) // the servers follow no schedule that they cannot read
			plan = schedule.Join(plan, own)
		}
	}
	return plan
}

// lossByPlans describes the scheduled snapshots that the plans delete, or returns "".
func (s *service) lossByPlans(ctx context.Context, plans []newPlan) (string, error) {
	var losses []string
	for _, p := range plans {
		list, err := s.currentSnapshots(ctx, operation.At{Volume: p.volume.Name, ID: p.volume.ID})
		if err != nil {
			return "", err
		}
		if loss := (option.Values{option.Snapshots: p.plan.String()}).Loss(&list, s.host.Server.Wall()); loss != "" {
			losses = append(losses, loss+" of "+p.volume.Name)
		}
	}
	return strings.Join(losses, ", and "), nil
}

// checkEntering refuses a new or undeleted volume whose schedule would delete snapshots of its group. No flag accepts
// that loss, because nobody expects it from a command that makes a volume.
func (s *service) checkEntering(ctx context.Context, v directory.Volume) error {
	_, others := s.newPlans(directory.Volume{ID: v.ID}, v)
	if len(others) == 0 {
		return nil
	}
	if err := s.host.Server.Lifecycle().CheckGroup(ctx, v.ID, v.Group); err != nil { // first, because the loss names volumes
		return err
	}
	loss, err := s.lossByPlans(ctx, others)
	if err != nil || loss == "" {
		return err
	}
	cure := finding.Run("volume set", others[0].volume.Name, option.Snapshots+"="+others[0].plan.String())
	return fault.Kind{Cause: client.CauseState, Permanent: true}.Wrap(finding.Errorf(
		"%w: this volume's schedule would apply to all of group %s, and would delete %s; if nobody needs that, first type `%v`",
		replica.ErrRefused, v.Group, loss, cure))
}

// checkLeaving refuses the removal of a volume whose schedule keeps snapshots that the rest of its group would delete.
func (s *service) checkLeaving(ctx context.Context, v *volume.Volume) error {
	_, others := s.newPlans(asMember(v, v.State().Roster.Settings), asMember(v, ""))
	loss, err := s.lossByPlans(ctx, others)
	if err != nil || loss == "" {
		return err
	}
	return fault.Loss(loss + ", which only the schedule of " + v.Name() + " keeps")
}
