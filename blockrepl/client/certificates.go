package client

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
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

var certificateStates = []CertificateState{CertificateValid, CertificateEnding, CertificateDue, CertificateEnded}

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

// CertificateNote is a warning about certificates that expire soon or have expired, and that one action replaces.
type CertificateNote struct {
	Servers      []string
	State        CertificateState
	Reason, Next string
	OldClients   bool   // the note is about clients that use a former CA; State is then CertificateEnding
	Advice       Advice // Next with its operations
}

// CertificateNotes returns the notes on the servers' certificates, the worst first.
func CertificateNotes(servers []ServerStatus) (notes []CertificateNote) {
	type kind struct {
		state    CertificateState
		ca, next string
	}
	type group struct {
		servers []string
		first   time.Time
		advice  Advice
	}
	groups := map[kind]*group{}
	for i := range servers {
		for _, c := range servers[i].Certificates {
			if c.State == CertificateValid {
				continue
			}
			advice := c.advice()
			k := kind{state: c.State, next: advice.Text}
			if c.CA {
				k.ca = c.Name
			}
			if groups[k] == nil {
				groups[k] = &group{first: c.Ends, advice: advice}
			}
			g := groups[k]
			g.servers = append(g.servers, servers[i].Server)
			if c.Ends.Before(g.first) {
				g.first = c.Ends
			}
		}
	}
	for k, g := range groups {
		names := slices.Compact(g.servers)
		notes = append(notes, CertificateNote{Servers: names, State: k.state, Reason: endText(k.state, k.ca, names, g.first), Next: k.next, Advice: g.advice})
	}
	slices.SortFunc(notes, func(a, b CertificateNote) int {
		return cmp.Or(slices.Index(certificateStates, b.State)-slices.Index(certificateStates, a.State), cmp.Compare(a.Reason, b.Reason))
	})
	return append(notes, oldClientsNote(servers)...)
}

// oldClientsNote returns the note on the clients that still use a former CA, if there are any.
func oldClientsNote(servers []ServerStatus) []CertificateNote {
	const shown = 20
	n := CertificateNote{State: CertificateEnding, OldClients: true, Next: "give each client its new files, then restart or migrate it: QEMU reads them only when it starts"}
	var names []string
	for i := range servers {
		for _, c := range servers[i].Certificates {
			if len(c.OldClients) > 0 {
				n.Servers, names = append(n.Servers, servers[i].Server), append(names, c.OldClients...)
			}
		}
	}
	if len(names) == 0 {
		return nil
	}
	slices.SortFunc(names, ByNumber)
	names = slices.Compact(names)
	n.Reason = "these clients still use the old CA, and may be locked out when they reconnect: " + strings.Join(names[:min(shown, len(names))], ", ")
	if more := len(names) - shown; more > 0 {
		n.Reason += fmt.Sprintf(" and %d more", more)
	}
	n.Advice.Text = n.Next
	return []CertificateNote{n}
}

// advice tells the operator how to replace the certificate. It suggests `cert renew` only for the certificates between
// servers, because that command replaces no others.
func (c *CertificateStatus) advice() Advice {
	switch {
	case c.Spare:
		return Advice{Text: "replace the certificates that this CA signed, then remove it from " + c.File + " and reload the server"}
	case slices.Contains(c.Uses, "peers"):
		renew := AdviceStep{Operation: "cert renew"}
		return Advice{Text: "on the host that has the CA, type: " + renew.String(), Steps: []AdviceStep{renew}}
	}
	// The command is no step, because its arguments are not known.
	return Advice{Text: "replace " + c.File + " and reload the server; `blockrepl cert create` makes certificates"}
}

// endText returns a sentence that says when the servers' certificates expire, or their CA's certificate if ca is not
// "".
func endText(state CertificateState, ca string, servers []string, first time.Time) string {
	const shown = 8
	of := "server " + servers[0]
	if len(servers) > 1 {
		of = "servers " + strings.Join(servers[:min(shown, len(servers))], ", ")
	}
	if more := len(servers) - shown; more > 0 {
		of += fmt.Sprintf(" and %d more", more)
	}
	subject := "the certificate of " + of
	ends := "ends"
	on := " on "
	if ca != "" {
		subject = fmt.Sprintf("the certificate of the CA %q at %s", ca, of)
	} else if len(servers) > 1 {
		subject = "the certificates of " + of
		ends = "end"
		on = ", the first on "
	}
	on += first.UTC().Format("2006-01-02 15:04 MST")
	if state == CertificateEnded {
		return subject + " ended" + on + "; new TLS connections fail"
	}
	return subject + " " + ends + on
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
