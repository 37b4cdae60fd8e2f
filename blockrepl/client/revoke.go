package client

import (
	"context"
	"time"
)

// RevocationsPath lists the revocations on GET, and takes a RevokeRequest on POST.
const RevocationsPath = "/v1/revocations"

// RevokeRequest asks to revoke all certificates that a holder has been issued so far, or a single certificate.
type RevokeRequest struct {
	Name string `json:"name,omitempty"` // the holder's name; needed unless Certificate is set
	// Role is the holder's role, such as HolderClient. "" means the server called Name or, if there is no such server,
	// that name in every other role.
	Role        string    `json:"role,omitempty"`
	OnlyServer  bool      `json:"only_server,omitempty"` // fail with CodeNotFound unless Name is a server or door
	Older       bool      `json:"older,omitempty"`       // revoke only the certificates older than the one that the server uses
	Certificate []byte    `json:"certificate,omitempty"` // DER; in place of the fields above
	Now         time.Time `json:"now,omitzero"`          // the current time by the caller's clock
	// NoMajority skips the check for a majority, and IgnoreClocks the check of the clocks.
	NoMajority   bool `json:"no_majority,omitempty"`
	IgnoreClocks bool `json:"ignore_clocks,omitempty"`
	DryRun       bool `json:"dry_run,omitempty"` // run the checks and change nothing
}

// RevokeReport confirms a revocation.
type RevokeReport struct {
	Revocation Revocation `json:"revocation"`     // the certificates that are refused from now on
	Away       []string   `json:"away,omitempty"` // absent servers, which learn of the revocation when they return
	// Unseen is set if the server knows no certificate of that holder. The name may be mistyped, but it may also belong
	// to a certificate that was never registered or used.
	Unseen bool `json:"unseen,omitempty"`
	// Revoked lists the known certificates of a person or a client that have worked until now.
	Revoked []IssuedCertificate `json:"revoked,omitempty"`
	// Remaining lists the known certificates of that name that still work, because the request has named one role or one
	// certificate.
	Remaining []IssuedCertificate `json:"remaining,omitempty"`
}

// The causes of a Revocation.
const (
	CauseRevoked  = "revoked"  // by command
	CauseRetired  = "retired"  // the server has left the cluster
	CauseReplaced = "replaced" // another machine has the server's id
)

// Revocation describes certificates that the cluster refuses. If Serial and Until are both unset, it covers all of the
// holder's certificates.
type Revocation struct {
	Name   string    `json:"name"`             // the holder's name
	Role   string    `json:"role"`             // "" means every role except server
	Serial string    `json:"serial,omitempty"` // of a single certificate, in hexadecimal
	Until  time.Time `json:"until,omitzero"`   // certificates issued up to this time are revoked
	Cause  string    `json:"cause"`            // why they are refused: one of the Cause constants
}

// Revoke makes every server refuse the selected certificates, and close the connections that were opened with them.
func (c *Client) Revoke(ctx context.Context, q RevokeRequest) (RevokeReport, error) {
	return post[RevokeReport](ctx, c, RevocationsPath, q)
}

// Revocations returns the certificate revocations that the server knows.
func (c *Client) Revocations(ctx context.Context) ([]Revocation, error) {
	return get[[]Revocation](ctx, c, RevocationsPath)
}
