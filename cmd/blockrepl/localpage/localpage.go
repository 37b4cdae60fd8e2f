// Package localpage serves web pages on a workstation's loopback, to one browser of the user who runs the program.
//
// Loopback is open to every user of the host, and to every site that the browser visits. Four checks keep them out:
//
//   - The kernel says which user has connected, and only this user and root are admitted.
//   - The Host header must name this port on loopback, which defeats DNS rebinding. An Origin header must name it too.
//   - The first browser that opens the link gets the session's cookie, and then the link stops working.
//   - The cookie is valid only below a random path. Browsers send a cookie to every port of a host, so a server on
//     another port would otherwise receive it.
package localpage

import (
	"bufio"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/cmd/blockrepl/loopback"
)

const (
	cookieName = "blockrepl"
	// headerWait bounds the wait for a request's header, and idleWait that for a connection's next request.
	headerWait = 10 * time.Second
	idleWait   = 2 * time.Minute
	// refusedMax bounds the bytes that are read from a connection of another user.
	refusedMax = 64 << 10

	newLinkAdvice = "For a new link, start `blockrepl web` again."
)

// Server is a listening port with its link and its session.
type Server struct {
	// NoUserCheck says why the kernel cannot tell which user has connected, or is nil. The link and the cookie then
	// keep other users out by themselves.
	NoUserCheck error

	listener net.Listener
	port     string
	pages    http.Handler
	token    string // the secret in the link
	used     atomic.Bool
	prefix   string // the random path of the pages, without the final slash
	session  string // the value of the cookie
}

// Listen opens a port of 127.0.0.1 for pages, whose links must be relative. Port 0 chooses a free port. The caller must
// then call Serve, which closes the port.
func Listen(port uint16, pages http.Handler) (*Server, error) {
	ln, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: int(port)})
	if err != nil {
		return nil, err
	}
	s := &Server{NoUserCheck: loopback.Probe(), listener: ln, port: strconv.Itoa(ln.Addr().(*net.TCPAddr).Port),
		token: rand.Text(), prefix: "/" + rand.Text(), session: rand.Text()}
	s.pages = http.StripPrefix(s.prefix, pages)
	if s.NoUserCheck == nil {
		s.listener = loopback.Listen(ln, loopback.Rule{UID: os.Geteuid(), Mode: 0o600}, refuseUser)
	}
	return s, nil
}

// refuseUser tells another user's browser why it is refused.
func refuseUser(conn net.Conn, why error) {
	// Read the request first, because an unread one would reset the connection ahead of the answer.
	if _, err := http.ReadRequest(bufio.NewReader(io.LimitReader(conn, refusedMax))); err != nil {
		return
	}
	text := why.Error() + "\n"
	answer := http.Response{StatusCode: http.StatusForbidden, ProtoMajor: 1, ProtoMinor: 1, Close: true,
		Header: http.Header{"Content-Type": {"text/plain; charset=utf-8"}}, ContentLength: int64(len(text)), Body: io.NopCloser(strings.NewReader(text))}
	_ = answer.Write(conn) // fails only if the browser has left
}

// Link returns the address that opens the session. It is a secret until it has been used.
func (s *Server) Link() string { return "http://127.0.0.1:" + s.port + "/?token=" + s.token }

// Serve answers browsers until ctx ends. It then closes the port and all connections, and returns nil.
func (s *Server) Serve(ctx context.Context) error {
	server := &http.Server{Handler: s, ReadHeaderTimeout: headerWait, IdleTimeout: idleWait}
	defer server.Close()
	defer context.AfterFunc(ctx, func() { _ = server.Close() })() // Serve reports a failed listener
	if err := server.Serve(s.listener); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve the page: %w", err)
	}
	return nil
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	origin := r.Header.Get("Origin")
	switch {
	case r.Host != "127.0.0.1:"+s.port && r.Host != "localhost:"+s.port:
		refuse(w, "Open this page as 127.0.0.1:"+s.port+".")
	case origin != "" && origin != "http://"+r.Host:
		refuse(w, "Requests of other sites are not accepted.")
	case r.URL.Path == "/" && r.URL.Query().Has("token"):
		s.openSession(w, r)
	case !s.hasSession(r):
		refuse(w, "This browser has no session. Open the link that `blockrepl web` has printed. "+newLinkAdvice)
	default:
		s.pages.ServeHTTP(w, r)
	}
}

// openSession answers the link.
func (s *Server) openSession(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Referrer-Policy", "no-referrer")
	if !equal(r.URL.Query().Get("token"), s.token) {
		refuse(w, "This link is incomplete, or belongs to an earlier run of the command. "+newLinkAdvice)
		return
	}
	if r.Method != http.MethodGet || r.Header.Get("Sec-Purpose") != "" { // a browser may prefetch an address while it is pasted
		http.Error(w, "The link works only when you open it.", http.StatusServiceUnavailable)
		return
	}
	if used := s.used.Swap(true); used {
		refuse(w, "This link has been used already, and it works only once. If you have not used it, end `blockrepl web` now. "+newLinkAdvice)
		return
	}
	// With SameSite=Strict, the browser would withhold the cookie if the link is clicked in a terminal that is a web page.
	http.SetCookie(w, &http.Cookie{Name: cookieName, Value: s.session, Path: s.prefix + "/", HttpOnly: true, SameSite: http.SameSiteLaxMode})
	http.Redirect(w, r, s.prefix+"/", http.StatusSeeOther)
}

// hasSession reports whether a request has the session's path and cookie. It looks at all cookies of that name, because a
// page on another port can add one.
func (s *Server) hasSession(r *http.Request) bool {
	first, _, complete := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	return complete && equal("/"+first, s.prefix) &&
		slices.ContainsFunc(r.CookiesNamed(cookieName), func(c *http.Cookie) bool { return equal(c.Value, s.session) })
}

func equal(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }

func refuse(w http.ResponseWriter, text string) { http.Error(w, text, http.StatusForbidden) }
