package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
)

// Requests to a server on another host go to its peer address, over TLS. The client certificate identifies
// the caller and its permissions.

// PeersPort is the default port for links between servers.
const PeersPort = "10810"

// AdminProtocol is the ALPN protocol for commands. Links between servers use none.
const AdminProtocol = "blockrepl-admin"

// The roles of certificate holders.
const (
	HolderServer = "server" // a server of the cluster
	HolderClient = "client" // may open volumes but not send commands
	HolderAdmin  = "admin"  // may send commands
	HolderView   = "view"   // may read everything that an admin can, except volume data
	// HolderOperator may open and manage the volumes of the projects that the certificate names.
	HolderOperator = "operator"
)

// noCluster is the cluster in the first URI of a certificate that is limited to projects. No cluster can have this
// name, because it begins with an underscore.
const noCluster = "_needs-blockrepl-0.5"

// Holder is the owner of a certificate issued by `blockrepl cert create`.
type Holder struct{ Cluster, Role, Name string }

// URL returns the holder as encoded in a certificate.
func (h Holder) URL() *url.URL {
	return &url.URL{Scheme: "blockrepl", Host: h.Cluster, Path: "/" + h.Role + "/" + h.Name}
}

// URLs returns the URIs of the holder's certificate, which is limited to the given projects if there are any.
//
// The first URI of a limited certificate names a viewer of a cluster that cannot exist, so that a reader of only that URI
// grants nothing. Issued certificates have this form.
func (h Holder) URLs(projects []string) []*url.URL {
	own := h.URL()
	if len(projects) == 0 {
		return []*url.URL{own}
	}
	own.RawQuery = url.Values{"project": projects}.Encode()
	return []*url.URL{Holder{noCluster, HolderView, h.Name}.URL(), own}
}

// CreateCommand returns the command that makes a new certificate for the holder, limited to the given projects.
func (h Holder) CreateCommand(projects []string) string {
	command := fmt.Sprintf("blockrepl cert create --for-%s %s", h.Role, h.Name)
	for _, project := range projects {
		command += " --project " + project
	}
	return command
}

// HolderOf returns a certificate's holder, or the zero Holder if it names none.
func HolderOf(cert *x509.Certificate) Holder {
	holder, _ := parseHolder(cert)
	return holder
}

// ProjectsOf returns the names of the projects to which a certificate is limited. It returns nil if cert is nil or is
// not limited.
func ProjectsOf(cert *x509.Certificate) []string {
	if cert == nil {
		return nil
	}
	_, projects := parseHolder(cert)
	return projects
}

func parseHolder(cert *x509.Certificate) (holder Holder, projects []string) {
	for _, u := range cert.URIs {
		role, name, ok := strings.Cut(strings.TrimPrefix(u.Path, "/"), "/")
		if u.Scheme == "blockrepl" && ok && name != "" && u.Host != noCluster {
			return Holder{u.Host, role, name}, u.Query()["project"]
		}
	}
	return Holder{}, nil
}

// NewRemote returns a Client for a server on another host. addr is the server's peer address, and dir holds
// the output of `blockrepl cert create` for an admin, an operator or a viewer. It returns an error if that certificate
// is unusable.
func NewRemote(addr Addr, dir string) (*Client, error) {
	conf, err := LoadTLS(dir)
	if err != nil {
		return nil, err
	}
	leaf, err := x509.ParseCertificate(conf.Certificates[0].Certificate[0])
	if err != nil {
		return nil, fmt.Errorf("certificate in %s: %w", dir, err)
	}
	holder := HolderOf(leaf)
	switch {
	case holder.Role != HolderAdmin && holder.Role != HolderOperator && holder.Role != HolderView:
		return nil, fmt.Errorf("certificate %q in %s is for a %s, and not for commands: make one with `blockrepl cert create --for-admin NAME`", leaf.Subject.CommonName, dir,
			cmp.Or(holder.Role, "program of another kind"))
	case time.Now().After(leaf.NotAfter):
		return nil, fmt.Errorf("certificate %q in %s expired %s: make a new one with `%s`", leaf.Subject.CommonName, dir,
			leaf.NotAfter.UTC().Format("2006-01-02 15:04 MST"), holder.CreateCommand(ProjectsOf(leaf)))
	case time.Now().Before(leaf.NotBefore):
		return nil, fmt.Errorf("certificate %q in %s is valid from %s: correct this host's clock", leaf.Subject.CommonName, dir, leaf.NotBefore.UTC().Format("2006-01-02 15:04 MST"))
	}
	conf.MinVersion = tls.VersionTLS13
	conf.NextProtos = []string{AdminProtocol}
	// Any server of the cluster will do, so verify its role and cluster instead of its host name.
	conf.InsecureSkipVerify = true
	conf.VerifyConnection = func(s tls.ConnectionState) error {
		if err := verifyServer(s.PeerCertificates, conf.RootCAs, holder.Cluster); err != nil {
			return &remoteError{err: err, next: "name a server of cluster " + holder.Cluster + ", for which the certificate in " + dir + " was made"}
		}
		return nil
	}
	return &Client{addr: addr, remote: true, http: &http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return dialRemote(ctx, addr, conf)
	}}}}, nil
}

