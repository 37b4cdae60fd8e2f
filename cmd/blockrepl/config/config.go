package config

import (
	"path/filepath"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/hook"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
)

// Config is a server's configuration: the TOML file, with flags and environment
// over it. defaultConfig gives what is not set.
type Config struct {
	Cluster  string        `toml:"cluster"`
	ID       string        `toml:"id"`
	Data     string        `toml:"data"`
	NBD      []client.Addr `toml:"nbd"`
	Peers    client.Addr   `toml:"peers"`
	Admin    client.Addr   `toml:"admin"`
	Metrics  client.Addr   `toml:"metrics"` // a second, read-only HTTP address; "" = none
	Log      string        `toml:"log"`
	LogLevel string        `toml:"log_level"`
	Insecure bool          `toml:"insecure"`
	Pprof    bool          `toml:"pprof"`
	// Host and Certificates are for the commands that are typed on this host, and not for its server.
	Host         string `toml:"host"`
	Certificates string `toml:"certificates"`

	Balance     string        `toml:"balance"` // off, auto: masters are spread after a server has returned
	PeerTimeout term.Duration `toml:"peer_timeout"`
	IOTimeout   term.Duration `toml:"io_timeout"`

	NBDTLS    NBDTLS   `toml:"nbd_tls"`
	PeerTLS   PeerTLS  `toml:"peer_tls"`
	NBDSocket Socket   `toml:"nbd_socket"`
	Limits    Limits   `toml:"limits"`
	Hook      Hook     `toml:"hook"`
	Archive   Archive  `toml:"archive"`
	Servers   []Server `toml:"server"`
	Volumes   []Volume `toml:"volume"`

	Path string // the file it came from, "" when from flags alone
	// Held are volumes that have this server, whether or not their servers in the file do; nil:
	// not known.
	Held map[string]bool
}

// Server is one server of the cluster.
type Server struct {
	ID   string      `toml:"id"`
	Addr client.Addr `toml:"addr"` // its peers address, as the others reach it
}

// Volume is one volume. What the volume has at its creation is its own
// afterwards: size is then changed by `blockrepl resize`, on_degraded and keep by
// `blockrepl set`, its servers by `blockrepl member`; shared stays.
type Volume struct {
	Name       string   `toml:"name"`
	Size       Size     `toml:"size"`
	Servers    []string `toml:"servers"`
	Witnesses  []string `toml:"witnesses"` // vote and hold no data
	Async      []string `toml:"async"`     // copies that nobody waits for
	OnDegraded string   `toml:"on_degraded"`
	Keep       Size     `toml:"keep"`
	History    History  `toml:"history"` // until `blockrepl set` says so
	Shared     bool     `toml:"shared"`
	Image      string   `toml:"image"`
}

// NBDTLS is TLS towards NBD clients.
type NBDTLS struct {
	Mode    string       `toml:"mode"` // off, allow, require
	Cert    string       `toml:"cert"`
	Key     string       `toml:"key"`
	CA      string       `toml:"ca"` // "" = client certificates are not asked for
	Clients []Permission `toml:"client"`
}

// Permission says what the certificate of one name may do. With none in
// the configuration every verified client may do everything.
type Permission struct {
	Name    string   `toml:"name"`
	Volumes []string `toml:"volumes"` // empty = all
	Access  string   `toml:"access"`  // read-write, read-only
}

// PeerTLS is mutual TLS between servers.
type PeerTLS struct {
	Cert string `toml:"cert"`
	Key  string `toml:"key"`
	CA   string `toml:"ca"`
}

// Socket is how the unix sockets of nbd look to others.
type Socket struct {
	Mode  string `toml:"mode"`  // octal, as "0660"
	Owner string `toml:"owner"` // "user", "user:group" or ":group"; "" = the server's own
}

// Limits bounds what clients can take.
type Limits struct {
	Connections int `toml:"connections"` // of NBD, in all
	Handshakes  int `toml:"handshakes"`  // of NBD, before an export is open
}

