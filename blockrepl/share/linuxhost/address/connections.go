package address

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// The kernel's netlink interface for sockets (include/uapi/linux/inet_diag.h). The library for addresses is not used
// for it, because that library fetches all sockets of the host, while here the kernel selects one port.
const (
	socketIDBytes = 48 // struct inet_diag_sockid: both ports, both addresses, an interface and a cookie

	retransmitTimer = 1

	// Sets of TCP states.
	establishedStates = 1 << unix.BPF_TCP_ESTABLISHED
	sendingStates     = establishedStates | 1<<unix.BPF_TCP_CLOSE_WAIT | 1<<unix.BPF_TCP_FIN_WAIT1 | 1<<unix.BPF_TCP_CLOSING | 1<<unix.BPF_TCP_LAST_ACK
)

// tcpSocket is the server's end of a client's connection.
type tcpSocket struct {
	family      byte
	id          []byte
	local       netip.AddrPort
	client      netip.AddrPort
	retransmits int // how often the oldest unacknowledged segment was sent again
}

// Connections returns the connections that clients have to the share, in the order of their addresses.
func (f *Floating) Connections() ([]gateway.Connection, error) {
	sockets, err := f.established()
	if err != nil {
		return nil, err
	}
	var connections []gateway.Connection
	for _, s := range sockets {
		connections = append(connections, gateway.Connection{Client: s.client, Port: f.place.Port})
	}
	slices.SortFunc(connections, func(a, b gateway.Connection) int { return a.Client.Compare(b.Client) })
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.until.IsZero() {
		f.seen = slices.Clone(connections)
	}
	return connections, nil
}

// DestroyConnections ends the clients' connections and discards what they have not sent, which would otherwise go out if
// the address returned. Call it after Silence, so that no client is told. It does nothing on a kernel that was built
// without CONFIG_INET_DIAG_DESTROY.
//
// With IPv6 a client on this host connects from the share's address itself, so it could not reach the next gateway on
// that connection. Its end is destroyed too, which makes it connect anew.
func (f *Floating) DestroyConnections() error {
	sockets, err := listSockets(f.place.service(), sendingStates)
	sockets = f.place.ownOf(sockets)
	if ip := f.place.Address.Addr(); err == nil && ip.Is6() {
		var outgoing []tcpSocket
		outgoing, err = listSocketsAt(0, f.place.Port, false, sendingStates)
		sockets = append(sockets, slices.DeleteFunc(outgoing, func(s tcpSocket) bool { return s.local.Addr() != ip })...)
	}
	if err != nil || len(sockets) == 0 {
		return err
	}
	return withDiagnostics(func(conn *netlink.Conn) error {
		for _, s := range sockets {
			_, err := conn.Execute(socketRequest(unix.SOCK_DESTROY, netlink.Acknowledge, s.family, sendingStates, s.id))
			if errors.Is(err, unix.EOPNOTSUPP) {
				return nil
			}
			if err != nil && !errors.Is(err, unix.ENOENT) {
				return fmt.Errorf("end the connection of %s: %w", s.client, err)
			}
		}
		return nil
	})
}

// established returns the share's established sockets, from a list that may be somewhat old.
func (f *Floating) established() ([]tcpSocket, error) {
	at := f.place.service()
	sockets, err := f.networks.sockets.get(at, f.networks.MaxAge, func() ([]tcpSocket, error) { return listSockets(at, establishedStates) })
	return f.place.ownOf(sockets), err
}

// ownOf returns those of the sockets that are at the share's address and port.
func (p Place) ownOf(sockets []tcpSocket) (own []tcpSocket) {
	for _, s := range sockets {
		if s.local == netip.AddrPortFrom(p.Address.Addr(), p.Port) {
			own = append(own, s)
		}
	}
	return own
}

// listSockets lists the sockets of a service that are in one of the states.
func listSockets(at service, states uint32) ([]tcpSocket, error) {
	return listSocketsAt(at.port, 0, at.is4, states)
}

// listSocketsAt lists the sockets with these ports at this end and at the other. 0 stands for any port.
func listSocketsAt(localPort, remotePort uint16, is4 bool, states uint32) (sockets []tcpSocket, err error) {
	families := []byte{unix.AF_INET6} // a socket of IPv6 may serve IPv4 too
	if is4 {
		families = append(families, unix.AF_INET)
	}
	id := make([]byte, socketIDBytes)
	binary.BigEndian.PutUint16(id, localPort)
	binary.BigEndian.PutUint16(id[2:], remotePort)
	err = withDiagnostics(func(conn *netlink.Conn) error {
		for _, family := range families {
			messages, err := conn.Execute(socketRequest(unix.SOCK_DIAG_BY_FAMILY, netlink.Dump, family, states, id))
			if err != nil {
				return fmt.Errorf("list the connections to port %d: %w", max(localPort, remotePort), err)
			}
			for _, m := range messages {
				if s, ok := parseSocket(m.Data); ok {
					sockets = append(sockets, s)
				}
			}
		}
		return nil
	})
	return sockets, err
}

func withDiagnostics(use func(*netlink.Conn) error) error {
	conn, err := netlink.Dial(unix.NETLINK_SOCK_DIAG, nil)
	if err != nil {
		return err
	}
	defer conn.Close()
	return use(conn)
}

// socketRequest returns a message with a struct inet_diag_req_v2.
func socketRequest(kind netlink.HeaderType, flags netlink.HeaderFlags, family byte, states uint32, id []byte) netlink.Message {
	data := binary.NativeEndian.AppendUint32([]byte{family, unix.IPPROTO_TCP, 0, 0}, states)
	return netlink.Message{Header: netlink.Header{Type: kind, Flags: netlink.Request | flags}, Data: append(data, id...)}
}

// parseSocket reads a struct inet_diag_msg.
func parseSocket(data []byte) (tcpSocket, bool) {
	if len(data) < 4+socketIDBytes {
		return tcpSocket{}, false
	}
	s := tcpSocket{family: data[0], id: data[4 : 4+socketIDBytes]}
	if data[2] == retransmitTimer {
		s.retransmits = int(data[3])
	}
	end := func(port, address []byte) netip.AddrPort {
		if s.family == unix.AF_INET {
			address = address[:4]
		}
		ip, _ := netip.AddrFromSlice(address)
		return netip.AddrPortFrom(ip.Unmap(), binary.BigEndian.Uint16(port))
	}
	s.client = end(s.id[2:4], s.id[20:36])
	s.local = end(s.id[0:2], s.id[4:20])
	return s, true
}
