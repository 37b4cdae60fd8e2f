package commands

import (
	"fmt"
	"io"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/concern"
	"github.com/urfave/cli/v2"
)

const memberExits = `
EXIT STATUS:
   0 done   1 an error   3 refused, the message says why   6 the server does not answer`

func memberFlags(more ...cli.Flag) []cli.Flag {
	return adminFlags(append([]cli.Flag{
		dryRunFlag(),
		&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "continue although only the master will hold all of the data"},
		&cli.BoolFlag{Name: "accept-loss", Usage: "continue although SERVER may have the last content of a snapshot, or data on the volume's device"},
		&cli.BoolFlag{Name: "accept-damage", Usage: "continue although a scrub found a difference that is not repaired"},
	}, more...)...)
}

func init() {
	register("volume member", 10, memberAddCommand)
	register("volume member", 20, memberRemoveCommand)
	register("volume member", 40, memberListCommand)
}

func memberAddCommand() *cli.Command {
	return &cli.Command{
		Name:      "add",
		Usage:     "add a server to a volume, or change what it does there",
		UsageText: "blockrepl volume member add VOLUME SERVER [--witness | --async] [options]",
		Description: `Asks the master of VOLUME to add SERVER. SERVER gets all data first; writes wait for it only once
it has everything. A new server must first join with "blockrepl server invite". Where servers
have no TLS, SERVER needs a [[volume]] table of VOLUME.

With --witness it votes and holds no data: two copies and a witness on a small machine fail over
by themselves. With --async it gets a copy that no write waits for, as far away as you like. An
asynchronous copy does not vote, and may lack the newest writes.

Without an option, a witness or an asynchronous copy becomes a full copy. If the change
would leave a single full copy, the command asks for --yes.

EXAMPLES:
   blockrepl volume member add vol0 d
   blockrepl volume member add vol0 w --witness
   blockrepl volume member add vol0 far --async --dry-run` + memberExits,
		Flags: memberFlags(
			&cli.BoolFlag{Name: "witness", Usage: "SERVER votes and holds no data"},
			&cli.BoolFlag{Name: "async", Usage: "SERVER gets a copy that no write waits for"},
		),
		Action: adminAction(exactly("VOLUME", "SERVER"), func(c *cli.Context, a *client.Client) error {
			role := client.RoleCopy
			switch {
			case c.Bool("witness") && c.Bool("async"):
				return term.Usagef("--witness and --async exclude each other")
			case c.Bool("witness"):
				role = client.RoleWitness
			case c.Bool("async"):
				role = client.RoleAsync
			}
			return changeMember(c, a, role)
		}),
	}
}

func memberRemoveCommand() *cli.Command {
	return &cli.Command{
		Name:      "remove",
		Usage:     "take a server out of a volume",
		UsageText: "blockrepl volume member remove VOLUME SERVER [options]",
		Description: `Asks the master of VOLUME to continue without SERVER for good: it no longer votes, no write
waits for it, and no records are kept for it. It usually keeps its data for seven days; to delete
the data at once, type "blockrepl volume remove VOLUME --copy SERVER".

The master cannot be removed: promote another server first. If the change would leave a
single full copy, the command asks for --yes. If SERVER may have a snapshot that no other copy
has yet, it asks for --accept-loss. If too few servers answer, run "blockrepl volume member
exclude" first for those that are off for good. While a difference that a scrub found is not
repaired, removing a running copy other than the outvoted one needs --accept-damage.

EXAMPLES:
   blockrepl volume member remove vol0 a
   blockrepl volume member remove vol0 a --dry-run --json` + memberExits,
		Flags:  memberFlags(),
		Action: adminAction(exactly("VOLUME", "SERVER"), func(c *cli.Context, a *client.Client) error { return changeMember(c, a, "") }),
	}
}

func changeMember(c *cli.Context, a *client.Client, role string) error {
	request := client.MemberRequest{Server: c.Args().Get(1), Role: role, DryRun: c.Bool("dry-run"), Yes: c.Bool("yes"),
		AcceptDamage: c.Bool("accept-damage"), AcceptLoss: c.Bool("accept-loss")}
	r, err := carryOut(c, a.Member, c.Args().First(), request, func(w io.Writer, r *client.MemberReport) {
		fmt.Fprintln(w, r.Note)
		printMembers(w, r.Roster)
	})
	if err == nil && r.Needs != "" {
		return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("%s: the command would be refused", commandName(c)), Next: "to accept the risk, add " + r.Needs}
	}
	return err
}

func memberListCommand() *cli.Command {
	return &cli.Command{
		Name:      "list",
		Usage:     "list the servers of a volume",
		UsageText: "blockrepl volume member list VOLUME [--admin ADDR] [--json]",
		Description: `Prints what each server of VOLUME does.

EXAMPLES:
   blockrepl volume member list vol0
   blockrepl volume member list vol0 --json | jq -r '.[].server'

EXIT STATUS:
   0 done   1 an error   6 the server does not answer`,
		Flags: adminFlags(),
		Action: adminAction(oneVolume, func(c *cli.Context, a *client.Client) error {
			s, err := askStatus(c.Context, c, a, false)
			if err != nil {
				return err
			}
			list := s.roster()
			if note := concern.OfIgnorance(&s.ClusterStatus).Reason(); note != "" {
				fmt.Fprintln(c.App.ErrWriter, "blockrepl: "+note)
			}
			return output(c, list, func(w io.Writer) { printMembers(w, list) })
		}),
	}
}

// roster returns the members of the requested volume. The responding server need not be one of them.
func (s *statusResponse) roster() []client.MemberStatus {
	if v := s.ClusterVolume(s.volume); v != nil {
		return v.Roster
	}
	return s.Volumes[0].Roster
}

func printMembers(w io.Writer, list []client.MemberStatus) {
	t := term.NewTable(w)
	for _, m := range list {
		votes := "no vote"
		sync := ""
		if m.Votes {
			votes = "votes"
		}
		if m.InSync {
			sync = "in sync"
		}
		t.Row(m.Server, m.Role, votes, sync)
	}
	t.Flush()
}

// roleOf returns a server's current role in the volume, or "" if it is not a member.
func roleOf(v *client.VolumeStatus, id string) string {
	for _, m := range v.Roster {
		if m.Server == id {
			return m.Role
		}
	}
	return ""
}
