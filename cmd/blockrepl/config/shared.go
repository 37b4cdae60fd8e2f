package config

import (
	"bytes"
	"fmt"
	"os"
	"regexp"
	"strings"

	"github.com/BurntSushi/toml"
)

// Comes from: the configuration of the server that invites another one. Does: picks what holds for the whole
// cluster, and finds the files that it names and a new host lacks. Goes to: the new server's configuration, and
// the operator, who copies them: secrets do not travel unasked.

// Shared is what a new server takes over as it is.
type Shared struct {
	Balance string       `toml:"balance,omitempty"`
	Mode    string       `toml:"nbd_tls_mode,omitempty"`
	CA      string       `toml:"nbd_tls_ca,omitempty"` // sharedCA: that of the servers; "": no client needs a certificate
	Clients []Permission `toml:"client,omitempty"`
	Hook    *Hook        `toml:"hook,omitempty"`
	Archive *Archive     `toml:"archive,omitempty"`
}

const SharedCA = "peer_tls"

// Shared is the part of c that holds for every server, in TOML.
func (c *Config) Shared() (string, error) {
	s := Shared{}
	if c.Balance != balanceOff {
		s.Balance = c.Balance
	}
	if c.NBDTLS.Mode != "off" {
		s.Mode, s.CA, s.Clients = c.NBDTLS.Mode, c.NBDTLS.CA, c.NBDTLS.Clients
		own, err := os.ReadFile(c.PeerTLS.CA)
		if theirs, err2 := os.ReadFile(c.NBDTLS.CA); err == nil && err2 == nil && bytes.Equal(own, theirs) {
			s.CA = SharedCA
		}
	}
	if len(c.Hook.Command) > 0 {
		s.Hook = &c.Hook
	}
	if c.Archive.URL != "" {
		s.Archive = &c.Archive
	}
	return tomlOf(s)
}

// unset are lines of keys that are left as they are.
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

// ParseShared reads it on the new host. A newer server may say more, which this version does not know.
func ParseShared(text string) (s Shared, err error) {
	if _, err = toml.Decode(text, &s); err != nil {
		return s, fmt.Errorf("the configuration that the cluster has in common: %w", err)
	}
	return s, nil
}

// Tables are the last lines of the new server's configuration.
func (s *Shared) Tables() (string, error) {
	type nbdTLS struct {
		Clients []Permission `toml:"client,omitempty"`
	}
	text, err := tomlOf(struct {
		NBDTLS  *nbdTLS  `toml:"nbd_tls,omitempty"`
		Hook    *Hook    `toml:"hook,omitempty"`
		Archive *Archive `toml:"archive,omitempty"`
	}{&nbdTLS{s.Clients}, s.Hook, s.Archive})
	return strings.TrimSpace(strings.Replace(text, "[nbd_tls]\n", "", 1)), err // its other keys are there
}
