package cert_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
)

func TestPeersAcceptOnlyServersOfTheirCluster(t *testing.T) {
	lab := cmdtest.PKI(t, "lab", "server-a", "server-b", "client-db1")
	foreign := cmdtest.PKI(t, "lab", "server-b")
	other := cmdtest.PKI(t, "other", "server-b")
	a := cmdtest.PeerTLS(t, lab, client.HolderServer, "a", "lab")
	if s, c := cmdtest.Handshake(t, a, cmdtest.PeerTLS(t, lab, client.HolderServer, "b", "lab")); s != nil || c != nil {
		t.Fatalf("server of the cluster: %v, %v", s, c)
	}
	for name, peer := range map[string]*tls.Config{
		"a client of the same CA":             cmdtest.PeerTLS(t, lab, client.HolderClient, "db1", "lab"),
		"a server of another CA":              cmdtest.PeerTLS(t, foreign, client.HolderServer, "b", "lab"),
		"a server of another cluster and CA":  cmdtest.PeerTLS(t, other, client.HolderServer, "b", "other"),
		"a peer without a certificate":        {InsecureSkipVerify: true},
		"a peer that speaks TLS 1.2 at most ": {InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12},
	} {
		if s, c := cmdtest.Handshake(t, a, peer); s == nil || c == nil {
			t.Errorf("%s dials: server says %v, client says %v, want both to refuse", name, s, c)
		}
		if name == "a client of the same CA" {
			if s, c := cmdtest.Handshake(t, peer, a); s == nil && c == nil {
				t.Errorf("%s listens: accepted", name)
			}
		}
	}
}

// Certificate validity is the only decision that depends on the wall clock.
func TestWrongClockRejectsPeerCertificates(t *testing.T) {
	const year = 365 * 24 * time.Hour
	pki := cmdtest.PKI(t, "lab", "server-a", "server-b")
	for _, c := range []struct {
		wrong time.Duration
		want  string // "": accepted
	}{
		{-year, "before"}, {-30 * time.Minute, ""}, {year, ""}, {6 * year, "after"},
	} {
		a, b := cmdtest.PeerTLS(t, pki, client.HolderServer, "a", "lab"), cmdtest.PeerTLS(t, pki, client.HolderServer, "b", "lab")
		b.Time = func() time.Time { return time.Now().Add(c.wrong) }
		s, _ := cmdtest.Handshake(t, b, a)
		_, d := cmdtest.Handshake(t, a, b)
		for _, err := range []error{s, d} {
			var invalid x509.CertificateInvalidError
			if c.want == "" && err != nil ||
				c.want != "" && (!errors.As(err, &invalid) || invalid.Reason != x509.Expired || !strings.Contains(err.Error(), "current time") || !strings.Contains(err.Error(), c.want)) {
				t.Errorf("a clock that is wrong by %v: %v, want %q", c.wrong, err, c.want)
			}
		}
	}
}

// QEMU before 7.2.22 refuses a certificate whose key may only sign.
func TestCertificatesAuthorizeClientRequests(t *testing.T) {
	dir := cmdtest.PKI(t, "lab", "server-a", "client-db1")
	want := x509.KeyUsageDigitalSignature | x509.KeyUsageKeyEncipherment
	for role, name := range map[string]string{client.HolderServer: "a", client.HolderClient: "db1"} {
		if got := cmdtest.PeerTLS(t, dir, role, name, "lab").Certificates[0].Leaf.KeyUsage; got != want {
			t.Errorf("key usage of %s %s is %b, want %b", role, name, got, want)
		}
	}
}

func TestNBDClientsNeedACertificateOfTheCA(t *testing.T) {
	dir := cmdtest.PKI(t, "lab", "server-a", "client-db1")
	foreign := cmdtest.PKI(t, "lab", "client-db1")
	server := keysOf(dir, "a").NBDTLS()
	client := func(pki string) *tls.Config {
		at := filepath.Join(pki, "client-db1")
		pair, err := tls.LoadX509KeyPair(filepath.Join(at, "client-cert.pem"), filepath.Join(at, "client-key.pem"))
		if err != nil {
			t.Fatal(err)
		}
		roots, err := cert.LoadRoots(filepath.Join(dir, "client-db1", "ca-cert.pem"))
		if err != nil {
			t.Fatal(err)
		}
		return &tls.Config{RootCAs: roots, ServerName: "localhost", Certificates: []tls.Certificate{pair}}
	}
	if s, c := cmdtest.Handshake(t, server, client(dir)); s != nil || c != nil {
		t.Errorf("client of the CA: server %v, client %v", s, c)
	}
	old := client(dir) // such as nbd-client
	old.MaxVersion = tls.VersionTLS12
	if s, c := cmdtest.Handshake(t, server, old); s != nil || c != nil {
		t.Errorf("client of TLS 1.2: server %v, client %v", s, c)
	}
	if s, _ := cmdtest.Handshake(t, server, client(foreign)); s == nil {
		t.Error("client of another CA was accepted")
	}
	none := client(dir)
	none.Certificates = nil
	if s, _ := cmdtest.Handshake(t, server, none); s == nil {
		t.Error("client without a certificate was accepted")
	}
}

