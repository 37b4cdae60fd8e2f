package nfs

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// The interfaces of the namespace of a share with an address. A share with a port has only loopback.
const (
	// shareLink gets the floating address. It is an ipvlan, which uses the hardware address of the host's interface, so it also
	// works on a bond, and in a virtual machine that may have only one hardware address.
	shareLink = "share0"
	// localLink is one end of a veth pair. It serves the clients on the gateway's own host, which cannot reach an ipvlan.
	localLink = "host0"
)

// network is the network namespace of a share.
type network struct {
	address  netip.Prefix // not valid for a share with a port, and then the following four are unset
	parent   int          // the index of the host's interface
	share    int          // the index of shareLink
	local    int          // the index of localLink
	hostLink string       // the name of the other end of localLink

	inside  *netlink.Handle
	sockets *os.File // the namespace's table of TCP sockets

	mu     sync.Mutex               // guards routes, and the reading of sockets
	routes map[string]netlink.Route // those that copyRoutes has made, by routeKey
}

func makeNetwork(dir shareDir, address netip.Prefix, parent string) (*network, error) {
	n := &network{address: address, routes: map[string]netlink.Route{}}
	err := onOwnThread(func() error { return n.makeNamespace(dir) })
	if err == nil && address.IsValid() {
		err = n.makeLinks(dir, parent)
	}
	if err != nil {
		n.close()
		return nil, err
	}
	return n, nil
}

func (n *network) close() {
	if n.inside != nil {
		n.inside.Close()
	}
	if n.sockets != nil {
		n.sockets.Close()
	}
}

// makeNamespace moves the calling thread into a new namespace.
func (n *network) makeNamespace(dir shareDir) (err error) {
	if err := os.WriteFile(dir.namespace(), nil, 0o600); err != nil {
		return err
	}
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("make a network namespace: %w", err)
	}
	if err := unix.Mount("/proc/thread-self/ns/net", dir.namespace(), "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("mount the network namespace at %s: %w", dir.namespace(), err)
	}
	table := "/proc/thread-self/net/tcp"
	if n.address.Addr().Is6() {
		table += "6"
	}
	if n.sockets, err = os.Open(table); err != nil {
		return err
	}
	if n.inside, err = netlink.NewHandle(unix.NETLINK_ROUTE); err != nil {
		return fmt.Errorf("open netlink: %w", err)
	}
	const loopback = 1
	if err := n.inside.LinkSetUp(linkAt(loopback)); err != nil {
		return fmt.Errorf("set loopback up: %w", err)
	}
	for name, value := range settingsFor(n.address) {
		// A host without IPv6 lacks the setting that disables it.
		if err := writeValue("/proc/sys/net/"+name, value); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// settingsFor returns the sysctls that the namespace needs, whatever it has inherited from the host.
func settingsFor(address netip.Prefix) map[string]string {
	settings := map[string]string{}
	switch {
	case address.Addr().Is4():
		settings["ipv6/conf/default/disable_ipv6"] = "1"
		for _, name := range []string{"rp_filter", "arp_ignore", "arp_filter", "proxy_arp", "forwarding"} {
			settings["ipv4/conf/all/"+name] = "0"
			settings["ipv4/conf/default/"+name] = "0"
		}
	case address.Addr().Is6():
		for _, name := range []string{"disable_ipv6", "accept_ra", "accept_dad"} {
			settings["ipv6/conf/default/"+name] = "0"
		}
	}
	return settings
}

func linkAt(index int) netlink.Link {
	return &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: index}}
}

func (n *network) makeLinks(dir shareDir, parentName string) error {
	parent, err := netlink.LinkByName(parentName)
	if err != nil {
		return fmt.Errorf("find the interface %q: %w", parentName, err)
	}
	n.parent = parent.Attrs().Index
	namespace, err := os.Open(dir.namespace())
	if err != nil {
		return err
	}
	defer namespace.Close()
	if err := n.makeShareLink(netlink.NsFd(namespace.Fd())); err != nil {
		return fmt.Errorf("make the share's interface on %s: %w", parentName, err)
	}
	if err := n.makeLocalLink(netlink.NsFd(namespace.Fd())); err != nil {
		return fmt.Errorf("make the interface for this host's own clients: %w", err)
	}
	return nil
}

