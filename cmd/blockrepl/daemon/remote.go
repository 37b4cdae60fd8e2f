package daemon

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/trust"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
)

// Comes from: the peer address, after TLS negotiated the admin protocol and verified the certificate. Does:
// authorizes each request by the certificate's role. Goes to: the admin handler.

// remoteMax bounds remote admin connections. Excess ones are closed.
const remoteMax = 64

// remoteListener is a net.Listener for the admin connections that the peer listener hands over.
type remoteListener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
	open   atomic.Int32 // includes those queued in conns
}

func newRemoteListener() *remoteListener {
	return &remoteListener{conns: make(chan net.Conn, remoteMax), closed: make(chan struct{})}
}

// remoteConn is a connection and its certificate's holder. It also hides the *tls.Conn, which net/http would
// pass only to a handler registered for the negotiated protocol.
type remoteConn struct {
	net.Conn
	holder client.Holder
	cert   *x509.Certificate // nil for a joining server
}

type remoteKey struct{} // context key for a remoteConn

// take queues an admin connection from another host for Accept, or closes it if remoteMax are open. It never blocks, as
// server.Options.Guest demands.
func (d *remoteListener) take(conn net.Conn) {
	c := remoteConn{Conn: conn}
	if t, ok := conn.(*tls.Conn); ok && len(t.ConnectionState().PeerCertificates) > 0 {
		c.cert = t.ConnectionState().PeerCertificates[0]
		c.holder = client.HolderOf(c.cert)
	}
	if d.open.Add(1) > remoteMax {
		d.open.Add(-1)
		_ = conn.Close()
		return
	}
	d.conns <- c // cannot block: the capacity is remoteMax
}

// Accept implements net.Listener. Connections queued after Close stay open until the process exits.
func (d *remoteListener) Accept() (net.Conn, error) {
	select {
	case conn := <-d.conns:
		return conn, nil
	case <-d.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (d *remoteListener) Close() error {
	d.once.Do(func() { close(d.closed) })
	return nil
}

// Addr implements net.Listener.
func (d *remoteListener) Addr() net.Addr { return new(net.TCPAddr) }

// server returns the HTTP server for d's connections.
func (d *remoteListener) server(cluster string, guard *trust.Guard, next http.Handler, log *slog.Logger) *http.Server {
	s := admin.NewServer(permitted(cluster, guard, next, log))
	s.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		return context.WithValue(ctx, remoteKey{}, conn)
	}
	s.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateClosed || state == http.StateHijacked {
			d.open.Add(-1)
		}
	}
	return s
}

// permitted rejects requests with a revoked certificate, and those that the certificate's role does not permit. It
// closes the connection of a request whose certificate is revoked meanwhile.
func permitted(cluster string, guard *trust.Guard, next http.Handler, log *slog.Logger) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn := r.Context().Value(remoteKey{}).(remoteConn)
		if e, refused := errors.AsType[*trust.RefusedError](guard.Admit(r.Context(), conn.cert)); refused {
			log.Warn("command from another host refused", "addr", r.RemoteAddr, "command", r.URL.Path, "err", e)
			w.Header().Set("Connection", "close")
			admin.Refuse(w, e.Error(), e.Next())
			return
		}
		if r.URL.Path != client.RevocationsPath { // an admin who revokes their own certificate must still get the answer
			defer guard.Track(conn.cert, func(error) { conn.abort() })()
		}
		if r.URL.Path == client.JoinPath || r.URL.Path == client.PlanJoinPath { // authenticated by token instead
			next.ServeHTTP(w, r)
			return
		}
		holder := conn.holder // the zero Holder has no rights
		if why, way := authorize(cluster, holder, r); why != "" {
			log.Warn("command from another host refused", "addr", r.RemoteAddr, "role", holder.Role, "name", holder.Name, "command", r.URL.Path, "err", why)
			admin.Refuse(w, why, way)
			return
		}
		if r.Method != http.MethodGet {
			log.Info("command from another host", "addr", r.RemoteAddr, "name", holder.Name, "command", r.URL.Path)
		}
		next.ServeHTTP(w, r)
	})
}

// abort closes the connection without sending the TLS close_notify alert, which could block.
func (c remoteConn) abort() { _ = c.Conn.(*tls.Conn).NetConn().Close() }

// authorize returns the reason for rejecting the request and advice, or empty strings if holder may make it.
func authorize(cluster string, holder client.Holder, r *http.Request) (why, way string) {
	const makeAdmin = "use an admin's certificate, which `blockrepl cert create --for-admin NAME` makes"
	switch {
	case holder.Role != "" && holder.Cluster != cluster:
		return fmt.Sprintf("this certificate is for cluster %s, and the server belongs to cluster %s", holder.Cluster, cluster), makeAdmin
	case holder.Role == client.HolderAdmin:
		return "", ""
	case holder.Role == client.HolderServer && (r.URL.Path == requestPath || r.URL.Path == installPath):
		return "", ""
	case holder.Role != client.HolderView:
		return fmt.Sprintf("the certificate of a %s allows no commands", cmp.Or(holder.Role, "stranger")), makeAdmin
	case r.Method != http.MethodGet:
		return fmt.Sprintf("the certificate of %s is for viewing only", holder.Name), makeAdmin
	case !viewable(r.URL):
		return fmt.Sprintf("the certificate of %s shows the status of volumes, and no more", holder.Name), makeAdmin
	}
	return "", ""
}

// The paths that a viewer may read, below /v1/ and below /v1/volumes/NAME/.
var (
	views       = []string{"status", "report", "events", "events/log", "volumes", "exports", "moves", "config", "dependents", "archive", "archive/verify", "revocations"}
	volumeViews = []string{"journal", "journal/info", "journal/verify", "bookmarks", "diff", "presence"}
	// adminParameters are the query parameters that a viewer may not use, because they return the data that clients
	// have written, or make the server open an archive or key file of the caller's choice.
	adminParameters = []string{"data", "raw", "url", "key"}
)

// viewable reports whether a viewer may read u. Viewers see journal records but not their payloads.
func viewable(u *url.URL) bool {
	path, ok := strings.CutPrefix(u.Path, "/v1/")
	if !ok {
		return u.Path == "/metrics"
	}
	if slices.ContainsFunc(adminParameters, u.Query().Has) {
		return false
	}
	if named, ok := strings.CutPrefix(path, "servers/"); ok {
		_, path, _ = strings.Cut(named, "/")
	}
	if slices.Contains(views, path) {
		return true
	}
	volume, ok := strings.CutPrefix(path, "volumes/")
	_, what, _ := strings.Cut(volume, "/")
	return ok && slices.Contains(volumeViews, what)
}
