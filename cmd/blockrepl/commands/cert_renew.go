package commands

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/authority"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/urfave/cli/v2"
)

func init() { register("cert", 30, certRenewCommand) }

func certRenewCommand() *cli.Command {
	return &cli.Command{
		Name:      "renew",
		Usage:     "renew the certificates of running servers and doors",
		UsageText: "blockrepl cert renew [SERVER …] [--dir DIR] [--valid TIME] [--old-ca FILE] [--admin ADDR | --host HOST]",
		Description: `Renews the certificate of every server and door, or of those named, even if it has ended.
Each server makes a new key, which never leaves it, and keeps the result in its data
directory. Nothing restarts, and no connection is closed.

Type it where the CA is: that is the host on which "blockrepl setup" was typed, unless you
have moved its directory since. From elsewhere, ask a server with --host. If the CA would
end before the new certificates, the command extends it first.

The command names each server that it could not renew, and what to type for that one. It is
safe to repeat.

To change to a new CA, follow docs/security/tls.md:
name the new CA with --dir, and the certificate
of the old one with --old-ca. The command names the connected clients that need a restart.

EXAMPLES:
   blockrepl cert renew
   blockrepl cert renew c
   blockrepl cert renew --dir pki --host 10.0.0.1
   blockrepl cert renew --dir new --old-ca /etc/blockrepl/pki/ca-cert.pem

EXIT STATUS:
   0 all are renewed   1 one is not, or an error   2 wrong usage, or there is no CA
   6 the server does not answer`,
		Flags: adminFlags(
			&cli.StringFlag{Name: "dir", Value: "/etc/blockrepl/certs", Usage: "the CA is in `DIR`/ca, where setup and cert create put it"},
			&cmdline.DurationFlag{DurationFlag: cli.DurationFlag{Name: "valid", Value: authority.Validity, Usage: "the certificates are valid for `TIME`, five years by default"}},
			&cli.StringFlag{Name: "old-ca", Usage: "also renew certificates that a CA in `FILE` signed"},
			dryRunFlag(),
		),
		Action: certRenew,
	}
}

// checkCertOptions rejects the --server flag, because a user would take it for the server whose certificate is meant,
// and not for the server to ask.
func checkCertOptions(c *cli.Context) error {
	if c.String("server") != "" {
		return term.Usagef("cert %s: --server cannot be used here; name the server to ask with --host", c.Command.Name)
	}
	return nil
}

func certRenew(c *cli.Context) error {
	if err := checkCertOptions(c); err != nil {
		return err
	}
	a, err := newAdmin(c)
	if err != nil {
		return err
	}
	n, err := authority.NewRenewal(authority.RenewOptions{Dir: c.String("dir"), OldCA: c.String("old-ca"), CheckClients: c.IsSet("old-ca"),
		Valid: c.Duration("valid"), Timeout: c.Duration("timeout"), DryRun: c.Bool("dry-run"), Explain: asFailure})
	if err != nil {
		return err
	}
	r, err := n.Run(c.Context, a, c.Args().Slice())
	if err != nil {
		return err
	}
	err = output(c, r, func(w io.Writer) { showRenewal(w, r, n.CAPath(), c.Bool("dry-run")) })
	if err == nil && slices.ContainsFunc(r.Servers, func(o authority.RenewOutcome) bool { return o.Reason != "" }) {
		err = term.QuietExit(term.ExitError)
	}
	return err
}

func showRenewal(w io.Writer, r *authority.RenewReport, caPath string, dryRun bool) {
	renewed := "renewed"
	refused := "is not"
	if dryRun {
		renewed = "would renew"
		refused = "would not be"
	}
	if r.CAExtended && dryRun {
		fmt.Fprintf(w, "would extend the CA until %s\n", r.CAEnds.Format(time.DateOnly))
	} else if r.CAExtended {
		fmt.Fprintf(w, "extended the CA until %s; copy %s to the clients and workstations, in place of their ca-cert.pem, and restart the clients before their old copy ends\n", r.CAEnds.Format(time.DateOnly), caPath)
	}
	var done []string
	var ends time.Time
	for _, o := range r.Servers {
		if o.Reason == "" {
			done = append(done, o.Server)
			ends = o.Ends
		}
	}
	if len(done) > 0 {
		fmt.Fprintf(w, "%s until %s: %s\n", renewed, ends.Format(time.DateOnly), strings.Join(done, ", "))
	}
	for _, o := range r.Servers {
		if o.Reason != "" {
			fmt.Fprintf(w, "server %s %s renewed: %s\n   next: %s\n", o.Server, refused, o.Reason, o.Next)
		}
	}
	warn(w, r.Warning)
}
