package nfs

import (
	"fmt"
	"io"
	"math"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/address"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// network is the network namespace of a share. Its only interface is loopback.
type network struct {
	mu      sync.Mutex // guards the reading of sockets
	sockets *os.File   // the namespace's table of TCP sockets
}

// makeNetwork takes the share's address, which is not valid for a share with a port.
func makeNetwork(dir shareDir, ip netip.Addr) (*network, error) {
	n := &network{}
	err := address.OnOwnThread(func() (err error) {
		if err := enterNewNamespace(dir); err != nil {
			return err
		}
		if ip.IsValid() {
			if err := ownAllAddresses(ip); err != nil {
				return err
			}
		}
		table := "/proc/thread-self/net/tcp"
		if ip.Is6() {
			table += "6"
		}
		n.sockets, err = os.Open(table)
		return err
	})
	if err != nil {
		return nil, err
	}
	return n, nil
}

func (n *network) close() { n.sockets.Close() }

var loopback = netlink.LinkAttrs{Index: 1}

// enterNewNamespace moves the calling thread into a new namespace.
func enterNewNamespace(dir shareDir) error {
	if err := os.WriteFile(dir.namespace(), nil, 0o600); err != nil {
		return err
	}
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("make a network namespace: %w", err)
	}
	if err := unix.Mount("/proc/thread-self/ns/net", dir.namespace(), "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("mount the network namespace at %s: %w", dir.namespace(), err)
	}
	if err := netlink.LinkSetUp(&netlink.Device{LinkAttrs: loopback}); err != nil {
		return fmt.Errorf("set loopback up: %w", err)
	}
	return nil
}

// ownAllAddresses allows the relay to connect from any port and any address of the same version as like, in the calling
// thread's namespace.
func ownAllAddresses(like netip.Addr) error {
	if err := writeValue("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0"); err != nil { // also for IPv6
		return err
	}
	all := &net.IPNet{IP: make(net.IP, like.BitLen()/8), Mask: net.CIDRMask(0, like.BitLen())}
	route := netlink.Route{LinkIndex: loopback.Index, Dst: all, Type: unix.RTN_LOCAL, Table: unix.RT_TABLE_LOCAL, Scope: netlink.SCOPE_HOST}
	if err := netlink.RouteAdd(&route); err != nil {
		return fmt.Errorf("route all addresses to loopback: %w", err)
	}
	return nil
}

// connectionSummary describes the clients' TCP connections in a namespace.
type connectionSummary struct {
	established bool // there is one
	sending     bool // one has a reply that the relay has not read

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
			summary.sending = summary.sending || holdsReply(fields[localField], fields[queuesField])
			if client, count := parseUnread(fields[localField], fields[remoteField], fields[queuesField]); count > 0 {
				summary.unread[client] = count
			}
		}
	}
	return summary
}

// holdsReply reads two fields of a line of /proc/net/tcp. Replies wait in the send queue of nfsd's end of a connection, and
// in the receive queue of the relay's end.
func holdsReply(local, queues string) bool {
	if parseEndpoint(local).Port() == port {
		return !strings.HasPrefix(queues, "00000000:")
	}
	return !strings.HasSuffix(queues, ":00000000")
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
