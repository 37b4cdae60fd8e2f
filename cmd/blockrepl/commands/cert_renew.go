package commands

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/pod"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

// Comes from: an operator on the host with the CA. Does: collects the servers' signing requests, verifies and signs
// them. Goes to: the servers, through the one that is asked (daemon/renew.go).

const (
	// renewAtOnce bounds the servers whose certificates are renewed concurrently.
	renewAtOnce = 16
	// caMargin is how long the CA must outlast new certificates, so that the first expiry warning is never about the
	// CA.
	caMargin = 30 * 24 * time.Hour
)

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

To change to a new CA, follow docs/tls.md: name the new CA with --dir, and the certificate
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
			&term.DurationFlag{DurationFlag: cli.DurationFlag{Name: "valid", Value: setupValid, Usage: "the certificates are valid for `TIME`, five years by default"}},
			&cli.StringFlag{Name: "old-ca", Usage: "also renew certificates that a CA in `FILE` signed"},
			dryRunFlag(),
		),
		Action: certRenew,
	}
}

// renewReport is the output of `cert renew --json`.
type renewReport struct {
	CAEnds     time.Time      `json:"ca_ends"`
	CAExtended bool           `json:"ca_extended"`
	Servers    []renewOutcome `json:"servers"`
	// Warning names the connected clients that still use a former CA.
	Warning string `json:"warning,omitempty"`
}

// renewOutcome is the result of renewing one server's certificate.
type renewOutcome struct {
	Server  string    `json:"server"`
	Renewed bool      `json:"renewed"`
	Ends    time.Time `json:"ends,omitzero"`
	Reason  string    `json:"reason,omitempty"`
	Next    string    `json:"next,omitempty"`

	applicant *cert.Applicant // nil until the server's signing request has been verified
}

// renewal is the state of one run of `cert renew`.
type renewal struct {
	admin   *client.Client
	timeout time.Duration // of each request
	valid   time.Duration
	dryRun  bool // collect the signing requests, but sign nothing
	dir     string
	cluster string
	ca      *cert.Authority
	signers []*x509.Certificate // the CAs that may have signed the servers' current certificates
	report  renewReport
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
	n, err := newRenewal(c)
	if err != nil {
		return err
	}
	if err := n.choose(c.Context, c.Args().Slice()); err != nil {
		return err
	}
	n.each(c.Context, n.collect)
	if err := n.prepareCA(); err != nil {
		return err
	}
	n.each(c.Context, n.install)
	if c.IsSet("old-ca") && !n.dryRun {
		n.report.Warning = n.oldClients(c.Context)
	}
	err = output(c, n.report, n.show)
	if err == nil && slices.ContainsFunc(n.report.Servers, func(o renewOutcome) bool { return o.Reason != "" }) {
		err = term.QuietExit(term.ExitError)
	}
	return err
}

func newRenewal(c *cli.Context) (n *renewal, err error) {
	if err := checkCertOptions(c); err != nil {
		return nil, err
	}
	n = &renewal{timeout: c.Duration("timeout"), valid: c.Duration("valid"), dryRun: c.Bool("dry-run"), dir: filepath.Join(c.String("dir"), "ca")}
	if n.valid < time.Hour || n.valid > 20*setupValid {
		return nil, term.Usagef("cert renew: --valid %s: want 1h to 100 years", n.valid)
	}
	n.ca, err = cert.OpenCA(n.caPath(), filepath.Join(n.dir, "ca-key.pem"))
	switch {
	case errors.Is(err, fs.ErrNotExist) && pod.Inside():
		return nil, term.Usagef("cert renew: the pods of the Helm chart renew their own certificates; if one has not, its log says why. For other servers, name the CA's directory with --dir")
	case errors.Is(err, fs.ErrNotExist):
		return nil, term.Usagef("cert renew: the key of the cluster's CA is not in %s: type this on the host where `blockrepl setup` was typed, or name its directory with --dir; if the key is lost, see docs/tls.md", n.dir)
	case errors.Is(err, fs.ErrPermission):
		return nil, term.Usagef("cert renew: %w: run as root", err)
	case err != nil:
		return nil, term.Usagef("cert renew: %w", err)
	}
	if path := c.String("old-ca"); path != "" {
		if n.signers, err = cert.LoadCertificates(path); err != nil {
			return nil, term.Usagef("cert renew: --old-ca: %w", err)
		}
	}
	n.signers = append(n.signers, n.ca.Cert)
	n.admin, err = newAdmin(c)
	return n, err
}

func (n *renewal) caPath() string { return filepath.Join(n.dir, "ca-cert.pem") }

// choose adds the servers to renew to the report: the named ones, or all if names is empty.
func (n *renewal) choose(ctx context.Context, names []string) error {
	ctx, cancel := context.WithTimeout(ctx, n.timeout)
	defer cancel()
	st, err := n.admin.ClusterStatus(ctx, "")
	if err != nil {
		return err
	}
	if len(st.Certificates) == 0 {
		return &term.Failure{Code: term.ExitError, Err: fmt.Errorf("server %s reports no certificate: it uses no TLS, or its version cannot renew one", st.Server),
			Next: "upgrade that server, or make certificates with `blockrepl cert create` and install them"}
	}
	n.cluster = st.Cluster
	all, err := n.admin.LimitedDoors(ctx)
	if err != nil {
		return err
	}
	for i := range st.Servers {
		all = append(all, st.Servers[i].Server)
	}
	slices.SortFunc(all, client.ByNumber)
	for _, id := range slices.Compact(slices.Clone(all)) {
		if len(names) == 0 || slices.Contains(names, id) {
			n.report.Servers = append(n.report.Servers, renewOutcome{Server: id})
		}
	}
	for _, id := range names {
		if !slices.Contains(all, id) {
			return term.Usagef("cert renew: cluster %s has no server %q%s", st.Cluster, id, term.DidYouMean(id, all))
		}
	}
	return nil
}

