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
	"github.com/urfave/cli/v2"
)

func certListCommand() *cli.Command {
	return &cli.Command{
		Name:      "list",
		Usage:     "list the certificates, when they end, and which are revoked",
		UsageText: "blockrepl cert list [--dir DIR] [--revoked] [--json]",
		Description: `Lists the certificates in the CA's directory, those that the running servers use, and those that
the cluster refuses. Servers do not know the certificates of clients and admins, so type it on
the host that has the CA. Without a server it lists only the files, and says so.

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

// certificateList is the output of `cert list`.
type certificateList struct {
	Certificates []cert.Listed `json:"certificates"`
	Incomplete   []string      `json:"incomplete,omitempty"` // reasons why the list may be incomplete
}

func certList(ctx context.Context, c *cli.Context, a *client.Client) error {
	if c.Bool("revoked") {
		return certRevoked(ctx, c, a)
	}
	dirs := []string{"/etc/blockrepl/certs", "pki"}
	if c.IsSet("dir") {
		dirs = []string{c.String("dir")}
	}
	list := certificateList{Certificates: []cert.Listed{}}
	for _, dir := range dirs {
		found, errs := cert.FindIssued(dir, time.Now())
		list.Certificates = append(list.Certificates, found...)
		for _, err := range errs {
			list.Incomplete = append(list.Incomplete, err.Error())
		}
	}
	files := len(list.Certificates)
	if files == 0 && c.IsSet("dir") {
		return term.Usagef("cert list: there is no readable certificate in %s", dirs[0])
	} else if files == 0 {
		list.Incomplete = append(list.Incomplete, "the certificates of clients and admins are missing: run this as root on the host that has the CA, or name its directory with --dir")
	}
	var st client.ClusterStatus
	revoked, err := revocations(ctx, a)
	if err == nil {
		st, err = a.ClusterStatus(ctx, "")
	}
	if err != nil && files == 0 {
		return err
	} else if err != nil {
		list.Incomplete = append(list.Incomplete, "it is unknown which certificates are revoked or in use: "+err.Error())
	}
	for _, s := range st.Servers {
		if !s.Answers {
			list.Incomplete = append(list.Incomplete, "server "+s.Server+" does not answer, so its certificate may be missing")
		}
	}
	list.Certificates = cert.Complete(list.Certificates, st.Servers, revoked)
	return output(c, list, list.print)
}

func (l *certificateList) print(w io.Writer) {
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
		t.Row(e.Name, role, e.State, day(e.Issued), day(e.Ends), cmp.Or(someOf(e.UsedBy), "-"), cmp.Or(e.File, "-"))
	}
	if len(l.Certificates) == 0 {
		fmt.Fprintln(w, "the servers use no certificates")
		return
	}
	t.Flush()
	if len(l.Incomplete) > 0 {
		fmt.Fprintln(w, "note: "+strings.Join(l.Incomplete, "\nnote: "))
	}
}
