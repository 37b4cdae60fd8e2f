package client

import (
	"context"
	"time"
)

// RevocationsPath lists the revocations on GET, and takes a RevokeRequest on POST.
const RevocationsPath = "/v1/revocations"

// RevokeRequest asks to revoke all that a holder has been issued so far, or a single certificate.
type RevokeRequest struct {
	Name string `json:"name,omitempty"`
	// Role is the holder's, such as HolderClient. "" means the server of that name or, if there is none, every other role.
	Role        string    `json:"role,omitempty"`
	OnlyServer  bool      `json:"only_server,omitempty"` // fail with CodeNotFound unless Name is a server or door
	Older       bool      `json:"older,omitempty"`       // spare the certificate that the server uses
	Certificate []byte    `json:"certificate,omitempty"` // DER; in place of the fields above
	Now         time.Time `json:"now,omitzero"`          // by the caller's clock
	Force       bool      `json:"force,omitempty"`       // proceed without a majority
	// NoMajority and IgnoreClocks each override one of the checks that Force does. Servers of 0.3.0 reject them.
	NoMajority   bool `json:"no_majority,omitempty"`
	IgnoreClocks bool `json:"ignore_clocks,omitempty"`
	DryRun       bool `json:"dry_run,omitempty"` // run the checks and change nothing; servers of 0.3.0 reject it
}

// RevokeReport confirms a revocation.
type RevokeReport struct {
	Revocation Revocation `json:"revocation"`
	Away       []string   `json:"away,omitempty"`     // servers that learn of it when they return
	Ignoring   []string   `json:"ignoring,omitempty"` // empty, except from a server of 0.3.0 that has older peers
	// Unseen is set if the server knows no certificate of that holder. The name may be wrong, but it may also be
	// that of a client which is not connected to this server.
	Unseen bool `json:"unseen,omitempty"`
}

// The causes of a Revocation.
const (
	CauseRevoked  = "revoked"  // by command
	CauseRetired  = "retired"  // the server has left the cluster
	CauseReplaced = "replaced" // another machine has the server's id
)

// Revocation describes certificates that the cluster refuses. Without Serial and Until it covers all of the holder's.
type Revocation struct {
	Name   string    `json:"name"`
	Role   string    `json:"role"`             // "": any but a server
	Serial string    `json:"serial,omitempty"` // of a single certificate, in hexadecimal
	Until  time.Time `json:"until,omitzero"`   // the last time of issue that is covered
	Cause  string    `json:"cause"`
}

// Text describes the certificates in words.
func (r *Revocation) Text() string {
	holder := r.Role + " " + r.Name
	if r.Role == "" {
		holder = "client, admin or viewer " + r.Name
	}
	switch {
	case r.Serial != "":
		return "the certificate " + r.Serial + " of " + holder
	case r.Until.IsZero():
		return "all certificates of " + holder
	}
	return "all certificates of " + holder + " issued until " + r.Until.UTC().Format("2006-01-02 15:04:05 MST")
}

// Revoke makes every server refuse certificates, and close the connections that they have opened.
func (c *Client) Revoke(ctx context.Context, q RevokeRequest) (RevokeReport, error) {
	return post[RevokeReport](ctx, c, RevocationsPath, q)
}

// Revocations returns what the server refuses.
func (c *Client) Revocations(ctx context.Context) ([]Revocation, error) {
	return get[[]Revocation](ctx, c, RevocationsPath)
}
