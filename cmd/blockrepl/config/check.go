package config

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/membership"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: load.go. Does: the checks that need no disk, network or other server. Goes to: textRules.

// Bounds of a configuration.
const (
	maxSize      = Size(units.VolumeMax)
	sector       = 512 // bytes; the kernel's NBD client counts in these
	minSize      = Size(units.VolumeMin)
	minIOTimeout = 2 * time.Millisecond // io_timeout below this closes every connection
)

// Values of Permission.Access.
const (
	AccessReadWrite = "read-write"
	AccessReadOnly  = "read-only"
)

type problems []error

func (p *problems) addf(format string, args ...any) { *p = append(*p, fmt.Errorf(format, args...)) }

func (p *problems) add(err error) {
	if err != nil {
		*p = append(*p, err)
	}
}

func (c *Config) checkIdentity(p *problems) {
	if c.Cluster == "" {
		p.addf("cluster is missing: name the cluster, with the same name on every server")
	} else if !client.ValidName(c.Cluster) {
		p.addf("cluster %q: 1 to 64 letters, digits, dots, dashes and underscores are allowed", c.Cluster)
	}
	if c.ID == "" {
		p.addf("id is missing: give this server an id, such as \"a\"")
	} else if _, err := record.ParseServerID(c.ID); err != nil {
		p.add(err)
	}
	if c.Data == "" {
		p.addf("data is missing: name a directory")
	} else if !filepath.IsAbs(c.Data) {
		p.addf("data %q: want an absolute path", c.Data)
	}
	if c.Journal != "" && !filepath.IsAbs(c.Journal) {
		p.addf("journal %q: want an absolute path", c.Journal)
	} else if c.Journal != "" && filepath.Clean(c.Journal) == filepath.Clean(c.Data) {
		p.addf("journal %q is the data directory: name a directory of its own, or remove the key", c.Journal)
	}
}

func (c *Config) checkAddresses(p *problems) {
	used := map[client.Addr]string{}
	take := func(what string, a client.Addr) {
		if a == "" {
			return
		}
		if err := a.Check(); err != nil {
			p.addf("%s: %w", what, err)
			return
		}
		if other, ok := used[a]; ok && !strings.HasSuffix(string(a), ":0") {
			p.addf("%s %q is already used for %s", what, a, other)
		}
		used[a] = what
	}
	for _, a := range c.NBD {
		take("nbd", a)
	}
	take("peers", c.Peers)
	take("admin", c.Admin)
	take("metrics", c.Metrics)
	c.checkMetricsFrom(p)
	if c.Host != "" {
		if err := checkHosts(c.Host); err != nil {
			p.addf("host: %w", err)
		}
	}
	if c.Peers.Network() == "unix" {
		p.addf("peers %q: servers connect over TCP; want \"host:port\"", c.Peers)
	}
	if !c.Insecure && c.Admin.Check() == nil && !c.Admin.Local() {
		p.addf("admin %q: anyone who reaches it may promote and forget (exclude) servers; use 127.0.0.1 or unix:/path, `metrics` for monitoring, or insecure = true", c.Admin)
	}
}

func (c *Config) checkServers(p *problems) {
	if len(c.Servers) > membership.MaxServers {
		p.addf("%d servers: at most %d are allowed", len(c.Servers), membership.MaxServers)
	}
	ids := map[string]bool{}
	addrs := map[client.Addr]string{}
	for _, s := range c.Servers {
		if _, err := record.ParseServerID(s.ID); err != nil {
			p.add(err)
		} else if ids[s.ID] {
			p.addf("server %q is listed twice", s.ID)
		}
		ids[s.ID] = true
		if s.Addr == "" {
			p.addf("server %q: addr is missing", s.ID)
			continue
		}
		if s.Addr.Network() == "unix" {
			p.addf("server %q: addr %q: servers connect over TCP; want \"host:port\"", s.ID, s.Addr)
		} else if err := s.Addr.Check(); err != nil {
			p.addf("server %q: %w", s.ID, err)
		} else if len(c.Servers) > 1 && !s.Addr.Reachable() {
			p.addf("server %q: addr %q: name the host and port at which the others reach it; `peers` says where it listens", s.ID, s.Addr)
		}
		if other, ok := addrs[s.Addr]; ok {
			p.addf("servers %q and %q have the same addr %q", other, s.ID, s.Addr)
		}
		addrs[s.Addr] = s.ID
	}
	if _, err := record.ParseServerID(c.ID); err == nil && !ids[c.ID] {
		p.addf("id %q is not in the list of servers: add [[server]] id = %q with its addr", c.ID, c.ID)
	}
}

