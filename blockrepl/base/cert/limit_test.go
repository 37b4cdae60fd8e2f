package cert

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/serial"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
)

func TestLimitMatchesWholeNames(t *testing.T) {
	l, err := access.ParsePatterns("web-*,db?")
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{"web-1": true, "web-": true, "db1": true, "db10": false, "myweb-1": false, "WEB-1": false, "web-1?at=x": false, "": false} {
		if got := l.Allows(name); got != want {
			t.Errorf("%q: got %v, want %v", name, got, want)
		}
	}
	for _, text := range []string{"", "web-*,", "[a-z]", `a\b`, "a, ,b"} {
		if _, err := access.ParsePatterns(text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

func TestLimitedCertificateOpensNoLinkAndNoNBDPortEvenAfterARenewal(t *testing.T) {
	// The URIs are a stored format.
	const refusedBy040 = "blockrepl://_needs-blockrepl-0.5/view/e "
	for uris, limit := range map[string]Limit{
		"blockrepl://lab/door/e?addr=w%3A1&volumes=web-%2A":                                      {Patterns: access.Patterns{"web-*"}},
		refusedBy040 + "blockrepl://lab/door/e?addr=w%3A1&project=shop":                          {Projects: []string{"shop"}},
		refusedBy040 + "blockrepl://lab/door/e?addr=w%3A1&operator=yes&project=lab&project=shop": {Projects: []string{"lab", "shop"}, Operator: true},
	} {
		checkLimitedCertificate(t, limit, uris)
	}
}

func checkLimitedCertificate(t *testing.T, limit Limit, uris string) {
	dir := t.TempDir()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ca, err := OpenOrCreateCA(filepath.Join(dir, "ca"), "lab", time.Hour)
	must(err)
	r := ServerRequest("e", "10.0.0.5")
	r.Limit = limit
	r.Addr = "w:1"
	must(ca.Issue(filepath.Join(dir, "e"), "lab", r, time.Hour))
	k, err := LoadKeys(ServerFiles(filepath.Join(dir, "e")))
	must(err)
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(err)
	q, err := k.Request(key)
	must(err)
	applicant, err := CheckRequest(&q, []*x509.Certificate{ca.Cert}, "lab", "e")
	must(err)
	signed, err := ca.Renew(applicant, time.Hour)
	must(err)
	renewal, err := k.Accept(&signed, key, "lab", "e", time.Now())
	must(err)
	if later := serial.Issued(renewal.Cert).Sub(serial.Issued(k.Chain[0])); len(limit.Projects) > 0 && later != time.Nanosecond {
		t.Errorf("the renewal moves the time of issue by %v, so the door could open a later project", later)
	}
	for _, k := range []*Keys{k, k.With(renewal)} {
		if l, limited := k.Limit(); !limited || !reflect.DeepEqual(l, limit) {
			t.Errorf("the limit is %#v, want %#v", l, limit)
		}
		c := k.Chain[0]
		if got := fmt.Sprint(c.URIs); got != "["+uris+"]" || DoorAddr(c) != r.Addr {
			t.Errorf("got the URIs %s and the address %q, want %s", got, DoorAddr(c), uris)
		}
		if role := SenderOf(c).Role; (role == client.HolderOperator) != limit.Operator {
			t.Errorf("%s: it sends commands in the role %q", uris, role)
		}
		if _, err := VerifyPeer(k.Chain, k.Roots(), "lab", time.Now()); err == nil {
			t.Error("it opens a link")
		}
		if k.NBDTLS().VerifyConnection(tls.ConnectionState{PeerCertificates: k.Chain}) == nil {
			t.Error("it opens an NBD port")
		}
		// This is the only check of a server that does not know the role.
		if _, err := k.Chain[0].Verify(x509.VerifyOptions{Roots: k.Roots(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}); err == nil {
			t.Error("it is a client's certificate")
		}
	}
}
