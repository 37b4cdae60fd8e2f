package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/authority"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/urfave/cli/v2"
)

func init() { register("cert", 40, certRevokeCommand) }

func certRevokeCommand() *cli.Command {
	return &cli.Command{
		Name:      "revoke",
		Usage:     "make every server refuse the certificates of one holder",
		UsageText: "blockrepl cert revoke NAME [--role ROLE] [--older] [--no-majority]\n   blockrepl cert revoke --file FILE [--no-majority]",
		Description: `Revokes all certificates that NAME has been issued so far. NAME is a server, door, client,
admin, operator or viewer. Within seconds they open no link, volume, command or page on any
server, and what they have opened is closed. A server that is down learns of it when it returns.

A person or a client loses all roles, unless --role names one. The unused invitations that were
sent with a revoked certificate end too, and with an admin also those of local users. The command
lists the known certificates that it has revoked, and warns of those that NAME can still use.

A majority of the servers must store the revocation. It cannot be undone, but a certificate that
you make afterwards for the same name is valid. The command needs no CA. On the host with the
CA's directory, the command refuses a name without any known certificate, unless you give --role.
If no certificate of NAME is known, it stores the revocation and warns that NAME may be wrong.

A revoked server is cut off, as if it had failed. To keep it running after its key was copied,
renew it first and then use --older. Retiring or replacing a server revokes its certificate too.

EXAMPLES:
   blockrepl cert revoke db1
   blockrepl cert revoke ann@example.com
   blockrepl cert revoke eve --role admin
   blockrepl cert renew c && blockrepl cert revoke c --older
   blockrepl cert revoke --file pki/client-db1.old/client-cert.pem

EXIT STATUS:
   0 done   1 an error   2 wrong usage   3 refused, as without a majority
   6 the server does not answer`,
		Flags: adminFlags(
			&cli.StringFlag{Name: "role", Usage: "revoke only this `ROLE`: server, client, admin, operator or view"},
			&cli.BoolFlag{Name: "older", Usage: "revoke only certificates older than the one that server NAME uses now"},
			&cli.StringFlag{Name: "file", Usage: "revoke only the certificate in `FILE`"},
			noMajorityFlag(), dryRunFlag(),
			&cli.BoolFlag{Name: "ignore-clocks", Usage: "continue although the servers' clocks differ by an hour or more"},
			&cli.StringFlag{Name: "dir", Value: "/etc/blockrepl/certs", Usage: "look NAME up in `DIR`, where setup and cert create put the certificates"},
		),
		Action: queryAction(anyArguments, certRevoke),
	}
}

func certRevoke(ctx context.Context, c *cli.Context, a *client.Client) error {
	q, err := revokeRequest(c)
	if err != nil {
		return err
	}
	r, err := authority.Revoke(ctx, a, c.String("dir"), q)
	if err != nil {
		return err
	}
	return output(c, r, func(w io.Writer) {
		if !q.DryRun {
			showRevoked(w, &r)
			return
		}
		fmt.Fprintln(w, "would revoke "+wording.Revoked(&r.Revocation))
		showAffected(w, &r)
		if r.Unseen {
			fmt.Fprintf(w, "warning: no certificate of %s is known here, so check the name\n", r.Revocation.Name)
		}
	})
}

func revokeRequest(c *cli.Context) (q client.RevokeRequest, err error) {
	q = client.RevokeRequest{Name: c.Args().First(), Role: c.String("role"), Older: c.Bool("older"), DryRun: c.Bool("dry-run"),
		NoMajority: c.Bool("no-majority"), IgnoreClocks: c.Bool("ignore-clocks")}
	if err := checkCertOptions(c); err != nil {
		return q, err
	}
	path := c.String("file")
	if path == "" {
		if strings.Contains(q.Name, "/") {
			return q, term.Usagef("cert revoke: %q is a path: name the holder, or give the certificate with --file", q.Name)
		}
		return q, cmdline.CheckArgs(c, 1, 1, "NAME")
	}
	if c.NArg() > 0 || q.Role != "" || q.Older {
		return q, term.Usagef("cert revoke: --file takes no NAME, --role or --older")
	}
	certs, err := cert.LoadCertificates(path)
	if err != nil {
		return q, term.Usagef("cert revoke: --file: %w", err)
	}
	q.Certificate = certs[0].Raw
	return q, nil
}

func showRevoked(w io.Writer, r *client.RevokeReport) {
	if r.Unseen {
		fmt.Fprintf(w, "warning: no certificate of %s is known here, so check the name\nif it is right, the servers now refuse %s\n", r.Revocation.Name, wording.Revoked(&r.Revocation))
	} else {
		fmt.Fprintln(w, "revoked "+wording.Revoked(&r.Revocation))
	}
	showAffected(w, r)
	if len(r.Away) > 0 {
		fmt.Fprintf(w, "these servers do not answer, and learn of it when they return: %s\n", strings.Join(r.Away, ", "))
		if r.Revocation.Role == client.HolderServer {
			fmt.Fprintln(w, "until then they accept the revoked key; if it was stolen, open their peer port only to the remaining servers before they return")
		}
	}
}

// showAffected prints the holder's known certificates: those that the revocation covers, and then the others.
func showAffected(w io.Writer, r *client.RevokeReport) {
	for _, c := range r.Revoked {
		fmt.Fprintln(w, "   "+wording.Issued(&c))
	}
	for _, c := range r.Remaining {
		warn(w, "this certificate stays valid: "+wording.Issued(&c))
	}
}

func certRevoked(ctx context.Context, c *cli.Context, a *client.Client) error {
	list, err := a.Revocations(ctx)
	switch {
	case err != nil:
		return err
	case c.Bool("json"):
		return term.PrintJSON(c.App.Writer, list)
	case len(list) == 0:
		fmt.Fprintln(c.App.Writer, "no certificate is revoked")
		return nil
	}
	t := term.NewTable(c.App.Writer)
	t.Row("NAME", "ROLE", "CAUSE", "CERTIFICATES")
	for _, r := range list {
		which := "all"
		if r.Serial != "" {
			which = "serial " + r.Serial
		} else if !r.Until.IsZero() {
			which = "issued until " + r.Until.UTC().Format("2006-01-02 15:04:05 MST")
		}
		t.Row(r.Name, cmp.Or(r.Role, "not server"), r.Cause, which)
	}
	t.Flush()
	return nil
}