// each runs step concurrently for every server whose renewal has not failed yet, and records failures in the report.
func (n *renewal) each(ctx context.Context, step func(context.Context, *renewOutcome) error) {
	inParallel(len(n.report.Servers), renewAtOnce, func(i int) {
		o := &n.report.Servers[i]
		if o.Reason != "" {
			return
		}
		ctx, cancel := context.WithTimeout(ctx, n.timeout)
		defer cancel()
		if err := step(ctx, o); err != nil {
			f := asFailure(err)
			o.Reason = f.Err.Error()
			o.Next = cmp.Or(f.Next, "see that server's log, then type: blockrepl cert renew "+o.Server)
		}
	})
}

func (n *renewal) collect(ctx context.Context, o *renewOutcome) error {
	q, err := n.admin.RequestCertificate(ctx, o.Server)
	if err != nil {
		return err
	}
	o.applicant, err = cert.CheckRequest(&q, n.signers, n.cluster, o.Server)
	if errors.Is(err, cert.ErrOtherCA) {
		return &term.Failure{Err: fmt.Errorf("the CA in %s did not sign the server's certificate", n.dir),
			Next: "name that CA with --dir; to change from it to this one, name its certificate with --old-ca"}
	}
	return err
}

// prepareCA checks that all servers trust the CA, because otherwise the renewed servers would lose their links to the
// others. It then extends the CA's validity if the new certificates need that.
func (n *renewal) prepareCA() error {
	var distrusting []string
	needed := false
	for _, o := range n.report.Servers {
		if o.applicant == nil {
			continue
		}
		needed = true
		if !o.applicant.Trusts(n.ca) {
			distrusting = append(distrusting, o.Server)
		}
	}
	if len(distrusting) > 0 {
		return &term.Failure{Code: term.ExitError, Err: fmt.Errorf("nothing is renewed, because these servers do not trust the CA in %s: %s", n.dir, strings.Join(distrusting, ", ")),
			Next: "append " + n.caPath() + " to ca-cert.pem on each, reload them, and type this again"}
	}
	if now := time.Now(); needed && n.ca.Cert.NotAfter.Before(now.Add(n.valid+caMargin)) {
		n.report.CAExtended = true
		n.report.CAEnds = now.Add(2 * max(n.valid, setupValid))
		if n.dryRun {
			return nil
		}
		if err := n.ca.Extend(n.caPath(), n.report.CAEnds); err != nil {
			return err
		}
	}
	n.report.CAEnds = n.ca.Cert.NotAfter
	return nil
}

func (n *renewal) install(ctx context.Context, o *renewOutcome) error {
	if n.dryRun {
		o.Ends = time.Now().Add(n.valid).UTC().Truncate(time.Second)
		return nil
	}
	signed, err := n.ca.Renew(o.applicant, n.valid)
	if err != nil {
		return err
	}
	made, err := x509.ParseCertificate(signed.Certificate)
	if err != nil {
		return err
	}
	if err := n.admin.InstallCertificate(ctx, o.Server, signed); err != nil {
		return err
	}
	o.Renewed = true
	o.Ends = made.NotAfter
	return nil
}

// oldClients returns a warning about the connected clients that still use the old CA, or "".
func (n *renewal) oldClients(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, n.timeout)
	defer cancel()
	st, err := n.admin.ClusterStatus(ctx, "")
	if err != nil {
		return "restart the clients that still use the old CA; `blockrepl status` names them"
	}
	for _, note := range client.CertificateNotes(st.Servers) {
		if note.OldClients {
			return note.Reason + "; " + note.Next
		}
	}
	return ""
}

func (n *renewal) show(w io.Writer) {
	renewed := "renewed"
	refused := "is not"
	if n.dryRun {
		renewed = "would renew"
		refused = "would not be"
	}
	if n.report.CAExtended && n.dryRun {
		fmt.Fprintf(w, "would extend the CA until %s\n", n.report.CAEnds.Format(time.DateOnly))
	} else if n.report.CAExtended {
		fmt.Fprintf(w, "extended the CA until %s; copy %s to the clients and workstations, in place of their ca-cert.pem, and restart the clients before their old copy ends\n", n.report.CAEnds.Format(time.DateOnly), n.caPath())
	}
	var done []string
	var ends time.Time
	for _, o := range n.report.Servers {
		if o.Reason == "" {
			done = append(done, o.Server)
			ends = o.Ends
		}
	}
	if len(done) > 0 {
		fmt.Fprintf(w, "%s until %s: %s\n", renewed, ends.Format(time.DateOnly), strings.Join(done, ", "))
	}
	for _, o := range n.report.Servers {
		if o.Reason != "" {
			fmt.Fprintf(w, "server %s %s renewed: %s\n   next: %s\n", o.Server, refused, o.Reason, o.Next)
		}
	}
	warn(w, n.report.Warning)
}
