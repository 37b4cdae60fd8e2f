package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/plain"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/authority"
	"github.com/urfave/cli/v2"
)

func init() { register("cert", 20, certListCommand) }

func certListCommand() *cli.Command {
	return &cli.Command{
		Name:      "list",
		Usage:     "list the certificates, when they end, and which are revoked",
		UsageText: "blockrepl cert list [--dir DIR] [--revoked] [--json]",
		Description: `Lists who has which certificate, and until when. The cluster knows each from "cert create"
or "cert register", or else from its first use. The command adds the files in the CA's directory,
if this host has it. Without a server it lists only the files, and says so.

STATE is valid; ending (within 30 days); due (also in the last third of its life); ended;
revoked; or, for a server, retired or replaced. "blockrepl cert renew" renews those of servers.

EXAMPLES:
   blockrepl cert list
   blockrepl cert list --dir pki --host host-a --certificates pki/admin-eve
   blockrepl cert list --json | jq -r '.certificates[] | select(.state == "due") | .name'

EXIT STATUS:
   0 done   1 an error   2 wrong usage   6 the server does not answer, and there are no files`,
		Flags: adminFlags(
			&cli.StringFlag{Name: "dir", Usage: "the CA's directory, `DIR` (default: /etc/blockrepl/certs and pki)"},
			&cli.BoolFlag{Name: "revoked", Usage: "list only the revocations"},
		),
		Action: queryAction(noArguments, certList),
	}
}

func certList(ctx context.Context, c *cli.Context, a *client.Client) error {
	if c.Bool("revoked") {
		return certRevoked(ctx, c, a)
	}
	var dirs []string
	if c.IsSet("dir") {
		dirs = []string{c.String("dir")}
	}
	list, err := authority.List(ctx, a, dirs)
	if err != nil {
		return err
	}
	return output(c, list, func(w io.Writer) { showCertList(w, &list) })
}

func showCertList(w io.Writer, l *authority.Listing) {
	plain.Clean(l) // another tool's CA may put any text into a name
	t := term.NewTable(w)
	t.Row("NAME", "ROLE", "STATE", "ISSUED", "ENDS", "USED BY", "FILE")
	day := func(at time.Time) string {
		if at.IsZero() {
			return "-"
		}
		return at.UTC().Format(time.DateOnly)
	}
	for _, e := range l.Certificates {
		role := cmp.Or(e.Role, "not server")
		if len(e.Projects) > 0 {
			role += " in " + strings.Join(e.Projects, ",")
		}
		if e.Archived {
			e.State += " (from an archive)"
		}
		t.Row(e.Name, role, e.State, day(e.Issued), day(e.Ends), cmp.Or(someOf(e.UsedBy), "-"), cmp.Or(e.File, "-"))
	}
	if len(l.Certificates) == 0 {
		fmt.Fprintln(w, "the servers use no certificates")
		return
	}
	t.Flush()
	if l.Unregistered > 0 {
		fmt.Fprintf(w, "note: the cluster does not know %d of these certificates yet; `blockrepl cert register` tells it\n", l.Unregistered)
	}
	if len(l.Incomplete) > 0 {
		fmt.Fprintln(w, "note: "+strings.Join(l.Incomplete, "\nnote: "))
	}
}
