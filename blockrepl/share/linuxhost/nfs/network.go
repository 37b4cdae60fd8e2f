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
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/uplink"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// The interfaces of the namespace of a share with an address. A share with a port has only loopback.
const (
	// shareLink gets the floating address. It is the inner end of the uplink.
	shareLink = "share0"
	// localLink is one end of a veth pair. It serves the clients on the gateway's own host, which cannot use the uplink.
	localLink = "host0"
)

// network is the network namespace of a share.
type network struct {
	address   netip.Prefix // not valid for a share with a port, which also has no links and no uplink
	parent    int          // the index of the host's interface
	local     int          // the index of localLink
	hostLink  string       // the name of the other end of localLink
	namespace *os.File

	uplinkMu sync.Mutex // guards the next three; taken before mu
	uplink   *uplink.Uplink
	share    int // the index of shareLink
	reviewed time.Time
	outdated atomic.Bool // the uplink waits for Relink

	inside  *netlink.Handle
	sockets *os.File // the namespace's table of TCP sockets

	mu      sync.Mutex               // guards routes, allowed, and the reading of sockets
	routes  map[string]netlink.Route // those that copyRoutes has made, by routeKey
	allowed []netip.Prefix           // the networks of the clients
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
	if n.uplink != nil {
		n.uplink.Close()
	}
	if n.namespace != nil {
		n.namespace.Close()
	}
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
		settings["ipv6/conf/all/forwarding"] = "0"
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
	if n.namespace, err = os.Open(dir.namespace()); err != nil {
		return err
	}
	if err := os.Symlink(strconv.Itoa(n.parent), dir.parent()); err != nil {
		return err
	}
	if err := n.connect(parent); err != nil {
		return err
	}
	if err := n.makeLocalLink(netlink.NsFd(n.namespace.Fd())); err != nil {
		return fmt.Errorf("make the interface for this host's own clients: %w", err)
	}
	return nil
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

// removeFilters removes what the uplink has left on the host's interface. It must follow removeLinks.
func removeFilters(dir shareDir) error {
	text, err := os.Readlink(dir.parent())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	parent, err := strconv.Atoi(text)
	if err != nil {
		return fmt.Errorf("read %s: %w", dir.parent(), err)
	}
	if err := uplink.Sweep(parent); err != nil {
		return err
	}
	return removeFile(dir.parent())
}

// connectionSummary describes the clients' TCP connections in a namespace.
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
			if parseEndpoint(fields[localField]).Addr() == renewalAddress.Addr() {
				continue
			}
			summary.established = true
			summary.sending = summary.sending || !strings.HasPrefix(fields[queuesField], "00000000:")
			if client, count := parseUnread(fields[localField], fields[remoteField], fields[queuesField]); count > 0 {
				summary.unread[client] = count
			}
		}
	}
	return summary
}

// quietTimes returns how long ago nfsd has last received data, by the client's end of each connection. It takes the share's
// address, if there is one. It returns nothing if the kernel lacks tcp_diag.
func quietTimes(dir shareDir, address netip.Addr) map[netip.AddrPort]time.Duration {
	family := uint8(unix.AF_INET)
	if address.Is6() {
		family = unix.AF_INET6
	}
	times := map[netip.AddrPort]time.Duration{}
	_ = inNamespace(dir, func() error {
		sockets, err := netlink.SocketDiagTCPInfo(family)
		for _, socket := range sockets {
			id := socket.InetDiagMsg.ID
			if client, ok := netip.AddrFromSlice(id.Destination); ok && id.SourcePort == port && socket.TCPInfo != nil {
				times[netip.AddrPortFrom(client.Unmap(), id.DestinationPort)] = time.Duration(socket.TCPInfo.Last_data_recv) * time.Millisecond
			}
		}
		return err
	})
	return times
}
