package cert_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/serial"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func keysOf(pki, id string) *cert.Keys {
	return must(cert.LoadKeys(cert.ServerFiles(filepath.Join(pki, "server-"+id))))
}

func authority(pki string) *cert.Authority {
	return must(cert.OpenOrCreateCA(filepath.Join(pki, "ca"), "lab", 0))
}

func newKey() *ecdsa.PrivateKey { return must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)) }

func TestOnlyAServerItselfCanRequestItsCertificate(t *testing.T) {
	pki, foreign := cmdtest.PKI(t, "lab", "server-a", "server-b"), cmdtest.PKI(t, "lab", "server-a")
	cas := []*x509.Certificate{authority(pki).Cert}
	own, other := must(keysOf(pki, "a").Request(newKey())), must(keysOf(pki, "b").Request(newKey()))
	if _, err := cert.CheckRequest(&own, cas, "lab", "a"); err != nil {
		t.Fatal(err)
	}
	for name, q := range map[string]client.SigningRequest{
		"another server's":        other,
		"another server's proof":  {Chain: own.Chain, Request: other.Request, Proof: other.Proof},
		"a key that was replaced": {Chain: own.Chain, Request: other.Request, Proof: own.Proof},
		"another CA's":            must(keysOf(foreign, "a").Request(newKey())),
		"an empty one":            {},
	} {
		if _, err := cert.CheckRequest(&q, cas, "lab", "a"); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

func TestServerAcceptsOnlyTheAnswerOfItsCA(t *testing.T) {
	pki, key := cmdtest.PKI(t, "lab", "server-a"), newKey()
	keys, ca := keysOf(pki, "a"), authority(pki)
	applicant := must(cert.CheckRequest(new(must(keys.Request(key))), []*x509.Certificate{ca.Cert}, "lab", "a"))
	signed, forged := must(ca.Renew(applicant, time.Hour)), must(authority(cmdtest.PKI(t, "lab")).Renew(applicant, time.Hour))
	for name, try := range map[string]func() (*cert.Renewal, error){
		"another CA":  func() (*cert.Renewal, error) { return keys.Accept(&forged, key, "lab", "a", time.Now()) },
		"another key": func() (*cert.Renewal, error) { return keys.Accept(&signed, newKey(), "lab", "a", time.Now()) },
		"no request":  func() (*cert.Renewal, error) { return keys.Accept(&signed, nil, "lab", "a", time.Now()) },
		"too late": func() (*cert.Renewal, error) {
			return keys.Accept(&signed, key, "lab", "a", time.Now().Add(2*time.Hour))
		},
	} {
		if _, err := try(); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
	old, next := keys.Chain[0], must(keys.Accept(&signed, key, "lab", "a", time.Now())).Cert
	if !reflect.DeepEqual(next.URIs, old.URIs) || !reflect.DeepEqual(next.DNSNames, old.DNSNames) || !serial.Issued(next).After(serial.Issued(old)) {
		t.Errorf("the new certificate names %v and %v, and was issued %v", next.URIs, next.DNSNames, serial.Issued(next))
	}
}

// The fixture's key belongs to no cluster.
func TestStoredRenewalOpensAndDamageIsRefused(t *testing.T) {
	if r := must(cert.LoadRenewal("testdata/v1")); client.HolderOf(r.Cert).Name != "a" {
		t.Errorf("it is that of %v", r.Cert.URIs)
	}
	text, data := cmdtest.ReadFile(t, "testdata/v1/certificate.pem"), t.TempDir()
	for n := 0; n < len(text)-1; n += 97 {
		if err := os.WriteFile(filepath.Join(data, "certificate.pem"), text[:n], 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := cert.LoadRenewal(data); err == nil {
			t.Errorf("its first %d bytes are accepted", n)
		}
	}
}

func TestCertificateIsDueInItsLastDaysOnly(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Now()
	for _, tt := range []struct {
		life, left time.Duration
		spare      bool
		want       client.CertificateState
	}{
		{1825 * day, 31 * day, false, client.CertificateValid},
		{1825 * day, 29 * day, false, client.CertificateDue},
		{1825 * day, 29 * day, true, client.CertificateEnding},
		{day, day / 2, false, client.CertificateEnding},
		{day, day / 4, false, client.CertificateDue},
		{day, -time.Second, false, client.CertificateEnded},
	} {
		c := client.CertificateStatus{Begins: now.Add(tt.left - tt.life), Ends: now.Add(tt.left), Spare: tt.spare}
		if got := c.StateAt(now); got != tt.want {
			t.Errorf("%+v: %s", tt, got)
		}
	}
}
