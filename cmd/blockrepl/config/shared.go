package config

import (
	"bytes"
	"fmt"
	"os"
	"regexp"
	"strings"

	"github.com/BurntSushi/toml"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
)

// Comes from: the inviting server's configuration. Does: extracts the cluster-wide settings. Goes to: the new
// server's configuration. The files that they name may hold secrets, so the operator copies those.

// Shared holds the settings that a joining server inherits.
type Shared struct {
	Balance string       `toml:"balance,omitempty"`
	Moves   int          `toml:"moves_per_cluster,omitzero"`
	Mode    string       `toml:"nbd_tls_mode,omitempty"`
	CA      string       `toml:"nbd_tls_ca,omitempty"` // a path or SharedCA; "": no client needs a certificate
	Clients []Permission `toml:"client,omitempty"`
	Hook    *Hook        `toml:"hook,omitempty"`
	Archive *Archive     `toml:"archive,omitempty"`
	// ClusterArchive is the cluster's archive setting. It does not go into the new server's configuration, but names
	// files that the new server needs.
	ClusterArchive *Archive `toml:"cluster_archive,omitempty"`
}

// SharedCA is the value of Shared.CA when clients and peers use the same CA.
const SharedCA = "peer_tls"

// Shared returns the cluster-wide part of c as TOML.
func (c *Config) Shared() (string, error) { return c.SharedWith(nil) }

// SharedWith is like Shared for a cluster whose archive setting has these values. If there is a setting, the new server
// inherits no table [archive], because a table would override the setting.
func (c *Config) SharedWith(archiveSetting map[string]string) (string, error) {
	s := Shared{}
	if c.Balance != balanceOff {
		s.Balance = c.Balance
	}
	if c.MovesPerCluster != heal.DefaultMovesPerCluster {
		s.Moves = c.MovesPerCluster
	}
	if c.NBDTLS.Mode != "off" {
		s.Mode = c.NBDTLS.Mode
		s.CA = c.NBDTLS.CA
		s.Clients = c.NBDTLS.Clients
		own, err := os.ReadFile(c.PeerTLS.CA)
		if theirs, err2 := os.ReadFile(c.NBDTLS.CA); err == nil && err2 == nil && bytes.Equal(own, theirs) {
			s.CA = SharedCA
		}
	}
	if len(c.Hook.Command) > 0 {
		s.Hook = &c.Hook
	}
	if settings, err := uploader.ParseSettings(archiveSetting); err == nil && settings.URL != "" {
		s.ClusterArchive = &settings
	} else if c.Archive.URL != "" {
		s.Archive = &c.Archive
	}
	return tomlOf(s)
}

// unset matches lines with an empty value.
var unset = regexp.MustCompile(`(?m)^\w+ = (""|\[\])\n`)

func tomlOf(v any) (string, error) {
	var b strings.Builder
	e := toml.NewEncoder(&b)
	e.Indent = ""
	if err := e.Encode(v); err != nil {
		return "", fmt.Errorf("write configuration: %w", err)
	}
	return unset.ReplaceAllString(b.String(), ""), nil
}

// ParseShared parses the result of Config.Shared. It ignores unknown keys, which a newer server may send.
func ParseShared(text string) (s Shared, err error) {
	if _, err = toml.Decode(text, &s); err != nil {
		return s, fmt.Errorf("the configuration that the cluster has in common: %w", err)
	}
	return s, nil
}

// Tables returns the TOML sections to append to the joining server's configuration: the clients' permissions, [hook]
// and [archive].
func (s *Shared) Tables() (string, error) {
	type nbdTLS struct {
		Clients []Permission `toml:"client,omitempty"`
	}
	text, err := tomlOf(struct {
		NBDTLS  *nbdTLS  `toml:"nbd_tls,omitempty"`
		Hook    *Hook    `toml:"hook,omitempty"`
		Archive *Archive `toml:"archive,omitempty"`
	}{&nbdTLS{s.Clients}, s.Hook, s.Archive})
	return strings.TrimSpace(strings.Replace(text, "[nbd_tls]\n", "", 1)), err // setup's template has already opened [nbd_tls]
}
