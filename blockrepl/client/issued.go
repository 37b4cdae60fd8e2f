package client

import (
	"context"
	"time"
)

// IssuedPath lists the certificates that the cluster knows on GET, and takes a RegisterRequest on POST.
const IssuedPath = "/v1/issued-certificates"

// IssuedCertificate is a certificate that was registered with the cluster, or that a person or a client has used.
type IssuedCertificate struct {
	Name     string    `json:"name"`               // the holder's name
	Role     string    `json:"role"`               // server, client, admin, operator or view
	Projects []string  `json:"projects,omitempty"` // the projects to which the certificate is limited
	Serial   string    `json:"serial"`             // in hexadecimal
	Issued   time.Time `json:"issued"`             // when the CA has made the certificate
	Ends     time.Time `json:"ends"`               // when the certificate expires
	State    string    `json:"state"`              // valid, ending, due or ended; or else revoked, retired or replaced
	// Archived is set if the cluster knows the certificate only from an archive. It works only if the servers trust its CA.
	Archived bool `json:"archived,omitempty"`
}

// IssuedList says who has which certificate.
type IssuedList struct {
	Certificates []IssuedCertificate `json:"certificates"`         // sorted by name, and then by the time of issue
	Incomplete   []string            `json:"incomplete,omitempty"` // why certificates that were registered or used may be missing
}

// RegisterRequest tells the cluster of a certificate. A certificate works whether or not it is registered.
type RegisterRequest struct {
	Certificate []byte `json:"certificate"`       // required: the certificate as DER
	Created     bool   `json:"created,omitempty"` // the sender has just made the certificate, so the audit trail says "cert create"
	DryRun      bool   `json:"dry_run,omitempty"` // run the checks and change nothing
}

// IssuedCertificates returns the certificates that the cluster knows.
func (c *Client) IssuedCertificates(ctx context.Context) (IssuedList, error) {
	return get[IssuedList](ctx, c, IssuedPath)
}

// RegisterCertificate adds a certificate to the cluster's list. It may be repeated.
func (c *Client) RegisterCertificate(ctx context.Context, q RegisterRequest) (IssuedCertificate, error) {
	return post[IssuedCertificate](ctx, c, IssuedPath, q)
}
