package daemon

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/admin"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: the address for other servers, where TLS has found an admin's protocol and a certificate of the
// CA. Does: looks what the holder of the certificate may do. Goes to: the handler of the admin address.

// remoteMax bounds the connections from other hosts that bring commands; one more is closed.
const remoteMax = 64

// remoteListener is the listener of these connections.
type remoteListener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
	open   atomic.Int32 // with those in conns
}

func newRemoteListener() *remoteListener {
	return &remoteListener{conns: make(chan net.Conn, remoteMax), closed: make(chan struct{})}
}

// remoteConn is a connection with the holder of its certificate. Package http would pass a bare *tls.Conn to
// whoever speaks the protocol that TLS agreed on, and to nobody else.
type remoteConn struct {
	net.Conn
	holder client.Holder
}

type remoteKey struct{} // of a request's context: a client.Holder

// take is blockrepl.Options.Guest. It never waits.
func (d *remoteListener) take(conn net.Conn) {
	var holder client.Holder
	if t, ok := conn.(*tls.Conn); ok && len(t.ConnectionState().PeerCertificates) > 0 {
		holder = client.HolderOf(t.ConnectionState().PeerCertificates[0])
	}
	if d.open.Add(1) > remoteMax {
		d.open.Add(-1)
		_ = conn.Close() // its end is all that there is to say
		return
	}
	d.conns <- remoteConn{conn, holder} // there is room for all that count
}

// Accept is part of net.Listener. What comes after Close ends with the process.
func (d *remoteListener) Accept() (net.Conn, error) {
	select {
	case conn := <-d.conns:
		return conn, nil
	case <-d.closed:
		return nil, net.ErrClosed
	}
}

// Close is part of net.Listener.
func (d *remoteListener) Close() error {
	d.once.Do(func() { close(d.closed) })
	return nil
}

// Addr is part of net.Listener.
func (d *remoteListener) Addr() net.Addr { return new(net.TCPAddr) }

// server serves the door's connections.
func (d *remoteListener) server(cluster string, next http.Handler, log *slog.Logger) *http.Server {
	s := admin.NewServer(byRole(cluster, next, log))
	s.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		return context.WithValue(ctx, remoteKey{}, conn.(remoteConn).holder)
	}
	s.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateClosed || state == http.StateHijacked {
			d.open.Add(-1)
		}
	}
	return s
}

// byRole lets a request pass that the holder of its certificate may make.
func byRole(cluster string, next http.Handler, log *slog.Logger) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == client.JoinPath { // which wants an invitation, and no certificate
			next.ServeHTTP(w, r)
			return
		}
		holder, _ := r.Context().Value(remoteKey{}).(client.Holder) // else a stranger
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

// authorize says why who may not make the request, and what to do; "" when he may.
func authorize(cluster string, holder client.Holder, r *http.Request) (why, way string) {
	const makeAdmin = "use an admin's, which `blockrepl cert --admin NAME` makes"
	switch {
	case holder.Role != "" && holder.Cluster != cluster:
		return fmt.Sprintf("this certificate is for cluster %s, and the server belongs to cluster %s", holder.Cluster, cluster), makeAdmin
	case holder.Role == client.HolderAdmin:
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

// views are what who may only look is shown, below /v1/ and, of a volume, below its name.
var (
	views       = []string{"status", "report", "events", "events/log", "volumes", "config"}
	volumeViews = []string{"journal", "journal/info", "journal/verify"}
)

// viewable reports whether a request is for one of the views. The records of a journal are, but not what clients
// have written in them.
func viewable(u *url.URL) bool {
	path, ok := strings.CutPrefix(u.Path, "/v1/")
	if !ok {
		return u.Path == "/metrics"
	}
	if named, ok := strings.CutPrefix(path, "servers/"); ok {
		_, path, _ = strings.Cut(named, "/")
	}
	if slices.Contains(views, path) {
		return true
	}
	volume, ok := strings.CutPrefix(path, "volumes/")
	_, what, _ := strings.Cut(volume, "/")
	return ok && slices.Contains(volumeViews, what) && !u.Query().Has("data") && !u.Query().Has("raw")
}