func (c *Config) checkTLS(p *problems) {
	if !slices.Contains([]string{"off", "allow", "require"}, c.NBDTLS.Mode) {
		p.addf("nbd_tls: mode %q: want off, allow or require", c.NBDTLS.Mode)
	}
	if (c.NBDTLS.Mode == "allow" || c.NBDTLS.Mode == "require") && (c.NBDTLS.Cert == "" || c.NBDTLS.Key == "") {
		p.addf("nbd_tls: mode %q needs cert and key; `blockrepl cert create` makes them", c.NBDTLS.Mode)
	}
	if len(c.NBDTLS.Clients) > 0 && (c.NBDTLS.Mode != "require" || c.NBDTLS.CA == "") {
		p.addf("nbd_tls: permissions of clients need mode \"require\" and ca: without them no client has a name")
	}
	names := map[string]bool{}
	for _, client := range c.NBDTLS.Clients {
		if client.Name == "" || names[client.Name] {
			p.addf("nbd_tls: client %q: each client needs a name of its own", client.Name)
		}
		names[client.Name] = true
		if len(client.Volumes) > 0 && len(client.Projects) > 0 {
			p.addf("nbd_tls: client %q: set either volumes or projects", client.Name)
		}
		if client.Projects != nil && len(client.Projects) == 0 {
			p.addf("nbd_tls: client %q: projects is empty: name a project, or remove the key to allow all volumes", client.Name)
		}
		if client.Access != AccessReadWrite && client.Access != AccessReadOnly {
			p.addf("nbd_tls: client %q: access %q: want %s or %s", client.Name, client.Access, AccessReadWrite, AccessReadOnly)
		}
	}
	complete := c.PeerTLS.Cert != "" && c.PeerTLS.Key != "" && c.PeerTLS.CA != ""
	if !complete && c.PeerTLS != (PeerTLS{}) {
		p.addf("peer_tls: set cert, key and ca together")
	}
	if complete || c.Insecure {
		return
	}
	if c.Peers != "" && c.Peers.Check() == nil && !c.Peers.Local() {
		p.addf("peers %q is off loopback without TLS: set [peer_tls] cert, key and ca (`blockrepl cert create` makes them) or insecure = true", c.Peers)
	}
	for _, s := range c.Servers {
		if s.ID != c.ID && s.Addr.Check() == nil && !s.Addr.Local() {
			p.addf("server %q: addr %q is off loopback without TLS: set [peer_tls] cert, key and ca (`blockrepl cert create` makes them) or insecure = true", s.ID, s.Addr)
		}
	}
}

func (c *Config) checkVolumes(p *problems) {
	if n := len(c.LocalVolumes()); n > datadir.VolumesMax {
		p.addf("%d volumes on this server: at most %d are allowed", n, datadir.VolumesMax)
	}
	names := map[string]bool{}
	images := map[string]string{}
	for _, v := range c.Volumes {
		if !client.ValidName(v.Name) {
			p.addf("volume %q: 1 to 64 letters, digits, dots, dashes and underscores are allowed as a name", v.Name)
		}
		if names[v.Name] {
			p.addf("volume %q is listed twice", v.Name)
		}
		names[v.Name] = true
		if err := cmp.Or(v.checkSize(), v.Values().CheckMembers()); err != nil {
			p.addf("volume %q: %w", v.Name, err)
		}
		c.checkMembers(p, v)
		if v.isPlaced() && len(v.all()) > 0 {
			p.addf("volume %q: beside a witness or an asynchronous copy, name the servers of the volume", v.Name)
		}
		if c.Door && slices.Contains(v.all(), c.ID) {
			p.addf("volume %q would be on this server, which is a door (proxy): name its servers with `servers`, on every server", v.Name)
		}
		if n := len(v.all()); n > replica.MembersMax {
			p.addf("volume %q would be on %d servers, and at most %d are allowed: name its servers with `servers`", v.Name, n, replica.MembersMax)
		}
		if v.OnDegraded == roster.Majority.String() && !v.isPlaced() && len(v.Servers)+len(v.Witnesses) < 3 && !c.exists(v.Name) {
			p.addf("volume %q: on_degraded = majority needs three servers or more, of which one may be a witness", v.Name)
		}
		if v.Image == "" || !slices.Contains(v.copies(), c.ID) {
			continue // the section names no image on this host
		}
		image := filepath.Clean(v.Image)
		if other, ok := images[image]; ok {
			p.addf("volumes %q and %q have the same image %q", other, v.Name, v.Image)
		}
		images[image] = v.Name
	}
}

