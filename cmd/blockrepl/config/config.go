package config

import (
	"cmp"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/report/hook"
)

// Config is a server's configuration: the defaults, overridden by the TOML file, the environment and flags.
type Config struct {
	Cluster  string        `toml:"cluster"`
	ID       string        `toml:"id"`
	Data     string        `toml:"data"`
	Journal  string        `toml:"journal"` // a directory for the journal alone; "" = in Data
	Images   string        `toml:"images"`  // where new images go: file: or lvm:GROUP/POOL
	NBD      []client.Addr `toml:"nbd"`
	Peers    client.Addr   `toml:"peers"`
	Admin    client.Addr   `toml:"admin"`
	Metrics  client.Addr   `toml:"metrics"`  // a second, read-only HTTP address; "" = none
	Loopback string        `toml:"loopback"` // which local users may use the TCP ports
	Log      string        `toml:"log"`
	LogLevel string        `toml:"log_level"`
	Insecure bool          `toml:"insecure"`
	Door     bool          `toml:"door"` // be a proxy: hold no volumes, and only serve clients
	Pprof    bool          `toml:"pprof"`
	// MetricsFrom lists the hosts and networks that may read Metrics. Root and the server's user always may.
	MetricsFrom []string `toml:"metrics_from"`
	// DoorBackups lets the clients on other hosts, and all clients of a limited door, open backups without an operator's certificate.
	DoorBackups bool `toml:"door_backups"`
	// WriteOnce allows images to reflink large writes from the journal, where the file system can.
	WriteOnce bool `toml:"write_once"`
	// Host and Certificates configure the commands run on this host, not the server. A limited door also passes
	// those commands on with Certificates, if that is an operator's.
	Host         string `toml:"host"`
	Certificates string `toml:"certificates"`

	Balance     string        `toml:"balance"` // "auto" spreads the masters after a server has returned; or "off"
	PeerTimeout term.Duration `toml:"peer_timeout"`
	// FixedTimeout is set if the operator has set peer_timeout. The full timeout then applies even to a peer whose
	// whole host is silent, which would otherwise count as down sooner.
	FixedTimeout bool          `toml:"-"`
	IOTimeout    term.Duration `toml:"io_timeout"`
	// CopyRate caps the data of background copies that this server sends to the others.
	CopyRate Rate `toml:"copy_rate,omitzero"`

	// These settings decide where copies of volumes are placed, and how they are replaced (healed): this server's
	// location and tags, the most copies that move at once, and how far disks may be overcommitted. See heal.Settings.
	Place           map[string]string `toml:"place"`
	Tags            []string          `toml:"tags"`
	MovesPerServer  int               `toml:"moves_per_server"`
	MovesPerCluster int               `toml:"moves_per_cluster"`
	Overcommit      float64           `toml:"overcommit"`

	NBDTLS    NBDTLS   `toml:"nbd_tls"`
	PeerTLS   PeerTLS  `toml:"peer_tls"`
	NBDSocket Socket   `toml:"nbd_socket"`
	Limits    Limits   `toml:"limits"`
	Hook      Hook     `toml:"hook"`
	Archive   Archive  `toml:"archive"`
	Disks     []Disk   `toml:"disk"`
	Servers   []Server `toml:"server"`
	Volumes   []Volume `toml:"volume"`

	Path string // the source file; "" if there is none
	// MemberOf marks the volumes of which this server is a member, even if the file does not name it as one. It is nil
	// until MarkMemberships is called.
	MemberOf map[string]bool

	slips []string
}

// Server is one server of the cluster.
type Server struct {
	ID   string      `toml:"id"`
	Addr client.Addr `toml:"addr"` // the address at which the other servers reach this one
	// Door marks the server as a proxy without volumes. It then never counts toward a majority, even before its first
	// start.
	Door bool `toml:"door,omitempty"`
}

// NBDTLS configures TLS for NBD clients.
type NBDTLS struct {
	Mode    string       `toml:"mode"` // off, allow, require
	Cert    string       `toml:"cert"`
	Key     string       `toml:"key"`
	CA      string       `toml:"ca"` // "" = client certificates are not asked for; but see Complete
	Clients []Permission `toml:"client"`
}

