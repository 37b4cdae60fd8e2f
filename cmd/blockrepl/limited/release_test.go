package limited

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// greeted is a fake that can also answer a hello.
type greeted struct{ *fake }

func (greeted) Await(context.Context, *x509.Certificate) error { return nil }
func (greeted) Distrusted() Distrusted                         { return Distrusted{} }
func (greeted) IsCutOff() bool                                 { return false }

func TestTooOldDoorIsRefusedAllButItsHello(t *testing.T) {
	m := newMocks(t)
	dir := filepath.Join(t.TempDir(), "e")
	request := cert.ServerRequest("e")
	request.Limit = cert.Limit{Patterns: []string{"web-*"}}
	m.must(m.ca.Issue(dir, "lab", request, time.Hour))
	certFile, keyFile, _ := cert.ServerFiles(dir)
	pair, err := tls.LoadX509KeyPair(certFile, keyFile)
	m.must(err)
	f, _ := newGuard()
	h := &Host{Server: greeted{f}, Cluster: "lab", ConnsMax: 1}
	ask := func(q question) (a answer, err error) {
		near, far := net.Pipe()
		served := make(chan struct{})
		go func() {
			defer close(served)
			conn := tls.Server(far, &tls.Config{Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequireAnyClientCert, SessionTicketsDisabled: true})
			if conn.Handshake() == nil {
				h.Serve(t.Context(), conn)
			}
		}()
		defer func() { <-served }()
		defer near.Close()
		conn := tls.Client(near, &tls.Config{Certificates: []tls.Certificate{pair}, InsecureSkipVerify: true})
		m.must(send(conn, q))
		err = receive(conn, &a, answerMax)
		return a, err
	}
	hello := func(version string) {
		t.Helper()
		if a, err := ask(question{Ask: askServers, Version: version}); err != nil || a.Refused != "" {
			t.Fatalf("the hello of %s: got %+v, %v", version, a, err)
		}
	}
	hello("0.5.0")
	hello("0.5.0")
	if a, err := ask(question{Ask: askExports}); err != nil || !strings.Contains(a.Refused, "upgrade it to "+wire.PreviousRelease) || a.Exports != nil {
		t.Errorf("0.5.0: got %+v, %v; want a refusal that names the way", a, err)
	}
	if _, err := ask(question{Ask: askTunnel}); err == nil {
		t.Error("0.5.0 has opened a tunnel")
	}
	hello(wire.PreviousRelease)
	if a, err := ask(question{Ask: askExports}); err != nil || len(a.Exports) != 1 {
		t.Errorf("the previous release: got %+v, %v; want its volume", a, err)
	}
}
