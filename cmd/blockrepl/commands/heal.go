package commands

import (
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/urfave/cli/v2"
)

func init() { register("server", 80, healCommand) }

func healCommand() *cli.Command {
	return &cli.Command{
		Name:      "heal",
		Usage:     "replace servers that are away, without waiting any longer",
		UsageText: "blockrepl server heal [SERVER...] [--all-volumes] [--no-wait] [--admin ADDR] [--json]",
		Description: `Replaces the copies and witnesses of each SERVER, or of all servers that are away, now.

The servers do this by themselves after heal_after, unless more than a quarter of the servers or
a whole zone went away within ten minutes. Use this command when you know that they will not
return. The order to replace SERVER holds until SERVER is back, even if you interrupt the
command.

EXAMPLES:
   blockrepl server heal
   blockrepl server heal c --all-volumes
` + moveExits,
		Flags:  adminFlags(&cli.BoolFlag{Name: "all-volumes", Usage: "include volumes whose heal_after is off"}, noWaitFlag(), dryRunFlag()),
		Action: adminAction(anyArguments, healServers),
	}
}

func healServers(c *cli.Context, a *client.Client) error {
	q := client.HealRequest{Servers: c.Args().Slice(), AllVolumes: c.Bool("all-volumes"), DryRun: c.Bool("dry-run")}
	r, err := askOnce(c, a.Heal, q)
	names := strings.Join(r.Servers, " ")
	switch {
	case err != nil:
		return err
	case len(r.Servers) == 0:
		return conclude(c, r, "no server is away", nil)
	case q.DryRun && c.Bool("json"):
		return conclude(c, r, "", blockedError(r.Moves))
	case q.DryRun:
		return printPlan(c, &client.MoveReport{Moves: r.Moves, Silent: r.Silent})
	case len(r.Silent) > 0:
		return afterMoves(&term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("the order did not reach %s", strings.Join(r.Silent, " ")), Next: "repeat the command"})
	case c.Bool("no-wait"):
		return conclude(c, r, "replacing "+names+"; to watch: "+finding.Run("status").Text, nil)
	}
	// Wait several times, because no master reports a move between two moves of one volume, or during a failover.
	for range healRounds {
		if _, err = followMoves(c, a, "", func(m *client.CopyMove) bool { return slices.Contains(r.Servers, m.From) }); err != nil {
			break
		}
		if err = checkReplaced(c, a, r.Servers, q.AllVolumes); err == nil {
			break
		}
	}
	return conclude(c, r, "no volume depends on "+names+" any more", afterMoves(err))
}

// healRounds is how many times `server heal` waits for moves before it reports the volumes that have not healed.
const healRounds = 5

// checkReplaced fails if a volume still has one of the servers as a member.
func checkReplaced(c *cli.Context, a *client.Client, servers []string, allVolumes bool) error {
	st, err := askOnce(c, a.ClusterStatus, "")
	left := slices.DeleteFunc(st.ClusterVolumes, func(v client.ClusterVolume) bool {
		return !slices.ContainsFunc(v.Roster, func(m client.MemberStatus) bool { return slices.Contains(servers, m.Server) })
	})
	if len(left) == 0 {
		return err
	}
	next := finding.Run("status", left[0].Name).Text
	if !allVolumes {
		next += "; to include volumes whose heal_after is off, add --all-volumes"
	}
	return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("%s did not heal, such as %s", term.Count(uint64(len(left)), "volume"), left[0].Name), Next: next}
}