func verifyServer(chain []*x509.Certificate, roots *x509.CertPool, cluster string) error {
	o := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}
	for _, c := range chain[1:] {
		o.Intermediates.AddCert(c)
	}
	if _, err := chain[0].Verify(o); err != nil {
		return err
	}
	if holder := HolderOf(chain[0]); holder.Role != HolderServer || holder.Cluster != cluster {
		return fmt.Errorf("certificate %q does not belong to a server of cluster %s", chain[0].Subject.CommonName, cluster)
	}
	return nil
}

// remoteError is a failed connection to another host, with advice.
type remoteError struct {
	err  error
	next string
}

func (e *remoteError) Error() string { return e.err.Error() }
func (e *remoteError) Unwrap() error { return e.err }

func dialRemote(ctx context.Context, addr Addr, conf *tls.Config) (net.Conn, error) {
	raw, err := new(net.Dialer).DialContext(ctx, addr.Network(), addr.Target())
	if err != nil {
		return nil, &remoteError{err: err, next: "name a host where `blockrepl serve` runs, and the port at which it listens for other servers (" + PeersPort + ")"}
	}
	conn := tls.Client(raw, conf)
	err = conn.HandshakeContext(ctx)
	if err == nil && conn.ConnectionState().NegotiatedProtocol == conf.NextProtos[0] {
		return conn, nil
	}
	raw.Close()
	var known *remoteError // the error that VerifyConnection returns
	switch {
	case err == nil:
		return nil, &remoteError{err: errors.New("the server's version takes no commands from other hosts"), next: "upgrade it"}
	case isAlert(err):
		return nil, handshakeAlert{err}
	case errors.As(err, &known), ctx.Err() != nil:
		return nil, err
	}
	return nil, &remoteError{err: fmt.Errorf("no server answers there over TLS: %w", err),
		next: "name the port at which it listens for other servers (" + PeersPort + "); it needs [peer_tls] for this"}
}

// isAlert reports whether the other side rejected the handshake. With TLS 1.3 the alert may arrive only with
// the first read.
func isAlert(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error"
}

// handshakeAlert is an alert that has ended the handshake, so no request was sent.
type handshakeAlert struct{ error }

func (e handshakeAlert) Unwrap() error { return e.error }

// refusesClient reports whether err is an alert by which a server refuses the client before it reads a request. Other
// alerts may arrive after the server has begun a command.
func refusesClient(err error) bool {
	_, early := errors.AsType[handshakeAlert](err)
	return early || RefusesCertificate(err)
}

// certificateAlerts are the TLS alerts about a certificate (RFC 8446, section 6): it is bad, unsupported, revoked,
// expired, unknown, from an unknown authority, or missing.
var certificateAlerts = []tls.AlertError{42, 43, 44, 45, 46, 48, 116}

// RefusesCertificate reports whether err is a TLS alert by which a server refuses the client's certificate. With TLS 1.3
// such an alert arrives after the handshake, but the server has read no request.
func RefusesCertificate(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	// Package tls does not export the type of an alert that it has received, but prints it like an AlertError.
	isReceived := func(alert tls.AlertError) bool { return alert.Error() == op.Err.Error() }
	return ok && isAlert(op) && slices.ContainsFunc(certificateAlerts, isReceived)
}

// explainRemote adds advice to a failed remote request, or returns nil if it has none.
func explainRemote(addr Addr, err error) error {
	var e *remoteError
	switch {
	case refusesClient(err):
		return &CommandError{Text: fmt.Sprintf("%s does not accept this certificate: %v", addr, err), Code: CodeRefused,
			Next: "the certificate is of another CA, or the clock of this host or of the server is wrong; the server's log says which"}
	case errors.As(err, &e):
		return &NoAnswerError{Addr: addr, Err: e.err, Next: e.next}
	}
	return nil
}
