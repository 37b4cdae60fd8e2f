package commands

import (
	"crypto/x509"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestWebPrintsNoLinkWithoutAServer(t *testing.T) {
	nobody := "unix:" + filepath.Join(t.TempDir(), "none")
	for port, want := range map[string]int{"0": term.ExitUnreachable, "65536": term.ExitUsage} {
		if code, out, errs := runHere(t, "web", "--admin", nobody, "--local-port", port); code != want || out != "" {
			t.Errorf("port %s: exit %d, want %d: %s%s", port, code, want, out, errs)
		}
	}
}

func TestWebStopsAskingOnceTheCertificateHasExpired(t *testing.T) {
	holder := client.Holder{Cluster: "lab", Role: client.HolderAdmin, Name: "ann"}
	expired := &x509.Certificate{NotAfter: time.Now().Add(-time.Second), URIs: []*url.URL{holder.URL()}}
	_, err := pollForPage(t.Context(), nil, expired, time.Second)
	if err == nil || !strings.Contains(err.Error(), "expired") || !strings.Contains(err.Error(), "--for-admin ann") {
		t.Errorf("got %v", err)
	}
}
