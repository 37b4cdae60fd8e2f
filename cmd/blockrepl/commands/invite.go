package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/setup"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/urfave/cli/v2"
)

// Comes from: an operator on the host with the CA. Does: issues a new server's certificate and deposits it
// with a running server. Goes to: the command to run on the new host (join.go).

func init() { register("server", 20, inviteCommand) }

func inviteCommand() *cli.Command {
	return &cli.Command{
		Name:      "invite",
		Usage:     "invite a new server to join the cluster",
		UsageText: "blockrepl server invite SERVER ADDRESS [--volumes PATTERNS | --project NAME [--operator]] [--dir DIR] [--valid TIME] [--no-majority] [--admin ADDR | --host HOST]",
		Description: `Makes the certificate of a new server, and prints the line to type on its host. SERVER is
its id, such as d, and ADDRESS is where the others reach it: a host, and a port unless it is
10810. The line works once, and for an hour unless --valid says otherwise. Keep it secret:
whoever types it first joins in place of the new server.

To replace a server, invite the new machine by the id of the old one, which must be off. The
other servers copy all volumes of the old machine to the new one.

With --volumes the new host becomes a limited door: it opens only the volumes whose names
match, and may not administer the cluster. The other servers enforce both limits, so the
door's host need not be trusted. With --project the door opens the volumes of a project,
also after the project's patterns have changed. Add --operator to make the door an operator
of that project: the commands on its host, and the plugins for Docker and Proxmox, can then
manage the project's volumes. "blockrepl server retire" takes all these rights away.

Type it where the CA is: that is the host on which "blockrepl setup" was typed, unless you
have moved its directory since. From elsewhere, ask a server with --host. The servers need
[peer_tls], and a majority of them must answer, now and when the line is typed.

EXAMPLES:
   blockrepl server invite d 10.0.0.4
   blockrepl server invite d 10.0.0.4 --valid 24h
   blockrepl server invite w 10.0.0.5 --volumes 'web-*,cache'
   blockrepl server invite w 10.0.0.5 --project shop --operator
   blockrepl server invite a 10.0.0.9              # a new machine in the place of a
   blockrepl server invite d 10.0.0.4 --dir pki --host 10.0.0.1

EXIT STATUS:
   0 done   1 an error   2 wrong usage, or there is no CA   3 refused, the message says why
   6 the server does not answer`,
		Flags: adminFlags(
			&cli.StringFlag{Name: "dir", Value: "/etc/blockrepl/certs", Usage: "the CA is in `DIR`/ca, where setup and cert create put it"},
			&cli.StringSliceFlag{Name: "volumes", Usage: "invite a door that opens only the volumes that match `PATTERNS`, separated by commas"},
			&cli.StringSliceFlag{Name: "project", Usage: "invite a door that opens only the volumes of project `NAME` (repeat)"},
			&cli.BoolFlag{Name: "operator", Usage: "let the door's host manage the volumes of --project, as an operator"},
			&cmdline.DurationFlag{DurationFlag: cli.DurationFlag{Name: "valid", Value: time.Hour, Usage: "the line works for `TIME`, an hour by default"}},
			noMajorityFlag(), dryRunFlag(),
		),
		Action: queryAction(exactly("SERVER", "ADDRESS"), invite),
	}
}

// inviteReport is the output of `server invite --json`.
type inviteReport struct {
	Server string      `json:"server"`
	Addr   client.Addr `json:"addr"` // of the inviting server, which the new server contacts
	Token  string      `json:"token"`
	Ends   time.Time   `json:"ends"`
}

func invite(ctx context.Context, c *cli.Context, a *client.Client) error {
	id := c.Args().First()
	_, err := record.ParseServerID(id)
	if err := cmp.Or(err, checkNewServer(id)); err != nil {
		return term.Usagef("server invite: %w", err)
	}
	addr, err := config.RemoteAddr(c.Args().Get(1))
	if err != nil {
		return term.Usagef("server invite: %w", err)
	}
	if c.String("server") != "" {
		return term.Usagef("server invite: --server cannot be used here; name the server to ask with --host")
	}
	limit, err := doorLimit(c)
	if err != nil {
		return err
	}
	valid := c.Duration("valid")
	r, err := setup.Invite(ctx, a, setup.Invitation{Dir: c.String("dir"), Server: id, Addr: addr, Limit: limit, Valid: valid,
		NoMajority: c.Bool("no-majority"), DryRun: c.Bool("dry-run")})
	if err != nil {
		return err
	}
	if c.Bool("dry-run") {
		return conclude(c, inviteReport{Server: id}, fmt.Sprintf("server %s at %s would be invited to cluster %s, for %s", id, addr, r.Cluster, term.Duration(valid)), nil)
	}
	return output(c, inviteReport{id, r.Addr, r.Token.Text(), time.Now().Add(valid).UTC().Truncate(time.Second)}, func(w io.Writer) {
		fmt.Fprintf(w, "on the host of server %s, within %s, type:\n   blockrepl join %s %s\n", id, term.Duration(valid), r.Addr, r.Token.Text())
	})
}

// doorLimit returns the limit that the flags give to the invited host. It is zero only if none of these flags is given,
// because an empty value must not invite a server with all rights.
func doorLimit(c *cli.Context) (limit cert.Limit, err error) {
	limit.Operator = c.Bool("operator")
	switch {
	case c.IsSet("volumes") && c.IsSet("project"):
		return limit, term.Usagef("server invite: give either --volumes or --project")
	case c.IsSet("project"):
		limit.Projects, err = projectFlag(c)
		return limit, err
	case limit.Operator:
		return limit, term.Usagef("server invite: --operator needs --project NAME, because an operator has rights only in projects")
	case c.IsSet("volumes"):
		if limit.Patterns, err = access.ParsePatterns(strings.Join(c.StringSlice("volumes"), ",")); err != nil {
			return limit, term.Usagef("server invite: --volumes: %w", err)
		}
	}
	return limit, nil
}