func (v *Volume) checkSize() error {
	if v.Size == 0 {
		return errors.New("size is missing")
	}
	return v.Size.CheckVolume()
}

// CheckVolume returns an error if s is not a valid volume size.
func (s Size) CheckVolume() error {
	switch {
	case s < minSize || s > maxSize:
		return fmt.Errorf("size %s: want %s to %s", s, minSize, maxSize)
	case s%sector != 0:
		return fmt.Errorf("size %d is not a multiple of %d bytes; the next one is %d", s, sector, s.Sectors()*sector)
	}
	return nil
}

func (c *Config) checkMembers(p *problems, v Volume) {
	seen := map[string]bool{}
	var ids []string
	for _, s := range c.Servers {
		ids = append(ids, s.ID)
	}
	for _, id := range v.all() {
		if c.Server(id) == nil && !c.knowsServer(id) {
			p.addf("volume %q: no server %q%s", v.Name, id, term.DidYouMean(id, ids))
		}
		if seen[id] {
			p.addf("volume %q: server %q is listed twice", v.Name, id)
		}
		seen[id] = true
	}
}

func (c *Config) checkOtherSettings(p *problems) {
	if c.Log != "text" && c.Log != "json" {
		p.addf("log %q: want text or json", c.Log)
	}
	if !slices.Contains([]string{"debug", "info", "warn", "error"}, c.LogLevel) {
		p.addf("log_level %q: want debug, info, warn or error", c.LogLevel)
	}
	if c.MovesPerServer < 1 || c.MovesPerCluster < 1 {
		p.addf("moves_per_server %d, moves_per_cluster %d: want at least 1 each", c.MovesPerServer, c.MovesPerCluster)
	} else if err := c.Fleet().Check(); err != nil {
		p.addf("%v", err)
	}
	if c.Balance != balanceOff && c.Balance != BalanceAuto {
		p.addf("balance %q: want off or auto", c.Balance)
	}
	if t := time.Duration(c.PeerTimeout); t < minPeerTimeout || t > maxPeerTimeout {
		p.addf("peer_timeout %s: want %s to %s", term.Duration(t), term.Duration(minPeerTimeout), term.Duration(maxPeerTimeout))
	}
	if t := time.Duration(c.IOTimeout); t < minIOTimeout || t > maxIOTimeout {
		p.addf("io_timeout %s: want %s to %s", term.Duration(t), term.Duration(minIOTimeout), term.Duration(maxIOTimeout))
	}
	if _, err := c.NBDSocket.FileMode(); err != nil {
		p.add(err)
	}
}

// checkOptions runs package server's validation, so that check never accepts a configuration that the
// server rejects. That validation requires valid ids and stops at the first error, so it runs only if nothing
// else was found.
func (c *Config) checkOptions(p *problems) {
	if len(*p) > 0 {
		return
	}
	var peers *tls.Config
	if c.PeerTLS.Cert != "" {
		peers = new(tls.Config) // an empty stand-in, because this check loads no keys
	}
	o := c.ServerOptions(peers, nil)
	p.add(o.Check())
}

// FileMode parses the octal Mode.
func (s Socket) FileMode() (os.FileMode, error) {
	n, err := strconv.ParseUint(s.Mode, 8, 32)
	if err != nil || n > 0o777 {
		return 0, fmt.Errorf("nbd_socket: mode %q: want an octal number as \"0660\"", s.Mode)
	}
	return os.FileMode(n), nil
}

// Level returns LogLevel as a slog.Level. The configuration must be valid.
func (c *Config) Level() (level slog.Level) {
	_ = level.UnmarshalText([]byte(c.LogLevel)) // checked by checkOtherSettings
	return level
}
