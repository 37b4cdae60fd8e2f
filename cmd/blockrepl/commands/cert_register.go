package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/authority"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/urfave/cli/v2"
)

func init() {
	//fleet:skip cert register: it only adds entries that never conflict, and TestEveryKindSurvivesPartitions plays those
	register("cert", 25, certRegisterCommand)
}

func certRegisterCommand() *cli.Command {
	return &cli.Command{
		Name:      "register",
		Usage:     "tell the cluster of certificates that were made offline",
		UsageText: "blockrepl cert register [--dir DIR] [--dry-run]",
		Description: `Adds the certificates in DIR and its subdirectories to the cluster's list, so that "cert list"
shows them on every host. Each gets an entry in the audit trail. The command skips expired
certificates and those that are listed already. It reads no private key.

A certificate works without this command. The cluster then lists it from its first use on.

EXAMPLES:
   blockrepl cert register
   blockrepl cert register --dir pki/admin-ann --host host-a --certificates pki/admin-eve

EXIT STATUS:
   0 done   1 an error, or only some were registered   2 wrong usage   3 refused
   6 the server does not answer`,
		Flags: adminFlags(
			&cli.StringFlag{Name: "dir", Value: "/etc/blockrepl/certs", Usage: "the certificates are in `DIR`, where setup and cert create put them"},
			dryRunFlag(),
		),
		Action: queryAction(noArguments, certRegister),
	}
}

func certRegister(ctx context.Context, c *cli.Context, a *client.Client) error {
	r, err := authority.Register(ctx, a, []string{c.String("dir")}, client.RegisterRequest{DryRun: c.Bool("dry-run")})
	err = cmp.Or(err, refusedFiles(&r))
	if err != nil && len(r.Registered) == 0 {
		return err
	}
	printed := output(c, r, func(w io.Writer) {
		for _, added := range r.Registered {
			fmt.Fprintln(w, would(c, "registered ", "would register ")+wording.Issued(&added))
		}
		if len(r.Registered) == 0 {
			fmt.Fprintln(w, "the cluster already lists all valid certificates in "+c.String("dir"))
		}
	})
	if err != nil {
		return afterChange(err)
	}
	return printed
}

// refusedFiles returns an error if the server has refused any certificate.
func refusedFiles(r *authority.Registration) error {
	if len(r.Refused) == 0 {
		return nil
	}
	return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("not registered: %s", strings.Join(r.Refused, "; "))}
}

// registerWait bounds how long `cert create` waits for the cluster.
const registerWait = 15 * time.Second

// registerCreated tells the cluster of the certificates that `cert create` has made, and reports whether it now lists
// them all. A failure is only a warning, because the certificates work anyway.
func registerCreated(c *cli.Context, created *authority.Created) bool {
	if created.CAMade || len(created.Paths) == 0 || c.Bool("dry-run") { // no server trusts a new CA yet
		return false
	}
	w, err := namedTarget(c)
	if err == nil && w.Admin == "" && w.Host == "" {
		return false
	}
	if err == nil {
		err = registerAt(c, w, created.Paths)
	}
	if err != nil {
		fmt.Fprintf(c.App.ErrWriter, "blockrepl: warning: the cluster was not told of all new certificates: %v\n", asFailure(err).Err)
	}
	return err == nil
}

func registerAt(c *cli.Context, w target, dirs []string) error {
	a, err := w.client(invocationOf(c).Transport)
	if err != nil {
		return err
	}
	a.OnBehalfOf = os.Getenv(config.EnvPrefix + "ON_BEHALF_OF")
	ctx, cancel := context.WithTimeout(c.Context, registerWait)
	defer cancel()
	r, err := authority.Register(ctx, a, dirs, client.RegisterRequest{Created: true})
	return cmp.Or(err, refusedFiles(&r))
}

// namedTarget is like targetOf, but has no default address, because `cert create` also runs where there is no server.
// That command cannot have the flag --admin, which is an older name of its --for-admin.
func namedTarget(c *cli.Context) (target, error) {
	w := target{Host: c.String("host"), Certificates: c.String("certificates")}
	if !onThisHost(c) {
		return w, nil
	}
	if w.Host == "" {
		w.Admin = client.Addr(os.Getenv(config.EnvPrefix + "ADMIN"))
	}
	return w.completedFrom(c.String("config"))
}
