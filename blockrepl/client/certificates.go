package client

import (
	"context"
	"net/url"
	"slices"
	"time"
)

// CertificateState tells how close a certificate is to its expiry.
type CertificateState string

// The states, from best to worst.
const (
	CertificateValid  CertificateState = "valid"
	CertificateEnding CertificateState = "ending" // expires within 30 days
	// CertificateDue means that a certificate expires within 30 days and is in the last third of its life. A
	// short-lived certificate that a program renews in time is always CertificateEnding, but never CertificateDue.
	CertificateDue   CertificateState = "due"
	CertificateEnded CertificateState = "ended"
)

// certificateNotice is how long before its expiry a certificate is reported. That is enough to renew it during working
// hours, even over holidays.
const certificateNotice = 30 * 24 * time.Hour

// CertificateStatus describes a certificate that a server uses: its own, or that of a CA.
type CertificateStatus struct {
	Name   string           `json:"name"`         // the name of the certificate's holder
	CA     bool             `json:"ca,omitempty"` // it is the certificate of a certificate authority
	Uses   []string         `json:"uses"`         // the connections that use the certificate: "peers", "nbd"
	File   string           `json:"file"`         // on the server's host
	Begins time.Time        `json:"begins"`       // when it becomes valid
	Ends   time.Time        `json:"ends"`         // when it expires
	State  CertificateState `json:"state"`        // whether it is valid, and how near its end is
	// Spare marks a trusted CA that did not sign the server's certificate. Its State is never worse than
	// CertificateEnding.
	Spare bool `json:"spare,omitempty"`
	// OldClients names the connected NBD clients that still use a former CA, and so may be unable to reconnect. It is
	// set only on the certificate that the server presents to its clients.
	OldClients []string `json:"old_clients,omitempty"`
}

// StateAt returns the certificate's state at a time.
func (c *CertificateStatus) StateAt(now time.Time) CertificateState {
	switch left := c.Ends.Sub(now); {
	case left >= certificateNotice:
		return CertificateValid
	case c.Spare:
		return CertificateEnding
	case left < 0:
		return CertificateEnded
	case left < c.Ends.Sub(c.Begins)/3:
		return CertificateDue
	}
	return CertificateEnding
}

// FirstEnd returns the earliest expiry among the certificates that have the given use, or zero if there is none.
func FirstEnd(list []CertificateStatus, use string) (first time.Time) {
	for _, c := range list {
		if slices.Contains(c.Uses, use) && (first.IsZero() || c.Ends.Before(first)) {
			first = c.Ends
		}
	}
	return first
}

// RenewProtocol is the ALPN protocol by which one server renews the certificate of another server to which it has no
// regular connection. Both may present expired certificates, and no other request is allowed.
const RenewProtocol = "blockrepl-renew"

// SigningRequest is a server's request for a new certificate. The private key never leaves the server.
type SigningRequest struct {
	Request []byte   `json:"request"` // PKCS #10, DER
	Chain   [][]byte `json:"chain"`   // the server's current certificate chain, leaf first, DER
	Proof   []byte   `json:"proof"`   // a signature of Request, made with the server's current key
	Trusted [][]byte `json:"trusted"` // the SHA-256 of the public key of each CA that the server trusts
}

// SignedCertificate answers a SigningRequest.
type SignedCertificate struct {
	Certificate []byte `json:"certificate"` // DER
	// CA is the signer's certificate. It can extend the life of a CA that the server trusts, but cannot add one.
	CA []byte `json:"ca"`
}

// LimitedDoors returns the ids of the doors (proxies) that may open only some volumes. The cluster's status is no
// substitute, because it may omit such doors while they are down.
func (c *Client) LimitedDoors(ctx context.Context) ([]string, error) {
	return get[[]string](ctx, c, "/v1/certificates/doors")
}

// RequestCertificate asks a server of the cluster for a signing request.
func (c *Client) RequestCertificate(ctx context.Context, server string) (SigningRequest, error) {
	return post[SigningRequest](ctx, c, "/v1/certificates/"+url.PathEscape(server)+"/request", struct{}{})
}

// InstallCertificate makes a server store the answer to its signing request, and use it for new connections.
func (c *Client) InstallCertificate(ctx context.Context, server string, signed SignedCertificate) error {
	_, err := post[struct{}](ctx, c, "/v1/certificates/"+url.PathEscape(server)+"/install", signed)
	return err
}
