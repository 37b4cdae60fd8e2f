package daemon

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/trust"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: `blockrepl cert renew`. Does: forwards each step of a renewal to the server that is renewed: over the
// peer link or, because an expired certificate opens no link, over a connection for this purpose only. Goes to: that
// server's keyring.

// The routes of a renewal's two steps, at the server that is renewed: fetch a signing request, then install the signed
// certificate. Neither has an effect unless the caller has the CA's key.
const (
	requestPath = "/v1/certificate/request"
	installPath = "/v1/certificate/install"
)

const (
	// renewWait bounds one step of a certificate's renewal at one server.
	renewWait = 10 * time.Second
	// renewBytesMax bounds the body of a renewal's HTTP request and of its answer.
	renewBytesMax = 1 << 16
)

// renewals serves the admin routes for renewing the certificates of servers.
type renewals struct {
	keys    *keyring
	server  *server.Server
	offline bool // if set, a server to which there is no link is not dialled; for Embed
}

func (n *renewals) register(api *admin.API) {
	api.Handle("POST "+requestPath, n.step(func(*http.Request, []byte) (any, error) { return n.keys.request() }))
	api.Handle("GET /v1/certificates/doors", func(w http.ResponseWriter, _ *http.Request) { operation.Answer(w, n.server.Trust().Doors()) })
	api.Handle("POST "+installPath, n.step(n.install))
	api.Handle("POST /v1/certificates/{server}/request", n.step(n.forwardStep(requestPath)))
	api.Handle("POST /v1/certificates/{server}/install", n.step(n.forwardStep(installPath)))
}

// step returns the HTTP handler for one step of a renewal. The handler passes the request's body to do, and replies
// with the result as JSON or with a refusal.
func (n *renewals) step(do func(*http.Request, []byte) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if n.keys.links == nil {
			admin.Refuse(w, "server "+n.keys.id+" has no [peer_tls]", "make certificates with `blockrepl cert create`, install them, and restart the server")
			return
		}
		var answer any
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, renewBytesMax))
		if err == nil {
			answer, err = do(r, body)
		}
		if e, ok := errors.AsType[*client.CommandError](err); ok {
			admin.Fail(w, &client.CommandError{Text: e.Text, Code: e.Code, Cause: e.Cause}, e.Next)
		} else if err != nil {
			admin.Fail(w, err, "")
		} else {
			operation.Answer(w, answer)
		}
	}
}

func (n *renewals) install(r *http.Request, body []byte) (any, error) {
	var signed client.SignedCertificate
	if err := json.Unmarshal(body, &signed); err != nil {
		return nil, fmt.Errorf("decode the new certificate: %w", err)
	}
	c, err := n.keys.install(&signed)
	if err != nil {
		n.keys.log.Warn("certificate not renewed", "err", err)
		return nil, err
	}
	n.keys.log.Info("certificate renewed", "ends", c.NotAfter)
	n.server.Emit(client.StateChange{Kind: client.EventCertificateRenewed, Text: "the server's certificate was renewed, and ends on " + c.NotAfter.Format(time.DateOnly),
		Args: map[string]string{"ends": c.NotAfter.Format(time.RFC3339)}})
	ctx, cancel := context.WithTimeout(r.Context(), renewWait/2)
	defer cancel()
	n.server.Trust().Publish(ctx)
	return struct{}{}, nil
}

// forwardStep returns a step of a renewal that forwards the request to path at the server named in the request's URL.
func (n *renewals) forwardStep(path string) func(*http.Request, []byte) (any, error) {
	return func(r *http.Request, body []byte) (any, error) {
		to, err := record.ParseServerID(r.PathValue("server"))
		if err != nil {
			return nil, err
		}
		ctx, cancel := context.WithTimeout(r.Context(), renewWait)
		defer cancel()
		answer, err := relay.Post[json.RawMessage](ctx, n.server.Relay, to, path, json.RawMessage(body))
		if _, unlinked := errors.AsType[*relay.UnreachableError](err); unlinked || n.limitedDoor(to) != "" {
			answer, err = n.post(ctx, to, path, body)
		}
		if err == nil && path == requestPath {
			err = n.checkApplicant(ctx, answer)
		}
		installed := err == nil && path == installPath
		if installed && n.limitedDoor(to) != "" {
			err = n.recordDoor(ctx, to, body)
		}
		if e, refused := errors.AsType[*trust.RefusedError](err); refused {
			err = &client.CommandError{Text: e.Error(), Next: e.Next()}
		}
		if installed {
			err = operation.AfterChange(err)
		}
		return answer, err
	}
}

