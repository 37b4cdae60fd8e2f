package daemon

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/loglimit"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/team/audit"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/loopback"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: a connection to a port on loopback. Does: admits the users that the service's unix socket would, and
// explains the refusal to the others. Goes to: the NBD and HTTP servers.

// refusedRequestMax bounds the bytes that are read of a refused request.
const refusedRequestMax = 64 << 10

// localUsers decides which users of this host may connect to the server's TCP ports on loopback.
type localUsers struct {
	rules map[string]loopback.Rule // by service; a service without a rule is open to all users
	log   *slog.Logger
	now   func() replica.Time
	lines loglimit.Lines
	trail *audit.Trail // records the refusals; may be nil
}

func newLocalUsers(cfg *config.Config, log *slog.Logger) (*localUsers, error) {
	u := &localUsers{log: log, now: clock.New().Now}
	if cfg.Loopback != config.LoopbackRestricted {
		return u, nil
	}
	clients, err := cfg.NBDSocket.Rule()
	commands, err2 := config.AdminSocket.Rule()
	u.rules = map[string]loopback.Rule{"nbd": clients, "admin": commands}
	return u, errors.Join(err, err2)
}

// guard returns ln without the connections of users that its service does not admit.
func (u *localUsers) guard(ln listener) net.Listener {
	rule, ok := u.rules[ln.service]
	if !ok || ln.Addr().Network() != "tcp" {
		return ln.Listener
	}
	return loopback.Listen(ln.Listener, rule, func(conn net.Conn, err error) {
		if u.logRefusal(ln.service, conn, err) && u.trail != nil {
			id := localIdentity(conn)
			id.Role = ""
			u.trail.Record(&audit.Entry{AuditEntry: client.AuditEntry{Actor: audit.ActorOf(id), Command: "connect to " + ln.service,
				Outcome: client.OutcomeRefused, Code: client.CodeRefused, Error: err.Error()}})
		}
		e := localRefusal(ln.service, err)
		if ln.service == "nbd" {
			_ = nbd.Refuse(conn, e.Error()) // the client may leave at any time
		} else {
			refuseRequest(conn, e)
		}
	})
}

// admitPeer returns an error if the user behind a connection may not act as a server. Without TLS, that takes the same
// right as a command.
func (u *localUsers) admitPeer(ctx context.Context, conn net.Conn) error {
	rule, ok := u.rules["admin"]
	if !ok {
		return nil
	}
	err := rule.Check(ctx, conn)
	if err != nil {
		u.logRefusal("peers", conn, err)
	}
	return err
}

// logRefusal logs an error of loopback.Rule.Check. It reports false if there was nobody to refuse, as after a probe
// that has only opened the port and closed it.
func (u *localUsers) logRefusal(service string, conn net.Conn, err error) bool {
	if errors.Is(err, loopback.ErrClosed) {
		return false
	}
	if left, ok := u.lines.Pass(u.now(), service); ok {
		u.log.Warn("local user refused", "addr", conn.LocalAddr().String(), "err", err, "unlogged", left)
	}
	return true
}

type localUserKey struct{} // context key for a func() access.Identity

// newLocalServer returns the HTTP server for the admin address. Everybody whom that address admits is an admin, and is
// named as a user of this host if the kernel can tell which.
func newLocalServer(api http.Handler, onRefusal func(*http.Request, string)) *http.Server {
	identified := func(r *http.Request) *http.Request {
		identity := r.Context().Value(localUserKey{}).(func() access.Identity)
		return r.WithContext(access.With(r.Context(), identity()))
	}
	s := admin.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { api.ServeHTTP(w, identified(r)) }),
		func(r *http.Request, why string) { onRefusal(identified(r), why) })
	s.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		// Look the user up with the first request, because this function delays all further connections.
		return context.WithValue(ctx, localUserKey{}, sync.OnceValue(func() access.Identity { return localIdentity(conn) }))
	}
	return s
}

// localIdentity returns the identity behind a connection to the admin address.
func localIdentity(conn net.Conn) access.Identity {
	id := access.Identity{Kind: access.Anonymous, Role: access.Admin}
	if at := conn.LocalAddr(); at.Network() == "unix" {
		id.From = "unix:" + at.String()
	} else {
		id.From = conn.RemoteAddr().String()
	}
	if uid, name, err := loopback.User(conn); err == nil {
		id.Kind = access.LocalUser
		id.UID = uid
		id.Name = name
	}
	return id
}

// checkKept returns an error if the user behind an NBD socket that the previous process left open may not connect. The
// check is repeated because the configuration may have changed.
func (u *localUsers) checkKept(ctx context.Context, socket *os.File) error {
	rule, ok := u.rules["nbd"]
	if !ok {
		return nil
	}
	conn, err := net.FileConn(socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	return rule.Check(ctx, conn)
}

// localRefusal adds advice to an error of loopback.Rule.Check.
func localRefusal(service string, err error) *client.CommandError {
	e := &client.CommandError{Text: err.Error(), Code: client.CodeRefused}
	switch denied, ok := errors.AsType[*loopback.DeniedError](err); {
	case !ok:
		e.Next = "use the server's unix socket"
	case service != "nbd":
		e.Next = "run as root, or use --host with a certificate"
	case denied.Rule.GID == 0 || denied.Rule.Group() == "": // joining the group root would grant far more than volumes
		e.Next = fmt.Sprintf(`set owner = ":%s" and mode = "0660" in the server's [nbd_socket], restart it, and join that group`, config.UnitGroup)
	default:
		e.Next = fmt.Sprintf("join the group: usermod -aG %s %s", denied.Rule.Group(), denied.User)
	}
	return e
}

// refuseRequest answers one HTTP request with e.
func refuseRequest(conn net.Conn, e *client.CommandError) {
	q, err := http.ReadRequest(bufio.NewReader(io.LimitReader(conn, refusedRequestMax)))
	if err != nil {
		return
	}
	_, _ = io.Copy(io.Discard, q.Body) // unread data would reset the connection ahead of the answer
	body, _ := json.Marshal(e)         // cannot fail: e holds only strings
	r := http.Response{StatusCode: http.StatusForbidden, ProtoMajor: 1, ProtoMinor: 1, Close: true,
		Header: http.Header{"Content-Type": {"application/json"}}, ContentLength: int64(len(body)), Body: io.NopCloser(bytes.NewReader(body))}
	_ = r.Write(conn) // fails only if the client has left
}
