package commands

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// makePKI runs `blockrepl cert create` and returns its output directory.
func makePKI(t *testing.T, cluster string, more ...string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "pki")
	args := append([]string{"cert", "create", "--dir", dir, "--cluster", cluster}, more...)
	if code, _, errs := runHere(t, args...); code != 0 {
		t.Fatalf("cert: exit %d: %s", code, errs)
	}
	return dir
}

func TestServerCertificateNamesItsIDAndHosts(t *testing.T) {
	dir := makePKI(t, "lab", "--for-server", "a=host-a,10.0.0.1")
	cfg := cmdtest.PeerTLS(t, dir, client.HolderServer, "a", "lab")
	leaf := cfg.Certificates[0].Leaf
	for _, host := range []string{"a", "host-a", "10.0.0.1", "localhost", "127.0.0.1", "::1"} {
		if err := leaf.VerifyHostname(host); err != nil {
			t.Errorf("host %s: %v", host, err)
		}
	}
	if err := leaf.VerifyHostname("b"); err == nil {
		t.Error("host b: want a refusal")
	}
}

func TestExpiringCertificatesAreReported(t *testing.T) {
	dir := makePKI(t, "lab", "--for-server", "a=h", "--valid", "480h") // and the CA twice as long
	certFile, key, ca := cert.ServerFiles(filepath.Join(dir, "server-a"))
	cfg := config.Config{NBDTLS: config.NBDTLS{Mode: "require", Cert: certFile, Key: key, CA: ca}, PeerTLS: config.PeerTLS{Cert: certFile, Key: key, CA: ca}}
	now := time.Now()
	if got := cfg.ExpiryWarnings(now); len(got) != 1 || !strings.Contains(got[0], certFile+" expires ") {
		t.Errorf("20 days before the end: %q, want %s once", got, certFile)
	}
	if got := cfg.ExpiryWarnings(now.Add(15 * 24 * time.Hour)); len(got) != 2 || !strings.Contains(got[1], ca) {
		t.Errorf("5 days before the end: %q, want the CA too", got)
	}
	if got := cfg.ExpiryWarnings(now.Add(-15 * 24 * time.Hour)); len(got) != 0 {
		t.Errorf("35 days before the end: %q, want nothing", got)
	}
	if code, out, errs := runHere(t, "check", "--cluster", "lab", "--id", "a", "--data", t.TempDir(), "--peer-tls-certificates", filepath.Join(dir, "server-a")); code != 0 || !strings.Contains(out, "soon: certificate") {
		t.Errorf("check: exit %d, %q, %q", code, out, errs)
	}
}

// The metrics report the earliest expiry, even if it is the CA's.
func TestMetricsReportTheEarliestCertificateExpiry(t *testing.T) {
	dir := t.TempDir()
	for _, c := range []struct{ name, valid string }{{"long", "9000h"}, {"short", "90h"}} { // a CA's are twice as long
		if code, _, errs := runHere(t, "cert", "create", "--dir", filepath.Join(dir, c.name), "--cluster", "lab", "--for-server", "a=127.0.0.1", "--valid", c.valid); code != term.ExitOK {
			t.Fatal(errs)
		}
	}
	long, short := filepath.Join(dir, "long/server-a"), filepath.Join(dir, "short/server-a")
	cfg := config.Default()
	cfg.PeerTLS.Cert, cfg.PeerTLS.Key, cfg.PeerTLS.CA = cert.ServerFiles(long)
	cfg.PeerTLS.CA = filepath.Join(short, "ca-cert.pem")
	cfg.NBDTLS.Cert, cfg.NBDTLS.Key, cfg.NBDTLS.CA = cert.ServerFiles(short)
	first := func(use string) (left time.Duration) {
		peers, _ := cfg.PeerTLS.Load()
		clients, _ := cfg.NBDTLS.Load()
		return time.Until(client.FirstEnd(cert.Ends(peers, clients, time.Now()), use)).Round(time.Hour)
	}
	if first("peers") != 180*time.Hour || first("nbd") > 0 {
		t.Errorf("without TLS for clients: %v and %v, want only that of the other CA", first("peers"), first("nbd"))
	}
	if cfg.NBDTLS.Mode = "allow"; first("nbd") != 90*time.Hour {
		t.Errorf("with TLS for clients: %v", first("nbd"))
	}
}

func TestCAOfAnotherClusterSignsWithAWarning(t *testing.T) {
	dir := makePKI(t, "lab", "--for-server", "a=h")
	for cluster, want := range map[string]bool{"lab": false, "prod": true} {
		code, _, errs := runHere(t, "cert", "create", "--dir", dir, "--cluster", cluster, "--for-admin", "of-"+cluster, "--json")
		if code != term.ExitOK || strings.Contains(errs, "belongs to cluster lab") != want {
			t.Errorf("--cluster %s: exit %d, %q", cluster, code, errs)
		}
	}
}

func TestCertificatesNameTheirProjects(t *testing.T) {
	dir := makePKI(t, "lab", "--for-operator", "ann", "--for-viewer", "wall", "--for-client", "db1", "--project", "shop", "--project", "blog")
	for _, holder := range []client.Holder{{Role: client.HolderOperator, Name: "ann"}, {Role: client.HolderView, Name: "wall"}, {Role: client.HolderClient, Name: "db1"}} {
		holder.Cluster = "lab"
		certs, err := cert.LoadCertificates(filepath.Join(dir, holder.Role+"-"+holder.Name, "client-cert.pem"))
		if err != nil {
			t.Fatal(err)
		}
		if got, projects := client.HolderOf(certs[0]), client.ProjectsOf(certs[0]); got != holder || strings.Join(projects, " ") != "blog shop" {
			t.Errorf("got %v in %q, want %v in blog and shop", got, projects, holder)
		}
		// These URIs are a format. A server of 0.4.0 reads only the first.
		want := fmt.Sprintf("[blockrepl://_needs-blockrepl-0.5/view/%s blockrepl://lab/%s/%[1]s?project=blog&project=shop]", holder.Name, holder.Role)
		if got := fmt.Sprint(certs[0].URIs); got != want {
			t.Errorf("got the URIs %s, want %s", got, want)
		}
	}
	for _, flags := range []string{"--for-operator bob", "--for-admin eve --project shop", "--for-operator bob --project a/b", "--project shop"} {
		if code, _, errs := runHere(t, append([]string{"cert", "create", "--dir", dir, "--cluster", "lab"}, strings.Fields(flags)...)...); code != term.ExitUsage {
			t.Errorf("%s: exit %d, %q; want wrong usage", flags, code, errs)
		}
	}
}