// Hook is a program that runs at events.
type Hook struct {
	Command Command       `toml:"command"` // empty: none
	Events  []string      `toml:"events"`  // kinds; empty: all
	Timeout term.Duration `toml:"timeout"`
}

// Default is what holds without a word in file, flags or environment.
func Default() *Config {
	return &Config{
		Data:        "/var/lib/blockrepl",
		Admin:       "127.0.0.1:10811",
		Log:         "text",
		LogLevel:    "info",
		Balance:     balanceOff,
		PeerTimeout: term.Duration(2 * time.Second),
		IOTimeout:   term.Duration(60 * time.Second),
		NBDTLS:      NBDTLS{Mode: "off"},
		NBDSocket:   Socket{Mode: "0660"},
		Limits:      Limits{Connections: 256, Handshakes: 64},
		Hook:        Hook{Timeout: term.Duration(hook.DefaultTimeout)},
		Archive:     defaultArchive(),
	}
}

// The defaults of a volume.
const (
	defaultOnDegraded = "suspend"
	DefaultKeep       = Size(4 << 30)
)

// Complete fills in what depends on other keys: a lone server needs no list,
// a volume without servers is on all.
func (c *Config) Complete() {
	if len(c.NBD) == 0 {
		c.NBD = []client.Addr{"127.0.0.1:10809"}
	}
	if len(c.Servers) == 0 && c.ID != "" {
		addr := c.Peers
		if addr == "" {
			addr = "127.0.0.1:10810"
		}
		c.Servers = []Server{{ID: c.ID, Addr: addr}}
	}
	if c.Peers == "" {
		if self := c.Server(c.ID); self != nil {
			c.Peers = self.Addr
		}
	}
	for i := range c.Volumes {
		v := &c.Volumes[i]
		if len(v.Servers) == 0 { // all that are not named otherwise
			for _, s := range c.Servers {
				if !slices.Contains(v.all(), s.ID) {
					v.Servers = append(v.Servers, s.ID)
				}
			}
		}
		if v.OnDegraded == "" {
			v.OnDegraded = defaultOnDegraded
		}
		if v.Keep == 0 {
			v.Keep = DefaultKeep
		}
	}
	for i := range c.NBDTLS.Clients {
		if c.NBDTLS.Clients[i].Access == "" {
			c.NBDTLS.Clients[i].Access = AccessReadWrite
		}
	}
}

// all are the servers that take part in the volume.
func (v *Volume) all() []string { return slices.Concat(v.Servers, v.Witnesses, v.Async) }

// copies are those that hold its data.
func (v *Volume) copies() []string { return slices.Concat(v.Servers, v.Async) }

func (c *Config) Server(id string) *Server {
	for i := range c.Servers {
		if c.Servers[i].ID == id {
			return &c.Servers[i]
		}
	}
	return nil
}

func (c *Config) volume(name string) *Volume {
	for i := range c.Volumes {
		if c.Volumes[i].Name == name {
			return &c.Volumes[i]
		}
	}
	return nil
}

// Source is where the configuration came from, for messages.
func (c *Config) Source() string {
	if c.Path == "" {
		return "configuration"
	}
	return c.Path
}

// LocalVolumes gives the volumes that this server takes part in: one file may serve a cluster in
// which not every server has every volume.
func (c *Config) LocalVolumes() []Volume {
	var own []Volume
	for _, v := range c.Volumes {
		if slices.Contains(v.all(), c.ID) || c.Held[v.Name] {
			own = append(own, v)
		}
	}
	return own
}

// The values of balance in the configuration.
const (
	balanceOff  = "off"
	BalanceAuto = "auto"
)

// role is what the configuration has a server do for the volume.
func (v *Volume) role(id string) string {
	for _, s := range v.Witnesses {
		if s == id {
			return client.RoleWitness
		}
	}
	for _, s := range v.Async {
		if s == id {
			return client.RoleAsync
		}
	}
	return client.RoleCopy
}

// ImagePath is where the volume's bytes are.
func (v *Volume) ImagePath(data string) string {
	if v.Image == "" {
		return filepath.Join(data, "images", v.Name+".img")
	}
	return filepath.Clean(v.Image)
}
