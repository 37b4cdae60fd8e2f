package daemon

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/fair"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/trust"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// Comes from: the peer address, after TLS negotiated the admin protocol and verified the certificate. Does:
// gives each request the identity in its certificate. Goes to: the admin handler, which checks the rights.

// These constants bound the remote admin connections. Excess ones are closed.
const (
	// remoteShareMax bounds the connections of all admins and servers together, and those of each other holder of a
	// certificate. Senders without a certificate count as one holder.
	remoteShareMax = 64
	// remoteOthersMax bounds the connections of all those other holders together, so that they cannot lock out the admins.
	remoteOthersMax = 3 * remoteShareMax
)

// adminsShare stands for all admins and servers in remoteListener.open.
var adminsShare = client.Holder{Role: client.HolderAdmin}

// remoteListener is a net.Listener for the admin connections that the peer listener hands over.
type remoteListener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once

	mu    sync.Mutex
	open  map[client.Holder]int // the connections of each share, including those queued in conns
	teams fair.Tally            // those of open without adminsShare, by the projects of their certificates
}

func newRemoteListener() *remoteListener {
	return &remoteListener{conns: make(chan net.Conn, remoteShareMax+remoteOthersMax), closed: make(chan struct{}), open: map[client.Holder]int{}}
}

// remoteConn is a connection and its certificate's holder. It also hides the *tls.Conn, which net/http would
// pass only to a handler registered for the negotiated protocol.
type remoteConn struct {
	net.Conn
	holder client.Holder
	cert   *x509.Certificate // nil for a joining server
}

// share returns the key under which remoteListener.open counts c.
func (c remoteConn) share() client.Holder {
	isAdmin := c.holder.Role == client.HolderAdmin && len(client.ProjectsOf(c.cert)) == 0
	if isAdmin || c.holder.Role == client.HolderServer {
		return adminsShare
	}
	return c.holder
}

func (c remoteConn) team() string { return access.Identity{Projects: client.ProjectsOf(c.cert)}.Team() }

type remoteKey struct{} // context key for a remoteConn

// take queues an admin connection from another host for Accept, or closes it if too many are open. It never blocks, as
// server.Options.Guest demands.
func (d *remoteListener) take(conn net.Conn) {
	c := remoteConn{Conn: conn}
	if t, ok := conn.(*tls.Conn); ok && len(t.ConnectionState().PeerCertificates) > 0 {
		c.cert = t.ConnectionState().PeerCertificates[0]
		c.holder = cert.SenderOf(c.cert)
	}
	admitted := d.enter(c)
	if !admitted {
		_ = conn.Close()
		return
	}
	d.conns <- c // cannot block, because the channel has room for all open connections
}

// enter counts a new connection. It reports false if there is no room for the connection.
func (d *remoteListener) enter(c remoteConn) bool {
	share := c.share()
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.open[share] == remoteShareMax || share != adminsShare && d.teams.All() == remoteOthersMax {
		return false
	}
	if share != adminsShare && d.teams.Check(fair.Limit{Max: remoteOthersMax}, c.team()) != nil {
		return false
	}
	d.open[share]++
	if share != adminsShare {
		d.teams.Add(c.team(), 1)
	}
	return true
}

// leave undoes a successful call of enter.
func (d *remoteListener) leave(c remoteConn) {
	share := c.share()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.open[share]--
	if d.open[share] == 0 {
		delete(d.open, share)
	}
	if share != adminsShare {
		d.teams.Add(c.team(), -1)
	}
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
func (d *remoteListener) server(cluster string, guard *trust.Guard, api *admin.API) *http.Server {
	s := admin.NewServer(certified(cluster, guard, api), func(r *http.Request, why string) {
		conn := r.Context().Value(remoteKey{}).(remoteConn)
		id, _ := identityOf(cluster, conn.holder, guard.ProjectsOf(conn.cert))
		id.From = r.RemoteAddr
		api.RecordRefusal(r.WithContext(access.With(r.Context(), id)), why)
	})
	s.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		return context.WithValue(ctx, remoteKey{}, conn)
	}
	s.ConnState = func(conn net.Conn, state http.ConnState) {
		if state == http.StateClosed || state == http.StateHijacked {
			d.leave(conn.(remoteConn))
		}
	}
	return s
}

// certified gives each request the identity in its connection's certificate, and has it refused if the certificate is
// revoked. It closes the connection of a request whose certificate is revoked meanwhile.
func certified(cluster string, guard *trust.Guard, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn := r.Context().Value(remoteKey{}).(remoteConn)
		id, denial := identityOf(cluster, conn.holder, guard.ProjectsOf(conn.cert))
		id.From = r.RemoteAddr
		err := guard.Admit(r.Context(), conn.cert)
		if errors.Is(err, trust.ErrUninformed) {
			operation.Refuse(w, operation.Unavailable(err))
			return
		}
		if e, refused := errors.AsType[*trust.RefusedError](err); refused {
			w.Header().Set("Connection", "close")
			denial = &admin.Denial{Text: e.Error(), Next: e.Next(), Total: true}
		} else if r.URL.Path != client.RevocationsPath { // an admin who revokes their own certificate must still get the answer
			defer guard.Track(conn.cert, func(error) { conn.abort() })()
		}
		if denial == nil {
			guard.NoteUse(conn.cert, r.RemoteAddr)
		}
		next.ServeHTTP(w, r.WithContext(admin.WithDenial(access.With(r.Context(), id), denial)))
	})
}

// certificateOf returns the certificate of a request's sender as DER, or nil if the sender has shown none.
func certificateOf(r *http.Request) []byte {
	if conn, _ := r.Context().Value(remoteKey{}).(remoteConn); conn.cert != nil {
		return conn.cert.Raw
	}
	return nil
}

// abort closes the connection without sending the TLS close_notify alert, which could block.
func (c remoteConn) abort() { _ = c.Conn.(*tls.Conn).NetConn().Close() }

// IdentityOf returns the identity that the servers of a certificate's own cluster give to its holder.
func IdentityOf(cert *x509.Certificate) access.Identity {
	holder := client.HolderOf(cert)
	id, _ := identityOf(holder.Cluster, holder, client.ProjectsOf(cert)) // a refused holder gets no rights
	return id
}

// identityOf returns the identity of a certificate that names this holder and these projects. If the certificate is not
// meant for commands in this cluster, identityOf also returns the words for refusing them.
func identityOf(cluster string, holder client.Holder, projects []string) (access.Identity, *admin.Denial) {
	id := access.Identity{Kind: access.Certificate, Name: holder.Name}
	switch {
	case holder.Role != "" && holder.Cluster != cluster:
		text := fmt.Sprintf("this certificate is for cluster %s, and the server belongs to cluster %s", holder.Cluster, cluster)
		return id, &admin.Denial{Text: text, Next: admin.AdminAdvice}
	case holder.Role == client.HolderAdmin && len(projects) == 0:
		id.Role = access.Admin
		return id, nil
	case holder.Role == client.HolderAdmin, holder.Role == client.HolderOperator: // another tool may have limited an admin
		id.Role = access.Operator
		id.Projects = projects
		return id, nil
	case holder.Role == client.HolderView:
		id.Role = access.Viewer
		id.Projects = projects
		return id, nil
	case holder.Role == client.HolderServer:
		id.Role = access.Renewer
	}
	return id, &admin.Denial{Text: fmt.Sprintf("the certificate of a %s allows no commands", cmp.Or(holder.Role, "stranger")), Next: admin.AdminAdvice}
}
