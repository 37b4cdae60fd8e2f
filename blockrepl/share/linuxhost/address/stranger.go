package address

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/mdlayher/socket"
	"golang.org/x/sys/unix"
)

// A stranger is another host that answers at a share's address. It is found by ARP or neighbor discovery.
//
// Switches that suppress ARP, as with EVPN, answer for the previous gateway long after its death. So before this host has
// announced the address, a stranger must also answer a ping or a TCP connection. Afterwards such a switch answers with this
// host's hardware address, and every other one is a stranger's.

const (
	// strangerWait is how long a search waits for an answer to ARP, and then for one to a ping.
	strangerWait = 150 * time.Millisecond
	// strangerQuestions is how often it asks meanwhile, because packets get lost.
	strangerQuestions = 3
	// connectWait is how long it then waits for the answer to a TCP connection.
	connectWait = 300 * time.Millisecond
)

// FindStranger returns the hardware address of another host that answers at the address of a share, or nil. port is that
// of the share's protocol. floating is the share's address if this host has exported the share, and else nil.
func (n *Networks) FindStranger(ctx context.Context, share netip.Prefix, port uint16, floating *Floating) (net.HardwareAddr, error) {
	network, err := n.Find(share)
	if err != nil {
		return nil, err
	}
	stranger, err := network.askNeighbors(ctx, share.Addr())
	if stranger == nil || floating != nil && floating.isStranger(stranger) {
		return stranger, err
	}
	if lives, err := network.lives(ctx, netip.AddrPortFrom(share.Addr(), port)); !lives {
		return nil, err
	}
	return stranger, nil
}

// isStranger reports whether a host that has just answered ARP does so, or has done so, during a lease.
func (f *Floating) isStranger(hardware net.HardwareAddr) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Now().Before(f.until) {
		f.stranger = hardware
	}
	return bytes.Equal(f.stranger, hardware)
}

// isContested reports whether a stranger answers during the lease. After an error it reports false.
func (f *Floating) isContested(ctx context.Context) bool {
	stranger, _ := f.networks.FindStranger(ctx, f.place.Address, f.place.Port, f)
	return stranger != nil
}

// askNeighbors returns a hardware address that answers for ip and is none of this host's, or nil.
func (n *Network) askNeighbors(ctx context.Context, ip netip.Addr) (stranger net.HardwareAddr, err error) {
	conn, err := openNeighbors(n.Own.Addr(), n.index)
	if err != nil {
		return nil, fmt.Errorf("ask the neighbors on %s for %s: %w", n.Link, ip, err)
	}
	question, to := n.neighborQuestion(ip)
	exchange(ctx, conn, question, to, func(packet []byte, _ netip.Addr) bool {
		if hardware := claimant(packet, ip); hardware != nil && !bytes.Equal(hardware, n.hardware) && !isLocalHardware(hardware) {
			stranger = slices.Clone(hardware)
		}
		return stranger != nil
	})
	return stranger, ctx.Err()
}

// neighborQuestion returns the packet that asks for the hardware address of ip, and its destination.
func (n *Network) neighborQuestion(ip netip.Addr) ([]byte, unix.Sockaddr) {
	if ip.Is4() {
		return arpPacket(arpRequest, n.hardware, n.Own.Addr(), ip), arpBroadcast(n.index)
	}
	packet, group := solicitation(n.hardware, ip)
	return packet, socketAddress(group, n.index)
}

// isLocalHardware reports whether any interface of this host has the address, because Linux answers ARP on all of them.
func isLocalHardware(hardware net.HardwareAddr) bool {
	links, _ := net.Interfaces() // after an error the next search decides
	return slices.ContainsFunc(links, func(link net.Interface) bool { return bytes.Equal(link.HardwareAddr, hardware) })
}

// lives reports whether a host answers a ping, or accepts or refuses a connection.
func (n *Network) lives(ctx context.Context, server netip.AddrPort) (bool, error) {
	ip := server.Addr()
	conn, err := openPings(n.Own.Addr())
	if err != nil {
		return false, fmt.Errorf("ping %s: %w", ip, err)
	}
	tag := []byte(rand.Text()[:12])
	isReply := func(packet []byte, from netip.Addr) bool { return from == ip && isEchoReply(packet, from, tag) }
	if exchange(ctx, conn, echoRequest(ip, tag), socketAddress(ip, 0), isReply) {
		return true, nil
	}
	dialer := net.Dialer{Timeout: connectWait}
	connection, err := dialer.DialTCP(ctx, "tcp", netip.AddrPortFrom(n.Own.Addr(), 0), server)
	if err == nil {
		connection.Close()
	}
	return err == nil || errors.Is(err, unix.ECONNREFUSED), ctx.Err()
}

// exchange sends a question, and reports whether isAnswer accepts a packet within strangerWait. It closes conn.
func exchange(ctx context.Context, conn *socket.Conn, question []byte, to unix.Sockaddr, isAnswer func(packet []byte, from netip.Addr) bool) (answered bool) {
	ctx, end := context.WithCancel(ctx)
	defer end()
	var reader sync.WaitGroup
	reader.Go(func() {
		receive(conn, func(packet []byte, from netip.Addr) {
			if isAnswer(packet, from) {
				answered = true
				end()
			}
		})
	})
	for range strangerQuestions {
		_ = send(conn, question, to) // a host that cannot send disturbs no stranger
		if !clock.Sleep(ctx, strangerWait/strangerQuestions) {
			break
		}
	}
	conn.Close()
	reader.Wait()
	return answered
}
