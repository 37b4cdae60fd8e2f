package restorejob

import (
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
)

// Comes from: plan.go, and attended.go. Does: decides, without I/O, whether lost servers stand
// in the way of a restore. Goes to: the refusal.

// CheckLosses returns an error if lost servers block a restore: they hold a volume of that name, or the cluster lacks
// the majority to create a volume. The error lists the commands that clear the way, in an order in which none is
// refused.
func CheckLosses(s *client.ClusterStatus, volume string) error {
	v := s.ClusterVolume(volume)
	if v != nil && v.State != client.StateUnreachable {
		return nil
	}
	var why, steps []string
	away, lacksMajority := overview.Away(s)
	if v != nil {
		why = append(why, fmt.Sprintf("volume %s exists, but %s", volume, v.Reason))
		steps = append(steps, finding.Run("volume remove", volume, "--no-majority").Text)
	}
	if lacksMajority {
		why = append(why, "a new volume needs a majority of the cluster's servers")
		steps = append(steps, retirements(s, away, volume)...)
	}
	if len(steps) == 0 {
		return nil
	}
	next := "if the volume's data is lost for good: "
	if len(away) > 0 {
		next = fmt.Sprintf("start %s; or, if they are gone for good: ", strings.Join(away, ", "))
	}
	return unavailable("backup restore: "+strings.Join(why, "; "), next+strings.Join(steps, "; ")+"; then repeat this command")
}

// stepsMax limits the advice for lost servers: once it has this many commands, it adds none for further volumes.
const stepsMax = 12

// retirements returns the commands that retire the servers in away, or only the first commands if there are many. It
// assumes that the volume named removed is removed before those commands run.
func retirements(s *client.ClusterStatus, away []string, removed string) (steps []string) {
	var removals, restores []string // commands for the volumes that lose every copy; restore --all leaves those out once they are removed
	for i := range s.ClusterVolumes {
		v := &s.ClusterVolumes[i]
		advice, survives := overview.Abandon(s, v)
		var more []string
		for _, step := range advice {
			more = append(more, step.Text)
		}
		switch {
		case v.State == client.StateUnreachable:
		case !survives:
			removals, restores = append(removals, more...), append(restores, finding.Run("backup restore", v.Name).Text)
		case len(more) > 0 && len(steps) >= stepsMax:
			return steps
		default:
			steps = append(steps, more...)
		}
	}
	steps = append(steps, removals...)
	for _, id := range away {
		step := finding.Run("server retire", id, "--no-majority").Text
		if slices.ContainsFunc(s.ClusterVolumes, func(o client.ClusterVolume) bool {
			return o.Name != removed && o.State == client.StateUnreachable && slices.ContainsFunc(o.Roster, func(m client.MemberStatus) bool { return m.Server == id })
		}) {
			step += " --accept-loss"
		}
		steps = append(steps, step)
	}
	return append(steps, restores...)
}
