package peer

import (
	"crypto/tls"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// issue returns the keys of a new holder, from the CA in caDir.
func issue(t *testing.T, caDir, role string) *cert.Keys {
	t.Helper()
	ca, err := cert.OpenOrCreateCA(caDir+"/ca", "lab", 2*time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir() + "/holder"
	if err := ca.Issue(dir, "lab", cert.Request{Role: role, Name: "b", Hosts: []string{"b"}}, time.Hour); err != nil {
		t.Fatal(err)
	}
	key, _ := filepath.Glob(dir + "/*-key.pem")
	keys, err := cert.LoadKeys(strings.TrimSuffix(key[0], "key.pem")+"cert.pem", key[0], dir+"/ca-cert.pem")
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

func TestCertificateForCommandsIsAGuestAndNeverAPeer(t *testing.T) {
	ours := t.TempDir()
	links := trusting(cert.NewRotating(issue(t, ours, client.HolderServer), "lab").Config(), nil)
	for _, c := range []struct {
		ca, role    string
		guest, peer bool
	}{
		{ours, client.HolderServer, false, true},
		{ours, client.HolderAdmin, true, false},
		{ours, client.HolderOperator, true, false},
		{ours, client.HolderView, true, false},
		{ours, client.HolderClient, false, false},
		{t.TempDir(), client.HolderAdmin, false, false},
	} {
		s := tls.ConnectionState{PeerCertificates: issue(t, c.ca, c.role).Chain}
		err := admittingGuests(links).VerifyConnection(s)
		if (err == nil) != (c.guest || c.peer) || err == nil && isGuest(s) != c.guest {
			t.Errorf("%+v dials: guest %t, %v", c, isGuest(s), err)
		}
		if err := links.VerifyConnection(s); (err == nil) != c.peer {
			t.Errorf("%+v is dialled: %v", c, err)
		}
	}
}
