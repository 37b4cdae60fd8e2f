package commands

import (
	"context"
	"fmt"
	"io"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

func retireCommand() *cli.Command {
	return &cli.Command{
		Name:      "retire",
		Usage:     "take a server out of the cluster",
		UsageText: "blockrepl retire SERVER [--force] [--admin ADDR | --host HOST]",
		Description: `Takes a server out of the cluster, on all servers. No file needs an edit: a [[server]] table
does not bring it back. First take it out of its volumes with "blockrepl server drain", or
with "blockrepl heal" if it is dead. Its data stays on its disks, and you can invite it again.

A majority of the servers must answer; if the others are gone for good, add --force. The
command also refuses while SERVER is a member of an unreachable volume, or has the last copy
of a removed one; --force gives that copy up.

EXAMPLES:
   blockrepl retire d

EXIT STATUS:
   0 done   1 an error   3 refused, the message says why   6 the server does not answer`,
		Flags: adminFlags(&cli.BoolFlag{Name: "force", Usage: "continue although no majority answers, or a copy of a volume is lost"}),
		Action: func(c *cli.Context) error {
			if err := term.CheckArgs(c, 1, 1, "SERVER"); err != nil {
				return err
			}
			a, err := newAdmin(c)
			if err != nil {
				return err
			}
			var r client.RetireReport
			ask := func(ctx context.Context, id string, _ struct{}) (client.RetireReport, error) {
				return a.Retire(ctx, client.RetireRequest{Server: id, Force: c.Bool("force")})
			}
			return command(c, ask, c.Args().First(), struct{}{}, &r, func(w io.Writer) {
				fmt.Fprintf(w, "server %s is out of the cluster; stop blockrepl on its host\n", r.Server)
				if r.Warning != "" {
					fmt.Fprintf(w, "warning: %s\n", r.Warning)
				}
			})
		},
	}
}
