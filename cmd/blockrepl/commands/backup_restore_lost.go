package commands

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

// findRestored is findVolume for a restore, which is often typed after servers were lost. A dry run then still says
// what the archive has, so that the operator can look before giving anything up.
func findRestored(c *cli.Context, a *client.Client, volume string, dryRun bool) (bool, error) {
	ctx, cancel := context.WithTimeout(c.Context, findWait)
	defer cancel()
	s, err := a.ClusterStatus(ctx, "")
	if err != nil {
		return false, err
	}
	if err := checkLosses(&s, volume); err != nil && !dryRun {
		return false, err
	} else if err != nil {
		return false, nil
	}
	return findVolume(c, a, volume)
}

// checkLosses returns an error if lost servers still hold the volume's name, or the majority that would create it.
// The error lists every command that clears the way.
func checkLosses(s *client.ClusterStatus, volume string) error {
	v := s.ClusterVolume(volume)
	if v != nil && v.State != client.StateUnreachable {
		return nil
	}
	var away, why, steps []string
	voters := 0
	for i := range s.Servers {
		if o := &s.Servers[i]; !o.Door && !o.Runs() {
			away = append(away, o.Server)
		} else if !o.Door {
			voters++
		}
	}
	if v != nil {
		why = append(why, fmt.Sprintf("volume %s exists, but %s", volume, v.Reason))
		steps = append(steps, fmt.Sprintf("blockrepl volume remove %s --no-majority", volume))
	}
	if len(away) > 0 && (len(away) >= voters || s.Incomplete != "") {
		why = append(why, "a new volume needs a majority of the cluster's servers")
		for _, id := range away {
			step := fmt.Sprintf("blockrepl server retire %s --no-majority", id)
			if slices.ContainsFunc(s.ClusterVolumes, func(o client.ClusterVolume) bool {
				return o.Name != volume && o.State == client.StateUnreachable && slices.ContainsFunc(o.Roster, func(m client.MemberStatus) bool { return m.Server == id })
			}) {
				step += " --accept-loss"
			}
			steps = append(steps, step)
		}
	}
	if len(steps) == 0 {
		return nil
	}
	next := "if its data is lost for good: "
	if len(away) > 0 {
		next = fmt.Sprintf("start %s; or, if they are gone for good: ", strings.Join(away, ", "))
	}
	return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("backup restore: %s", strings.Join(why, "; ")),
		Next: next + strings.Join(steps, "; ") + "; then repeat this command"}
}
