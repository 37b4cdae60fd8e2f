package config

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestRequiredTLSAsksForACertificateOfTheServersCA(t *testing.T) {
	const peers = "\n[peer_tls]\nca = \"/servers.pem\""
	for text, want := range map[string]string{
		"[nbd_tls]\nmode = \"require\"":                        "/servers.pem",
		"[nbd_tls]\nmode = \"require\"\nca = \"/clients.pem\"": "/clients.pem",
		"insecure = true\n[nbd_tls]\nmode = \"require\"":       "",
		"[nbd_tls]\nmode = \"allow\"":                          "",
	} {
		c := Default()
		if err := c.Parse(text + peers); err != nil {
			t.Fatal(err)
		}
		if c.Complete(); c.NBDTLS.CA != want {
			t.Errorf("%q: got the CA %q, want %q", text, c.NBDTLS.CA, want)
		}
	}
}

func TestMetricsFromTakesNoNames(t *testing.T) {
	var p problems
	if (&Config{MetricsFrom: []string{"prometheus"}}).checkMetricsFrom(&p); len(p) == 0 {
		t.Error("a host's name passes for an address")
	}
}

func TestRootChecksTheDisksAndKeysAsTheServersUser(t *testing.T) {
	const server = 3_999_002
	top := t.TempDir()
	c := Default()
	c.Data, c.PeerTLS.Key = filepath.Join(top, "data"), filepath.Join(top, "key")
	c.Disks = []Disk{{Name: "one", Path: filepath.Join(top, "one")}}
	if err := errors.Join(os.Chmod(filepath.Dir(top), 0o755), os.Chmod(top, 0o755), os.Mkdir(c.Data, 0o700), os.Mkdir(c.Disks[0].Path, 0o755),
		os.WriteFile(c.PeerTLS.Key, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	if os.Chown(c.Data, server, server) != nil {
		t.Skip("needs root, for files of another user")
	}
	for i, path := range []string{c.PeerTLS.Key, c.Disks[0].Path} {
		if found := c.CheckAsServerUser(); len(found) != 2-i || !strings.Contains(found[0].Error(), "chown 3999002 "+path) {
			t.Fatalf("got %v, want the advice to chown %s", found, path)
		}
		if err := os.Chown(path, server, -1); err != nil {
			t.Fatal(err)
		}
	}
	if found := c.CheckAsServerUser(); len(found) > 0 {
		t.Errorf("after the advice: %v", found)
	}
}
