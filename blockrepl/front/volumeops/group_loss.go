package volumeops

import (
	"context"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/schedule"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: volume set. Does: finds the snapshots that a new group or schedule deletes, in all volumes that share
// the schedule before or afterwards. Goes to: the refusal, unless the sender accepts that loss.

// groupLoss describes the scheduled snapshots that are deleted if the settings of v become now, or returns "".
func (s *service) groupLoss(ctx context.Context, v *volume.Volume, was, now roster.Settings) (string, error) {
	self := func(s roster.Settings) directory.Volume {
		return directory.Volume{ID: v.UUID(), Name: v.Name(), Group: s.Group(), Schedule: s.Get(roster.KeySnapshots)}
	}
	var others []directory.Volume
	for _, group := range slices.Compact([]string{was.Group(), now.Group()}) {
		others = append(others, s.host.Server.Directory().Metadata().Group(group)...)
	}
	others = slices.DeleteFunc(others, func(o directory.Volume) bool { return o.ID == v.UUID() })
	before := append([]directory.Volume{self(was)}, others...)
	after := append([]directory.Volume{self(now)}, others...)

	var losses []string
	for i, changed := range after {
		plan := planOf(&changed, after)
		if plan == planOf(&before[i], before) || plan == (schedule.Plan{}) {
			continue
		}
		list, err := s.currentSnapshots(ctx, operation.At{Volume: changed.Name, ID: changed.ID})
		if err != nil {
			return "", err
		}
		if loss := (option.Values{option.Snapshots: plan.String()}).Loss(&list, s.host.Server.Wall()); loss != "" {
			losses = append(losses, loss+" of "+changed.Name)
		}
	}
	return strings.Join(losses, ", and "), nil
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
