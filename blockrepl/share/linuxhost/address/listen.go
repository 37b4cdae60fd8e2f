package address

import (
	"context"
	"encoding/binary"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/vishvananda/netlink"
)

// listenPause is the time between two announcements of Listen. A neighbor heeds one only while it knows or seeks the address.
const listenPause = 300 * time.Millisecond

// Listen returns the first host that sends a TCP segment to a share's address and port, or the zero address after the time d.
// It announces the address without adding it, so the segments arrive here and get no answer. It fails if a stranger answers.
//
// Rejected: counting ARP requests, because a router also sends them for a monitor's pings.
func (n *Networks) Listen(ctx context.Context, share netip.Prefix, port uint16, d time.Duration) (caller netip.Addr, err error) {
	network, err := n.Find(share)
	if err != nil {
		return caller, err
	}
	if err := CheckNoRouter(share.Addr()); err != nil {
		return caller, err
	}
	packets, err := openClientPackets(share.Addr())
	if err != nil {
		return caller, fmt.Errorf("listen at %s: %w", share.Addr(), err)
	}
	listening, end := context.WithTimeout(ctx, d)
	defer end()
	var reader sync.WaitGroup
	reader.Go(func() {
		receive(packets, func(packet []byte, _ netip.Addr) {
			if from := callerOf(packet, port); from.IsValid() && from != network.Own.Addr() { // the search for a stranger connects too
				caller = from
				end()
			}
		})
	})
	err = n.attract(listening, &network, share, port)
	packets.Close()
	reader.Wait()
	if listening.Err() != nil {
		err = ctx.Err()
	}
	return caller, err
}

// attract announces a share's address until ctx ends, or a stranger answers there.
func (n *Networks) attract(ctx context.Context, network *Network, share netip.Prefix, port uint16) error {
	conn, err := openNeighbors(network.Own.Addr(), network.index)
	if err != nil {
		return fmt.Errorf("announce %s: %w", share.Addr(), err)
	}
	defer conn.Close()
	for {
		if stranger, err := n.FindStranger(ctx, share, port, nil); err != nil {
			return err
		} else if stranger != nil {
			return fmt.Errorf("another host (%s) answers at %s", stranger, share.Addr())
		}
		if err := sendGratuitous(conn, &netlink.LinkAttrs{Index: network.index, HardwareAddr: network.hardware}, share.Addr()); err != nil {
			return fmt.Errorf("announce %s: %w", share.Addr(), err)
		}
		if !clock.Sleep(ctx, listenPause) {
			return nil
		}
	}
}

// callerOf returns the sender of an IP packet with a TCP segment, or the zero address unless the segment is for the port.
func callerOf(packet []byte, port uint16) netip.Addr {
	const shortest = 40 // the headers of IPv4 and TCP, or that of IPv6
	if len(packet) < shortest {
		return netip.Addr{}
	}
	from, segmentAt := netip.AddrFrom16([16]byte(packet[8:])), 40
	if packet[0]>>4 == 4 {
		from, segmentAt = netip.AddrFrom4([4]byte(packet[12:])), int(packet[0]&0xf)*4
	}
	if len(packet) < segmentAt+4 || binary.BigEndian.Uint16(packet[segmentAt+2:]) != port {
		return netip.Addr{}
	}
	return from
}
