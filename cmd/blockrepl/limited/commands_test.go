package limited

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

// mocks is a door with servers that the test plays.
type mocks struct {
	t       *testing.T
	dir     string
	ca      *cert.Authority
	servers Addresses
	door    *Cluster
}

func newMocks(t *testing.T) *mocks {
	m := &mocks{t: t, dir: t.TempDir(), servers: Addresses{}}
	var err error
	m.ca, err = cert.OpenOrCreateCA(filepath.Join(m.dir, "ca"), "lab", time.Hour)
	m.must(err)
	m.door = NewCluster(Options{Self: record.MustServerID("w"), Data: m.dir, Check: func(*x509.Certificate) error { return nil }})
	m.door.learned = m.servers
	m.door.o.Seeds = func() Addresses { return Addresses{} }
	return m
}

func (m *mocks) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *mocks) tlsOf(id string) *tls.Config {
	dir := filepath.Join(m.t.TempDir(), id)
	m.must(m.ca.Issue(dir, "lab", cert.ServerRequest(id), time.Hour))
	keys, err := cert.LoadKeys(cert.ServerFiles(dir))
	m.must(err)
	return cert.NewRotating(keys, "lab").Config()
}

// listen adds a server that hangs until somebody accepts its connections.
func (m *mocks) listen(id string) net.Listener {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	m.must(err)
	m.t.Cleanup(func() { ln.Close() })
	m.servers[record.MustServerID(id)] = []string{ln.Addr().String()}
	return ln
}

// serve adds a server that counts its requests. It answers with its id, or dies after it has read the request.
func (m *mocks) serve(id string, dies bool) *atomic.Int32 {
	var requests atomic.Int32
	s := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		if dies {
			panic(http.ErrAbortHandler)
		}
		_, _ = io.WriteString(w, id)
	})}
	go s.Serve(plainListener{tls.NewListener(m.listen(id), m.tlsOf(id))})
	m.t.Cleanup(func() { s.Close() })
	return &requests
}

// plainListener hides that its connections use TLS, because net/http would close one with a protocol that it does not know.
type plainListener struct{ net.Listener }

func (l plainListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return struct{ net.Conn }{conn}, err
}

// send sends a request, beginning with the server first, and returns the id of the server that has answered.
func (m *mocks) send(method, first string) (string, error) {
	m.door.last = record.MustServerID(first)
	r, err := http.NewRequestWithContext(m.t.Context(), method, "http://blockrepl/v1/x", nil)
	m.must(err)
	resp, err := m.door.Commands(m.tlsOf("w")).RoundTrip(r)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return string(text), err
}

func TestCommandPassesOverHangingAndCutOffServers(t *testing.T) {
	m := newMocks(t)
	m.listen("a")
	m.serve("b", false)
	if by, err := m.send(http.MethodPost, "a"); by != "b" || err != nil {
		t.Errorf("got an answer from %q, %v, want one from b", by, err)
	}
	m.door.unfit = map[record.ServerID]bool{record.MustServerID("b"): true}
	if order := m.door.AskOrder(); order[0].String() != "a" || len(order) != 2 {
		t.Errorf("got the order %v, want the server that is cut off last", order)
	}
}

func TestOnlyAReadIsRepeatedAtAnotherServer(t *testing.T) {
	m := newMocks(t)
	first, second := m.serve("a", true), m.serve("b", true)
	_, err := m.send(http.MethodPost, "a")
	if n := first.Load() + second.Load(); client.OutcomeOf(err) != client.OutcomeUnknown || n != 1 {
		t.Errorf("got %v after %d requests, want an unknown outcome after one", err, n)
	}
	_, err = m.send(http.MethodGet, "a")
	if e, ok := errors.AsType[*client.CommandError](err); !ok || !e.NoServer || !client.IsRefusal(err) || !strings.Contains(e.Text, "server b:") {
		t.Errorf("got %v, want the reasons of both servers", err)
	}
	m.serve("c", false)
	if by, err := m.send(http.MethodGet, "a"); by != "c" || err != nil {
		t.Errorf("got an answer from %q, %v, want one from c", by, err)
	}
}

func TestOnlyAnAlertAboutTheCertificateIsARefusal(t *testing.T) {
	for name, tt := range map[string]struct {
		verdict error
		want    client.Outcome
	}{
		"refused certificate":             {errors.New("expired"), client.OutcomeRefused},
		"damaged bytes after the request": {nil, client.OutcomeUnknown},
	} {
		m := newMocks(t)
		ln := m.listen("a")
		conf := m.tlsOf("a")
		conf.GetConfigForClient = nil
		conf.NextProtos = []string{client.AdminProtocol}
		conf.VerifyConnection = func(tls.ConnectionState) error { return tt.verdict }
		go func() {
			raw, err := ln.Accept()
			if err != nil {
				return
			}
			defer raw.Close()
			in := &damagedConn{Conn: raw}
			conn := tls.Server(in, conf)
			if _, err := http.ReadRequest(bufio.NewReader(conn)); err == nil {
				in.damaged = true
				_, _ = conn.Read(make([]byte, 1)) // sends an alert
			}
			_, _ = io.Copy(io.Discard, raw)
		}()
		if _, err := m.send(http.MethodPost, "a"); client.OutcomeOf(err) != tt.want || !strings.Contains(err.Error(), "remote error") {
			t.Errorf("%s: got %v, want an alert and the outcome %v", name, err, tt.want)
		}
	}
}

// damagedConn delivers only zeros once damaged is set.
type damagedConn struct {
	net.Conn
	damaged bool
}

func (c *damagedConn) Read(p []byte) (int, error) {
	if !c.damaged {
		return c.Conn.Read(p)
	}
	clear(p)
	return len(p), nil
}
