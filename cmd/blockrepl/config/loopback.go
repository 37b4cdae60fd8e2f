package config

import (
	"fmt"
	"os"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/loopback"
)

// Comes from: the key loopback. Does: derives which local users the ports admit. Goes to: the daemon's listeners,
// and check.

// Values of Config.Loopback.
const (
	LoopbackOpen       = "open"       // every local user
	LoopbackRestricted = "restricted" // the users that the unix sockets admit
)

// AdminSocket is the mode of the unix socket for commands: only its owner may send them.
var AdminSocket = Socket{Mode: "0600"}

// Rule returns the permissions that the socket gets if this process creates it.
func (s *Socket) Rule() (r loopback.Rule, err error) {
	if r.Mode, err = s.FileMode(); err != nil {
		return r, err
	}
	if r.Mode == 0 { // no mode is set, so use the default of nbd.UnixSocket
		r.Mode = 0o600
	}
	r.UID, r.GID, err = s.OwnerIDs()
	if r.UID < 0 {
		r.UID = os.Geteuid()
	}
	if r.GID < 0 {
		r.GID = os.Getegid()
	}
	return r, err
}

func (c *Config) checkLoopback(p *problems) {
	if c.Loopback != LoopbackOpen && c.Loopback != LoopbackRestricted {
		p.addf("loopback %q: want %s or %s", c.Loopback, LoopbackOpen, LoopbackRestricted)
	}
}

// probeOwners checks that the kernel can tell which user owns a loopback connection. It is a variable so that tests can
// replace it.
var probeOwners = loopback.Probe

func findSocketDiagnostics(s *checker, p *problems) {
	if s.Loopback != LoopbackRestricted {
		return
	}
	if err := probeOwners(); err != nil {
		p.addf("loopback: the kernel does not say who connects, so the ports on loopback refuse everyone: %w. "+
			"Load the module tcp_diag, and add AF_NETLINK to RestrictAddressFamilies= in the server's unit. "+
			`Or use unix sockets, or admit every local user with loopback = "open"`, err)
	}
}

// AccessNotes says who can use each port for clients and commands.
func (c *Config) AccessNotes() (notes []string) {
	const restrict = `; remove loopback = "open" to prevent that`
	add := func(addr client.Addr, local, may string) {
		switch {
		case addr.Network() == "unix":
		case !addr.Local():
			notes = append(notes, fmt.Sprintf("anyone who reaches %s may %s", addr, may))
		case c.Loopback == LoopbackRestricted:
			notes = append(notes, fmt.Sprintf("at %s, %s may %s", addr, local, may))
		default:
			notes = append(notes, fmt.Sprintf("at %s, every local user may %s%s", addr, may, restrict))
		}
	}
	may := "read and write every volume"
	if c.NBDTLS.Mode == "require" && c.NBDTLS.CA != "" {
		may = "open volumes with a client's certificate"
	}
	for _, addr := range c.NBD {
		add(addr, c.NBDSocket.users(), may)
	}
	add(c.Admin, AdminSocket.users(), "run every command")
	if c.PeerTLS.Cert == "" && len(c.Servers) > 1 {
		add(c.Peers, AdminSocket.users(), "act as a server, because there is no [peer_tls]")
	}
	return notes
}

// users describes the users that the socket admits. Unlike loopback.Rule it does not assume that this process
// runs as the server's user.
func (s *Socket) users() string {
	name, group, _ := strings.Cut(s.Owner, ":")
	owner := "the server's user"
	members := "the server's group"
	if name != "" {
		owner = "the user " + name
	}
	if group != "" {
		members = "the group " + group
	}
	switch mode, _ := s.FileMode(); { // checkOtherSettings reports an error
	case mode&0o002 != 0:
		return "every local user"
	case mode&0o020 != 0:
		return "only root, " + owner + " and " + members
	}
	return "only root and " + owner
}
