package setup

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/authority"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// Plan describes the cluster to set up.
type Plan struct {
	Cluster, Volume, Size string // Volume is "" for an empty cluster
	Dir                   string // the directory of the configuration, on each host
	Hosts                 []Host
	Disks                 []disks.Candidate // of this host
	OpenNBD               bool              // servers, but not doors (proxies), accept NBD clients from other hosts
	Systemd               bool
}

// Host is a server or door of a Plan.
type Host struct {
	ID, Host string // the server's id, and its host's name or address
	Door     bool   // a proxy, which holds no copies
}

// At returns the host's address with a port. It is exported for the template.
func (h Host) At(port string) string { return net.JoinHostPort(h.Host, port) }

// Certs returns the directory on the first host that holds the CA and the keys of all servers.
func (p *Plan) Certs() string { return filepath.Join(p.Dir, "certs") }

// ConfigFile returns the path of the configuration, on each host.
func (p *Plan) ConfigFile() string { return filepath.Join(p.Dir, "blockrepl.toml") }

// CheckSize validates the size of the first volume.
func CheckSize(text string) error {
	size, err := config.ParseSize(text)
	return cmp.Or(err, size.CheckVolume())
}

// Write installs this host's files and writes a bundle for every other host. It returns this host's configuration.
func (p *Plan) Write(dryRun bool) (string, error) {
	texts := make([]string, len(p.Hosts))
	var err error
	for i, h := range p.Hosts { // validate every configuration before writing any file
		if texts[i], err = p.config(h); err != nil {
			return "", err
		}
	}
	if texts[0], err = withDisks(texts[0], p.Disks); err != nil {
		return "", err
	}
	if err := cmp.Or(absent(p.ConfigFile()), absent(filepath.Join(p.Dir, "pki")), absent(p.Certs())); err != nil {
		return "", err
	}
	if dryRun {
		return texts[0], nil
	}
	if err := makeReadable(p.Dir); err != nil { // before the CA, whose creation would make this directory private
		return "", fmt.Errorf("setup: %w", err)
	}
	ca, err := cert.OpenOrCreateCA(filepath.Join(p.Certs(), "ca"), p.Cluster, 2*authority.Validity)
	if err != nil {
		return "", fmt.Errorf("setup: %w", err)
	}
	for i, h := range p.Hosts {
		dir := filepath.Join(p.Certs(), "server-"+h.ID)
		if err := ca.Issue(dir, p.Cluster, cert.ServerRequest(h.ID, h.Host), authority.Validity); err != nil {
			return "", fmt.Errorf("setup: %w", err)
		}
		keys, err := readKeyFiles(dir)
		if err != nil {
			return "", fmt.Errorf("setup: %w", err)
		}
		if i > 0 {
			err = os.WriteFile(p.Bundle(h), append([]byte(texts[i]), keys...), 0o600)
		} else {
			err = install(p.Dir, texts[i], keys, p.Disks)
		}
		if err != nil {
			return "", err
		}
	}
	return texts[0], nil
}