// Permission grants access to the client with a given certificate name. If none is configured, every verified
// client has full access.
type Permission struct {
	Name     string   `toml:"name"`
	Volumes  []string `toml:"volumes"` // empty = all, or those of Projects
	Projects []string `toml:"projects,omitempty"`
	Access   string   `toml:"access"` // read-write, read-only
}

// PeerTLS configures mutual TLS between servers.
type PeerTLS struct {
	Cert string `toml:"cert"`
	Key  string `toml:"key"`
	CA   string `toml:"ca"`
}

// Socket sets the mode and owner of the NBD unix sockets.
type Socket struct {
	Mode  string `toml:"mode"`  // octal, as "0660"
	Owner string `toml:"owner"` // "user", "user:group" or ":group"; "" = the server's own
}

// Hook configures a program to run on events.
type Hook struct {
	Command Command       `toml:"command"` // empty: none
	Events  []string      `toml:"events"`  // the kinds of event that run the command; empty: all
	Timeout term.Duration `toml:"timeout"`
}

// Default returns the default configuration.
func Default() *Config {
	return &Config{
		Data:     "/var/lib/blockrepl",
		Images:   "file:",
		Admin:    "127.0.0.1:10811",
		Loopback: LoopbackRestricted,
		Log:      "text",
		LogLevel: "info",
		Balance:  balanceOff,

		WriteOnce: true,

		MovesPerServer:  heal.DefaultMovesPerServer,
		MovesPerCluster: heal.DefaultMovesPerCluster,

		PeerTimeout: term.Duration(2 * time.Second),
		IOTimeout:   term.Duration(60 * time.Second),
		NBDTLS:      NBDTLS{Mode: "off"},
		NBDSocket:   Socket{Mode: "0660"},
		Hook:        Hook{Timeout: term.Duration(hook.DefaultTimeout)},
		Archive:     uploader.DefaultSettings(),
	}
}

// DefaultKeep is the default of a volume's option keep.
const DefaultKeep = Size(4 << 30)

// Complete applies the defaults that depend on other keys: a single server needs no server list, a volume without one
// is placed on all servers but the doors, and a client that must use TLS needs a certificate of the servers' CA.
func (c *Config) Complete() {
	if c.NBDTLS.Mode == "require" && !c.Insecure {
		c.NBDTLS.CA = cmp.Or(c.NBDTLS.CA, c.PeerTLS.CA)
	}
	if len(c.NBD) == 0 {
		c.NBD = []client.Addr{"127.0.0.1:10809"}
	}
	if len(c.Servers) == 0 && c.ID != "" {
		c.Servers = []Server{{ID: c.ID, Addr: cmp.Or(c.Peers, "127.0.0.1:10810")}}
	}
	if c.Peers == "" {
		if self := c.Server(c.ID); self != nil {
			c.Peers = self.Addr
		}
	}
	for i := range c.Volumes {
		v := &c.Volumes[i]
		v.Keep = cmp.Or(v.Keep, DefaultKeep)
		if v.isPlaced() {
			continue // the cluster chooses its servers; the defaults of `volume create` apply
		}
		if len(v.Servers) > 0 {
			continue
		}
		for _, s := range c.Servers {
			if !s.Door && !slices.Contains(v.all(), s.ID) {
				v.Servers = append(v.Servers, s.ID)
			}
		}
		v.heals = v.Image == ""
	}
	for i, p := range c.NBDTLS.Clients {
		c.NBDTLS.Clients[i].Access = cmp.Or(p.Access, AccessReadWrite)
	}
}

// Server returns the server with the given id, or nil.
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

// Source names the configuration's origin for messages.
func (c *Config) Source() string { return cmp.Or(c.Path, "configuration") }

// LocalVolumes returns the volumes of which this server is a member. A file shared by the cluster may list
// others too.
func (c *Config) LocalVolumes() []Volume {
	return slices.DeleteFunc(slices.Clone(c.Volumes), func(v Volume) bool { return !slices.Contains(v.all(), c.ID) && !c.MemberOf[v.Name] })
}

// Values of Config.Balance.
const (
	balanceOff  = "off"
	BalanceAuto = "auto"
)

// role returns a server's configured role in the volume.
func (v *Volume) role(id string) string {
	switch {
	case slices.Contains(v.Witnesses, id):
		return client.RoleWitness
	case slices.Contains(v.Async, id):
		return client.RoleAsync
	}
	return client.RoleCopy
}
