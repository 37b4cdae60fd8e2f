package peer

import (
	"context"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/url"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/link/peer/peertest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// trustUntil accepts every certificate until its context ends.
type trustUntil struct{ context.Context }

func (u trustUntil) Check(*x509.Certificate) error { return context.Cause(u) }

func (u trustUntil) Track(_ *x509.Certificate, abort func(error)) func() {
	stop := context.AfterFunc(u, func() { abort(context.Cause(u)) })
	return func() { stop() }
}

func TestRevokedPeerLosesItsLinkAndTunnels(t *testing.T) {
	for _, wary := range []string{"a", "b"} { // the one that dials, the one that listens
		inBubble(t, func(t *testing.T, n *peertest.Net) {
			trusted, revoke := context.WithCancelCause(t.Context())
			keys, sides := newTestKeys(t), map[string]*side{}
			for _, id := range []string{"b", "a"} {
				sides[id] = newSide(t, n, id, func(c *Config) {
					c.TLS = keys.config(id)
					c.Tunnel = func(_ context.Context, conn net.Conn, _ record.ServerID, _ bool) { io.Copy(conn, conn) }
					if id == wary {
						c.Trust = trustUntil{trusted}
					}
				}).start()
			}
			a := sides["a"]
			a.await("b")
			conn, err := a.DialTunnel(t.Context(), mustID("b"))
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			synctest.Wait()
			sessions := sides[wary].sessions.Load()
			revoke(errors.New("revoked"))
			conn.SetDeadline(time.Now().Add(time.Minute))
			if _, err := conn.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("revoked at %s: the tunnel stays open: %v", wary, err)
			}
			time.Sleep(time.Minute)
			if a.To(mustID("b")) != nil || sides[wary].sessions.Load() != sessions {
				t.Errorf("revoked at %s: a link stays open, or another was opened", wary)
			}
		})
	}
}

func TestHostNameDoesNotMakeAnotherServer(t *testing.T) {
	c := &x509.Certificate{DNSNames: []string{"e", "a"}, URIs: []*url.URL{{Scheme: "blockrepl", Host: "lab", Path: "/server/e"}}}
	if names(c, mustID("e")) != nil || names(c, mustID("a")) == nil {
		t.Errorf("as e: %v; as a: %v", names(c, mustID("e")), names(c, mustID("a")))
	}
}
