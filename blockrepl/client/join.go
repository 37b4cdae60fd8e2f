package client

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"crypto/x509"
	"encoding/base32"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"net/http"
	"strings"
)

// To add a server to the cluster, a running server issues an invitation token. The new server presents it at
// the peer address and receives its keys and settings. The token authenticates both sides.

// JoinProtocol is the ALPN protocol of a joining server, which has no certificate yet.
const JoinProtocol = "blockrepl-join"

// JoinToken is an invitation, as it is typed on the new host.
type JoinToken struct {
	authority [16]byte // the beginning of the SHA-256 of the CA's certificate
	secret    [16]byte
}

const joinTokenVersion = 1

// ErrJoinToken is returned for a malformed or truncated token.
var ErrJoinToken = errors.New("this is not a whole token: copy the line that `blockrepl server invite` printed")

// joinText is an encoding that is easy to read aloud.
var joinText = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// NewJoinToken returns a random token for the cluster of that CA.
func NewJoinToken(authority *x509.Certificate) JoinToken {
	t := JoinToken{authority: fingerprint(authority)}
	_, _ = rand.Read(t.secret[:]) // it never fails
	return t
}

func fingerprint(c *x509.Certificate) [16]byte {
	sum := sha256.Sum256(c.Raw)
	return [16]byte(sum[:16])
}

// Text encodes the token in letters and digits. The result is a secret: it is enough to join.
func (t JoinToken) Text() string {
	b := append([]byte{joinTokenVersion}, t.authority[:]...)
	b = append(b, t.secret[:]...)
	sum := crc32.ChecksumIEEE(b)
	return joinText.EncodeToString(append(b, byte(sum>>8), byte(sum)))
}

// String keeps the token out of logs.
func (t JoinToken) String() string { return "token" }

// ParseJoinToken parses the output of Text.
func ParseJoinToken(text string) (t JoinToken, err error) {
	b, err := joinText.DecodeString(strings.ToLower(strings.TrimSpace(text)))
	if err != nil || len(b) != 35 {
		return t, ErrJoinToken
	}
	if sum := crc32.ChecksumIEEE(b[:33]); b[33] != byte(sum>>8) || b[34] != byte(sum) {
		return t, ErrJoinToken
	}
	if b[0] != joinTokenVersion {
		return t, fmt.Errorf("the token is of another version of blockrepl, %d, and this program knows %d: install the version that the other servers run", b[0], joinTokenVersion)
	}
	return JoinToken{[16]byte(b[1:17]), [16]byte(b[17:33])}, nil
}

// Proof returns the hash of the token's secret, which the inviting server stores. The hash alone is not enough to join.
func (t JoinToken) Proof() []byte {
	sum := sha256.Sum256(t.secret[:])
	return sum[:]
}

// InviteRequest is the body of POST /v1/invite.
type InviteRequest struct {
	Server string `json:"server"` // the new server's id
	Addr   string `json:"addr"`   // its peer address, host:port
	// Keys holds the CA's certificate, the new server's certificate and its private key, as PEM blocks. The inviting
	// server keeps them in memory only.
	Keys         string `json:"keys"`
	Proof        []byte `json:"proof"`         // what the server checks the secret of the joining server against
	ValidSeconds int64  `json:"valid_seconds"` // for how long the invitation can be used
	// NoMajority lets the server join although no majority of the servers answers.
	NoMajority bool `json:"no_majority,omitempty"`
}

// InviteReport holds the address that the new server must contact.
type InviteReport struct {
	Addr Addr `json:"addr"` // the address of the inviting server
}

// Invite registers an invitation for a new server.
func (c *Client) Invite(ctx context.Context, q InviteRequest) (InviteReport, error) {
	return post[InviteReport](ctx, c, "/v1/invite", q)
}

// PlanInvite is the dry run of Invite.
func (c *Client) PlanInvite(ctx context.Context, q InviteRequest) (InviteReport, error) {
	return post[InviteReport](ctx, c, PlanInvitePath, q)
}

// The endpoints of PlanInvite and PlanJoin.
const (
	PlanInvitePath = "/v1/plan-invite"
	PlanJoinPath   = "/v1/plan-join"
)

// JoinPath is the endpoint for joining servers. It requires only the token.
const JoinPath = "/v1/join"

// JoinRequest is the body of POST JoinPath.
type JoinRequest struct {
	Secret []byte `json:"secret"` // the secret from the invitation
}