// checkApplicant refuses a signing request from a server whose certificate is revoked, because a renewal would let that
// server back into the cluster.
func (n *renewals) checkApplicant(ctx context.Context, request []byte) error {
	var q client.SigningRequest
	if err := json.Unmarshal(request, &q); err != nil {
		return fmt.Errorf("decode its request: %w", err)
	}
	chain, err := cert.ParseChain(q.Chain)
	if err != nil {
		return fmt.Errorf("its certificate: %w", err)
	}
	return n.server.Trust().Admit(ctx, chain[0])
}

// recordDoor tells the cluster which certificate a limited door (proxy) has installed, because such a door has no
// links over which to announce it.
func (n *renewals) recordDoor(ctx context.Context, id record.ServerID, answer []byte) error {
	var signed client.SignedCertificate
	if err := json.Unmarshal(answer, &signed); err != nil {
		return fmt.Errorf("decode the new certificate: %w", err)
	}
	c, err := x509.ParseCertificate(signed.Certificate)
	if err != nil {
		return fmt.Errorf("the new certificate: %w", err)
	}
	return n.server.Trust().RenewDoor(ctx, id, c)
}

// limitedDoor returns the address of the limited door with that id, or "".
func (n *renewals) limitedDoor(id record.ServerID) string { return n.server.Trust().DoorAddr(id) }

// post sends a step of a renewal to a server to which there is no link, over a new TLS connection.
func (n *renewals) post(ctx context.Context, to record.ServerID, path string, body []byte) (answer json.RawMessage, err error) {
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) { return n.dial(ctx, to) }}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://blockrepl"+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := transport.RoundTrip(req)
	// Give separate advice for a limited door (proxy) that does not answer. Following the usual advice, that of the
	// function unreached, would give the door a certificate for all volumes.
	if _, refused := errors.AsType[*trust.RefusedError](err); err != nil && !refused && n.limitedDoor(to) != "" {
		return nil, &client.CommandError{Text: "the door does not answer: " + err.Error(), Next: trust.DoorAdvice(to.String()).Text}
	}
	if err != nil {
		return nil, unreached(to, err)
	}
	defer resp.Body.Close()
	text := json.NewDecoder(io.LimitReader(resp.Body, renewBytesMax))
	if resp.StatusCode == http.StatusOK {
		err = text.Decode(&answer)
		return answer, err
	}
	refusal := &client.CommandError{Text: "it answered " + resp.Status}
	_ = text.Decode(refusal) // if the body is no refusal, the HTTP status says enough
	return nil, refusal
}

// unreached explains why a server without a link cannot be renewed.
func unreached(to record.ServerID, err error) error {
	if _, refused := errors.AsType[*trust.RefusedError](err); refused {
		return err
	}
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" || errors.Is(err, context.DeadlineExceeded) {
		return &client.CommandError{Text: "it does not answer", Next: "start the server, then type: " + finding.Run("cert renew", to.String()).Text}
	}
	return &client.CommandError{Text: fmt.Sprintf("the server has no link, and accepts no renewal without one: %v", err),
		Next: fmt.Sprintf("make the server's certificate with `%v`, install that on its host, and reload it", finding.Run("cert create", "--for-server", to.String()+"=HOST"))}
}

// dial opens a TLS connection for a renewal to the first address at which the server answers with a valid certificate.
func (n *renewals) dial(ctx context.Context, to record.ServerID) (conn net.Conn, err error) {
	err = fmt.Errorf("server %s has no address", to)
	addrs := n.server.Host().Links.Addresses(to)
	if addr := n.limitedDoor(to); addr != "" {
		addrs = []string{addr}
	}
	if n.offline {
		return nil, &net.OpError{Op: "dial", Err: errors.ErrUnsupported}
	}
	for _, addr := range addrs {
		dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: renewWait / time.Duration(len(addrs)+1)}, Config: n.keys.links.RenewTLS()}
		if conn, err = dialer.DialContext(ctx, "tcp", addr); err != nil {
			continue
		}
		switch s := conn.(*tls.Conn).ConnectionState(); {
		case client.HolderOf(s.PeerCertificates[0]).Name != to.String():
			err = fmt.Errorf("another server answers at %s", addr)
		case s.NegotiatedProtocol != client.RenewProtocol:
			err = errors.New("it does not offer the renewal of its certificate")
		default:
			if err = n.server.Trust().Check(s.PeerCertificates[0]); err == nil {
				return conn, nil
			}
		}
		conn.Close()
	}
	return nil, err
}
