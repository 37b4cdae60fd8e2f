package authority

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/pod"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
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

// RenewReport is the output of `cert renew --json`.
type RenewReport struct {
	CAEnds     time.Time      `json:"ca_ends"`
	CAExtended bool           `json:"ca_extended"`
	Servers    []RenewOutcome `json:"servers"`
	// Warning names the connected clients that still use a former CA.
	Warning string `json:"warning,omitempty"`
}

// RenewOutcome is the result of renewing one server's certificate.
type RenewOutcome struct {
	Server  string    `json:"server"`
	Renewed bool      `json:"renewed"`
	Ends    time.Time `json:"ends,omitzero"`
	Reason  string    `json:"reason,omitempty"`
	Next    string    `json:"next,omitempty"`

	applicant *cert.Applicant // nil until the server's signing request has been verified
}

// RenewOptions configure a Renewal.
type RenewOptions struct {
	Dir          string        // the CA is in Dir/ca
	OldCA        string        // a file with further CAs that may have signed the current certificates, or ""
	CheckClients bool          // afterwards, look for connected clients that still use a former CA
	Valid        time.Duration // how long the new certificates are valid
	Timeout      time.Duration // of each request
	DryRun       bool          // collect the signing requests, but sign nothing
	// Explain words the error of one server for the report. It is called concurrently.
	Explain func(error) *term.Failure
}

// Renewal is the state of one run of `cert renew`.
type Renewal struct {
	o       RenewOptions
	admin   *client.Client
	dir     string
	cluster string
	ca      *cert.Authority
	signers []*x509.Certificate // the CAs that may have signed the servers' current certificates
	report  RenewReport
}

// NewRenewal checks the options and opens the CA.
func NewRenewal(o RenewOptions) (n *Renewal, err error) {
	n = &Renewal{o: o, dir: filepath.Join(o.Dir, "ca")}
	if n.o.Valid < time.Hour || n.o.Valid > 20*Validity {
		return nil, term.Usagef("cert renew: --valid %s: want 1h to 100 years", n.o.Valid)
	}
	n.ca, err = cert.OpenCA(n.CAPath(), filepath.Join(n.dir, "ca-key.pem"))
	switch {
	case errors.Is(err, fs.ErrNotExist) && pod.Inside():
		return nil, term.Usagef("cert renew: the pods of the Helm chart renew their own certificates; if one has not, its log says why. For other servers, name the CA's directory with --dir")
	case errors.Is(err, fs.ErrNotExist):
		return nil, term.Usagef("cert renew: the key of the cluster's CA is not in %s: type this on the host where `blockrepl setup` was typed, or name its directory with --dir; if the key is lost, see docs/security/tls.md", n.dir)
	case errors.Is(err, fs.ErrPermission):
		return nil, term.Usagef("cert renew: %w: run as root", err)
	case err != nil:
		return nil, term.Usagef("cert renew: %w", err)
	}
	if o.OldCA != "" {
		if n.signers, err = cert.LoadCertificates(o.OldCA); err != nil {
			return nil, term.Usagef("cert renew: --old-ca: %w", err)
		}
	}
	n.signers = append(n.signers, n.ca.Cert)
	return n, nil
}

// Run renews the certificates of the named servers, or of all if names is empty. The failure of a single server is in
// the report, and is no error. Call Run once.
func (n *Renewal) Run(ctx context.Context, a *client.Client, names []string) (*RenewReport, error) {
	n.admin = a
	if err := n.choose(ctx, names); err != nil {
		return nil, err
	}
	n.each(ctx, n.collect)
	if err := n.prepareCA(); err != nil {
		return nil, err
	}
	n.each(ctx, n.install)
	if n.o.CheckClients && !n.o.DryRun {
		n.report.Warning = n.oldClients(ctx)
	}
	return &n.report, nil
}

// CAPath returns the path of the CA's certificate.
func (n *Renewal) CAPath() string { return filepath.Join(n.dir, "ca-cert.pem") }

// choose adds the servers to renew to the report: the named ones, or all if names is empty.
func (n *Renewal) choose(ctx context.Context, names []string) error {
	ctx, cancel := context.WithTimeout(ctx, n.o.Timeout)
	defer cancel()
	st, err := n.admin.ClusterStatus(ctx, "")
	if err != nil {
		return err
	}
	if len(st.Certificates) == 0 {
		return &term.Failure{Code: term.ExitError, Err: fmt.Errorf("server %s reports no certificate, because it uses no TLS", st.Server),
			Next: "make certificates with `blockrepl cert create` and install them"}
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
			n.report.Servers = append(n.report.Servers, RenewOutcome{Server: id})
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
func (n *Renewal) each(ctx context.Context, step func(context.Context, *RenewOutcome) error) {
	jobs.Each(n.report.Servers, renewAtOnce, func(i int, _ RenewOutcome) {
		o := &n.report.Servers[i]
		if o.Reason != "" {
			return
		}
		ctx, cancel := context.WithTimeout(ctx, n.o.Timeout)
		defer cancel()
		if err := step(ctx, o); err != nil {
			f := n.o.Explain(err)
			o.Reason = f.Err.Error()
			o.Next = cmp.Or(f.Next, "see that server's log, then type: "+finding.Run("cert renew", o.Server).Text)
		}
	})
}

func (n *Renewal) collect(ctx context.Context, o *RenewOutcome) error {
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
func (n *Renewal) prepareCA() error {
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
			Next: "append " + n.CAPath() + " to ca-cert.pem on each, reload them, and type this again"}
	}
	if now := time.Now(); needed && n.ca.Cert.NotAfter.Before(now.Add(n.o.Valid+caMargin)) {
		n.report.CAExtended = true
		n.report.CAEnds = now.Add(2 * max(n.o.Valid, Validity))
		if n.o.DryRun {
			return nil
		}
		if err := n.ca.Extend(n.CAPath(), n.report.CAEnds); err != nil {
			return err
		}
	}
	n.report.CAEnds = n.ca.Cert.NotAfter
	return nil
}

func (n *Renewal) install(ctx context.Context, o *RenewOutcome) error {
	if n.o.DryRun {
		o.Ends = time.Now().Add(n.o.Valid).UTC().Truncate(time.Second)
		return nil
	}
	signed, err := n.ca.Renew(o.applicant, n.o.Valid)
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
func (n *Renewal) oldClients(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, n.o.Timeout)
	defer cancel()
	st, err := n.admin.ClusterStatus(ctx, "")
	if err != nil {
		return "restart the clients that still use the old CA; `" + finding.Run("status").Text + "` names them"
	}
	for _, note := range wording.CertificateNotes(st.Servers) {
		if note.OldClients {
			return note.Reason + "; " + note.Next
		}
	}
	return ""
}