// JoinReport holds the configuration for a new server.
type JoinReport struct {
	Cluster       string          `json:"cluster"`         // the cluster's name
	Server        string          `json:"server"`          // the new server's id
	Addr          Addr            `json:"addr"`            // where the new server listens for the others
	Servers       []ServerAddress `json:"servers"`         // the peers to list in its configuration
	Keys          string          `json:"keys"`            // the CA's certificate, the new server's certificate and its private key, as PEM
	PeerTimeoutMS int64           `json:"peer_timeout_ms"` // the setting peer_timeout, in milliseconds
	// FixedTimeout is set if the operator has configured peer_timeout explicitly, even to its default value.
	FixedTimeout bool `json:"fixed_timeout,omitempty"`
	// Shared holds the other cluster-wide settings as TOML, which the blockrepl command writes and reads. It
	// has file names but no secrets.
	Shared string `json:"shared,omitempty"`
	// LocalNBD is set if the inviting server accepts NBD clients only from its own host.
	LocalNBD bool `json:"local_nbd,omitempty"`
}

// ServerAddress is where a server listens for the others.
type ServerAddress struct {
	Server string `json:"server"` // the server's id
	Addr   Addr   `json:"addr"`   // the server's peer address
}

// Join redeems an invitation at the server that issued it. It sends the secret only after the server has
// shown a certificate from the CA that the token identifies.
func Join(ctx context.Context, addr Addr, t JoinToken) (JoinReport, error) {
	return join(ctx, addr, t, JoinPath)
}

// PlanJoin is the dry run of Join. The token stays valid, and the report has no keys.
func PlanJoin(ctx context.Context, addr Addr, t JoinToken) (JoinReport, error) {
	return join(ctx, addr, t, PlanJoinPath)
}

func join(ctx context.Context, addr Addr, t JoinToken, path string) (JoinReport, error) {
	conf := &tls.Config{MinVersion: tls.VersionTLS13, NextProtos: []string{JoinProtocol},
		InsecureSkipVerify: true, // VerifyConnection verifies against the token
		VerifyConnection: func(s tls.ConnectionState) error {
			if s.NegotiatedProtocol != JoinProtocol {
				return nil // dialRemote reports the mismatch
			}
			if err := t.verify(s.PeerCertificates); err != nil {
				return &remoteError{err: err, next: "type the line that `blockrepl server invite` printed, as it is"}
			}
			return nil
		},
	}
	c := &Client{addr: addr, remote: true, http: &http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return dialRemote(ctx, addr, conf)
	}}}}
	defer c.Close()
	return post[JoinReport](ctx, c, path, JoinRequest{t.secret[:]})
}

// verify checks that a server belongs to the token's cluster. The server's chain must end with the CA's
// certificate.
func (t JoinToken) verify(chain []*x509.Certificate) error {
	authority := chain[len(chain)-1]
	sum := fingerprint(authority)
	if subtle.ConstantTimeCompare(sum[:], t.authority[:]) != 1 {
		return errors.New("the server at that address is not of the cluster that the token is for")
	}
	roots := x509.NewCertPool()
	roots.AddCert(authority)
	return verifyServer(chain, roots, HolderOf(chain[0]).Cluster)
}

// RetireRequest is the body of POST /v1/retire.
type RetireRequest struct {
	Server string `json:"server"` // required: the server's id
	// NoMajority proceeds even if no majority of the servers answers, and AcceptLoss even if the server to retire is a
	// member of an unreachable volume, or has the last copy of a removed volume or of a named snapshot.
	NoMajority bool `json:"no_majority,omitempty"`
	AcceptLoss bool `json:"accept_loss,omitempty"`
	DryRun     bool `json:"dry_run,omitempty"` // run the checks and change nothing
}

// RetireReport confirms that the server has left the cluster.
type RetireReport struct {
	Server  string `json:"server"`            // the server's id
	Warning string `json:"warning,omitempty"` // what the retired server still holds, and which servers have yet to learn of its retirement
}

// Membership is the response to GET /v1/membership: the sorted ids of the cluster's servers, as the queried server
// knows them without asking any other.
type Membership struct {
	Linked   []string `json:"linked"`   // the servers connected to the queried one, and that server itself unless it is retired
	Unlinked []string `json:"unlinked"` // the servers to which the queried server has no link
	Retired  []string `json:"retired"`  // the servers that have left the cluster for good
}

// Membership lists the cluster's present and former servers.
func (c *Client) Membership(ctx context.Context) (Membership, error) {
	return get[Membership](ctx, c, "/v1/membership")
}

// Retire takes a server that holds no volume out of the cluster.
func (c *Client) Retire(ctx context.Context, q RetireRequest) (RetireReport, error) {
	return post[RetireReport](ctx, c, "/v1/retire", q)
}
