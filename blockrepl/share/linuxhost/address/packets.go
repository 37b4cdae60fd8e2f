package address

import (
	"bytes"
	"encoding/binary"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
)

// The kernel adds the headers of Ethernet and IP, and the checksums of ICMPv6.

const (
	arpRequest = 1
	arpReply   = 2

	icmpEchoReply     = 0
	icmpEchoRequest   = 8
	icmp6EchoRequest  = 128
	icmp6EchoReply    = 129
	icmp6Solicitation = 135
	icmp6Advertise    = 136

	targetHardwareOption = 2 // in an advertisement
)

// arpHeader says that an ARP packet maps IPv4 to Ethernet (RFC 826).
var arpHeader = []byte{0, 1, 8, 0, 6, 4}

// arpPacket returns an ARP packet. It is gratuitous if sender and target are the same.
func arpPacket(operation byte, hardware net.HardwareAddr, sender, target netip.Addr) []byte {
	targetHardware := make([]byte, len(hardware))
	if operation == arpReply { // Linux takes a reply as gratuitous only if both hardware addresses are the same
		targetHardware = hardware
	}
	return slices.Concat(arpHeader, []byte{0, operation}, hardware, sender.AsSlice(), targetHardware, target.AsSlice())
}

// arpSender returns the address of the host that has sent an ARP packet.
func arpSender(packet []byte) (netip.Addr, bool) {
	if len(packet) < 28 || !bytes.HasPrefix(packet, arpHeader) {
		return netip.Addr{}, false
	}
	return netip.AddrFromSlice(packet[14:18])
}

// solicitation returns the question for the hardware address of target, and the group to which it goes (RFC 4861, section 4.3).
func solicitation(hardware net.HardwareAddr, target netip.Addr) ([]byte, netip.Addr) {
	const sourceHardwareOption = 1
	ip := target.As16()
	group := netip.AddrFrom16([16]byte{0: 0xff, 1: 2, 11: 1, 12: 0xff, 13: ip[13], 14: ip[14], 15: ip[15]})
	return slices.Concat([]byte{icmp6Solicitation, 0, 0, 0, 0, 0, 0, 0}, ip[:], []byte{sourceHardwareOption, 1}, hardware), group
}

// advertisement returns the message that replaces the hardware address of target in all caches (RFC 4861, section 4.4).
func advertisement(hardware net.HardwareAddr, target netip.Addr) []byte {
	const overrideFlag = 0x20
	return slices.Concat([]byte{icmp6Advertise, 0, 0, 0, overrideFlag, 0, 0, 0}, target.AsSlice(), []byte{targetHardwareOption, 1}, hardware)
}

// advertised returns the address that a neighbor advertisement is about.
func advertised(packet []byte) (netip.Addr, bool) {
	if len(packet) < 24 || packet[0] != icmp6Advertise {
		return netip.Addr{}, false
	}
	return netip.AddrFromSlice(packet[8:24])
}

// claimant returns the hardware address that an ARP packet or a neighbor advertisement names for ip, or nil.
func claimant(packet []byte, ip netip.Addr) net.HardwareAddr {
	if sender, _ := arpSender(packet); sender == ip {
		return packet[8:14]
	}
	if target, _ := advertised(packet); target != ip {
		return nil
	}
	const unit = 8 // of an option's length, in bytes
	for options := packet[24:]; len(options) >= unit && options[1] > 0; options = options[min(len(options), unit*int(options[1])):] {
		if options[0] == targetHardwareOption {
			return options[2:unit]
		}
	}
	return nil
}

// echoRequest returns a ping. The tag fills its identifier, its sequence number and its data, which the reply repeats.
func echoRequest(to netip.Addr, tag []byte) []byte {
	if to.Is6() {
		return slices.Concat([]byte{icmp6EchoRequest, 0, 0, 0}, tag)
	}
	packet := slices.Concat([]byte{icmpEchoRequest, 0, 0, 0}, tag)
	binary.BigEndian.PutUint16(packet[2:], checksum(packet))
	return packet
}

// isEchoReply reports whether a packet from a raw socket answers the ping with this tag. For IPv4 such a packet begins with
// its IP header.
func isEchoReply(packet []byte, from netip.Addr, tag []byte) bool {
	kind := byte(icmp6EchoReply)
	if from.Is4() && len(packet) > 0 {
		kind = icmpEchoReply
		packet = packet[min(len(packet), int(packet[0]&0xf)*4):]
	}
	return len(packet) > 4 && packet[0] == kind && bytes.Equal(packet[4:], tag)
}

// tickle returns a TCP segment with the flag ACK and wrong sequence numbers. The client corrects these with an ACK of its
// own. This host does not know the connection and resets it, so the client reconnects without waiting for its next
// retransmission. The idea is CTDB's.
func tickle(from, to netip.AddrPort) []byte {
	const headerBytes = 20
	const ackFlag = 0x10
	segment := make([]byte, headerBytes)
	binary.BigEndian.PutUint16(segment[0:], from.Port())
	binary.BigEndian.PutUint16(segment[2:], to.Port())
	segment[12] = headerBytes / 4 << 4
	segment[13] = ackFlag
	binary.BigEndian.PutUint16(segment[14:], 1024) // the window; firewalls drop some segments without one
	// The pseudo-headers of IPv4 and IPv6 order their fields differently, which does not change the sum.
	pseudoHeader := slices.Concat(from.Addr().AsSlice(), to.Addr().AsSlice(), []byte{0, unix.IPPROTO_TCP, 0, headerBytes})
	binary.BigEndian.PutUint16(segment[16:], checksum(slices.Concat(pseudoHeader, segment)))
	return segment
}

// checksum returns the Internet checksum of an even number of bytes (RFC 1071).
func checksum(data []byte) uint16 {
	sum := uint32(0)
	for word := range slices.Chunk(data, 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}