func (n *network) makeShareLink(namespace netlink.NsFd) (err error) {
	attributes := netlink.NewLinkAttrs()
	attributes.Name = shareLink
	attributes.ParentIndex = n.parent
	attributes.Namespace = namespace
	err = netlink.LinkAdd(&netlink.IPVlan{LinkAttrs: attributes, Mode: netlink.IPVLAN_MODE_L2})
	if errors.Is(err, unix.EBUSY) { // an interface that has macvlans cannot have ipvlans too
		err = netlink.LinkAdd(&netlink.Macvlan{LinkAttrs: attributes, Mode: netlink.MACVLAN_MODE_BRIDGE})
	}
	if err != nil {
		return err
	}
	if n.share, err = n.setUp(shareLink); err != nil {
		return err
	}
	if n.address.Addr().Is4() {
		// The kernel drops an interface's routes with its last IPv4 address, so the interface gets one that is never used. It is
		// random because the ipvlans of an interface must differ in their addresses.
		unused := net.IP{127, 0, 0, 0}
		rand.Read(unused[1:])
		placeholder := &netlink.Addr{IPNet: &net.IPNet{IP: unused, Mask: net.CIDRMask(32, 32)}, Scope: unix.RT_SCOPE_HOST}
		if err := n.inside.AddrAdd(linkAt(n.share), placeholder); err != nil {
			return err
		}
	}
	return n.inside.RouteAdd(&netlink.Route{LinkIndex: n.share, Dst: ipNetOf(n.address.Masked()), Scope: netlink.SCOPE_LINK})
}

// makeLocalLink gives both ends one hardware address. They then need neither ARP nor neighbor discovery, which would not
// find an address that belongs to another interface.
func (n *network) makeLocalLink(namespace netlink.NsFd) (err error) {
	hardware := net.HardwareAddr{0x02, 0, 0, 0, 0, 0}
	rand.Read(hardware[1:])
	attributes := netlink.NewLinkAttrs()
	attributes.Name = fmt.Sprintf("share%x", []byte(hardware[1:]))
	attributes.HardwareAddr = hardware
	pair := netlink.NewVeth(attributes)
	pair.PeerName = localLink
	pair.PeerHardwareAddr = hardware
	pair.PeerNamespace = namespace
	if err := netlink.LinkAdd(pair); err != nil {
		return err
	}
	n.hostLink = attributes.Name
	if err := errors.Join(netlink.LinkSetARPOff(pair), netlink.LinkSetUp(pair)); err != nil {
		return err
	}
	if n.local, err = n.setUp(localLink); err != nil {
		return err
	}
	return n.inside.LinkSetARPOff(linkAt(n.local))
}

func (n *network) setUp(name string) (index int, err error) {
	link, err := n.inside.LinkByName(name)
	if err != nil {
		return 0, err
	}
	return link.Attrs().Index, n.inside.LinkSetUp(link)
}

// removeLinks cuts the namespace off. The kernel would remove the interfaces with the namespace, but only later.
func removeLinks(dir shareDir) error {
	var mounted unix.Statfs_t
	if unix.Statfs(dir.namespace(), &mounted) != nil || mounted.Type != unix.NSFS_MAGIC {
		return nil
	}
	return inNamespace(dir, func() error {
		for _, name := range []string{shareLink, localLink} {
			link, err := netlink.LinkByName(name)
			if err == nil {
				err = netlink.LinkDel(link)
			}
			if err != nil && !errors.As(err, new(netlink.LinkNotFoundError)) {
				return fmt.Errorf("remove the share's interface %s: %w", name, err)
			}
		}
		return nil
	})
}

// connectionSummary describes the TCP connections of a namespace.
type connectionSummary struct {
	established bool // there is one
	sending     bool // one has bytes that the other end has not acknowledged

	unread map[netip.AddrPort]int // by the client's end of a connection, the bytes that wait for nfsd
}

func (n *network) connections() connectionSummary {
	n.mu.Lock()
	defer n.mu.Unlock()
	table, _ := io.ReadAll(io.NewSectionReader(n.sockets, 0, math.MaxInt64))
	summary := connectionSummary{unread: map[netip.AddrPort]int{}}
	for line := range strings.Lines(string(table)) {
		const localField, remoteField, stateField, queuesField, established = 1, 2, 3, 4, "01"
		if fields := strings.Fields(line); len(fields) > queuesField && fields[stateField] == established {
			summary.established = true
			summary.sending = summary.sending || !strings.HasPrefix(fields[queuesField], "00000000:")
			if client, count := parseUnread(fields[localField], fields[remoteField], fields[queuesField]); count > 0 {
				summary.unread[client] = count
			}
		}
	}
	return summary
}