func TestNewLinksUseRotatedKeys(t *testing.T) {
	old := cmdtest.PKI(t, "lab", "server-a", "server-b")
	renewed := cmdtest.PKI(t, "lab", "server-a", "server-b")
	of := func(pki, id string) *tls.Config { return cmdtest.PeerTLS(t, pki, client.HolderServer, id, "lab") }
	r := cert.NewRotating(keysOf(old, "a"), "lab")
	cfg := r.Config()
	for _, tt := range []struct {
		rotate *cert.Keys
		good   string
		bad    string
	}{{nil, old, renewed}, {keysOf(renewed, "a"), renewed, old}} {
		if tt.rotate != nil {
			r.Set(tt.rotate)
		}
		// Either end, and a clone as the dialling end makes it.
		for name, shake := range map[string]func(peer *tls.Config) (error, error){
			"listens": func(peer *tls.Config) (error, error) { return cmdtest.Handshake(t, cfg, peer) },
			"dials":   func(peer *tls.Config) (error, error) { return cmdtest.Handshake(t, peer, cfg.Clone()) },
		} {
			if s, c := shake(of(tt.good, "b")); s != nil || c != nil {
				t.Errorf("%s: a peer of the same CA: %v, %v", name, s, c)
			}
			if s, c := shake(of(tt.bad, "b")); s == nil || c == nil {
				t.Errorf("%s: a peer of the other CA: %v, %v, want both to refuse", name, s, c)
			}
		}
	}
}

// TestAuthorityIsRotatedStepByStep walks the order of docs/security/tls.md: servers take each
// step one after the other, and at no time do two of them refuse each other.
func TestAuthorityIsRotatedStepByStep(t *testing.T) {
	old := cmdtest.PKI(t, "lab", "server-a", "server-b")
	renewed := cmdtest.PKI(t, "lab", "server-a", "server-b")
	oldCA, newCA := cmdtest.ReadFile(t, filepath.Join(old, "ca/ca-cert.pem")), cmdtest.ReadFile(t, filepath.Join(renewed, "ca/ca-cert.pem"))
	authorities := filepath.Join(t.TempDir(), "ca-cert.pem")
	rotating := map[string]*cert.Rotating{}
	for n, step := range []struct {
		keys string
		ca   []byte
	}{{old, oldCA}, {old, slices.Concat(oldCA, newCA)}, {renewed, slices.Concat(oldCA, newCA)}, {renewed, newCA}} {
		if err := os.WriteFile(authorities, step.ca, 0o600); err != nil {
			t.Fatal(err)
		}
		for _, id := range []string{"a", "b"} {
			certFile, key, _ := cert.ServerFiles(filepath.Join(step.keys, "server-"+id))
			cfg, err := cert.LoadKeys(certFile, key, authorities)
			if err != nil {
				t.Fatal(err)
			}
			if n == 0 {
				rotating[id] = cert.NewRotating(cfg, "lab")
				continue
			}
			rotating[id].Set(cfg)
			a, b := rotating["a"].Config(), rotating["b"].Config()
			for _, ends := range [][2]*tls.Config{{a, b}, {b, a}} {
				if s, c := cmdtest.Handshake(t, ends[0], ends[1]); s != nil || c != nil {
					t.Errorf("step %d, after server %s took it: %v, %v", n, id, s, c)
				}
			}
		}
	}
	if s, c := cmdtest.Handshake(t, rotating["a"].Config(), cmdtest.PeerTLS(t, old, client.HolderServer, "b", "lab")); s == nil || c == nil {
		t.Errorf("the old authority at the end: %v, %v, want both to refuse", s, c)
	}
}
