package uplink

import (
	"encoding/binary"
	"math"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
)

// match is the beginning of a program in classic BPF. It rejects a frame, or runs on to whatever follows it. Unlike tc's
// classifier u32, such a program sees VLAN tags and the packet's type, and shares no tables with other filters.
type match []unix.SockFilter

// Offsets in an Ethernet frame.
const (
	etherTypeAt    = 12
	destination4At = 14 + 16
	nextHeaderAt   = 14 + 6
	destination6At = 14 + 24
	icmp6TypeAt    = 14 + 40
)

// Offsets at which the kernel shows what it knows about a frame (SKF_AD_* in linux/filter.h).
const (
	ancillaryAt  = 0xfffff000
	packetTypeAt = ancillaryAt + 4
	vlanTagAt    = ancillaryAt + 44
	hasVLANTagAt = ancillaryAt + 48
)

var (
	reject = unix.SockFilter{Code: unix.BPF_RET}
	accept = unix.SockFilter{Code: unix.BPF_RET, K: math.MaxUint32}
)

func (m match) program() []unix.SockFilter { return slices.Concat(m, match{accept}) }

func load(size uint16, offset uint32) unix.SockFilter {
	return unix.SockFilter{Code: unix.BPF_LD | unix.BPF_ABS | size, K: offset}
}

// between matches if the field at offset is in [lo, hi].
func between(size uint16, offset, lo, hi uint32) match {
	return match{
		load(size, offset),
		{Code: unix.BPF_JMP | unix.BPF_JGE, K: lo, Jf: 1},
		{Code: unix.BPF_JMP | unix.BPF_JGT, K: hi, Jf: 1},
		reject,
	}
}

func equal(size uint16, offset, value uint32) match { return between(size, offset, value, value) }

// outsideVLANs rejects the frames of the VLANs on top of an interface, which pass its filters too. A tag with the id 0 only
// carries a priority.
func outsideVLANs() match {
	const idBits = 0xfff
	return match{
		load(unix.BPF_W, hasVLANTagAt),
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: 0, Jt: 3},
		load(unix.BPF_W, vlanTagAt),
		{Code: unix.BPF_JMP | unix.BPF_JSET, K: idBits, Jf: 1},
		reject,
	}
}

// toThisInterface matches the frames for the hardware address of the interface at which they have arrived.
func toThisInterface() match { return equal(unix.BPF_W, packetTypeAt, unix.PACKET_HOST) }

// packetsFor matches the IP packets for an address.
func packetsFor(ip netip.Addr) match {
	m := slices.Concat(outsideVLANs(), toThisInterface(), equal(unix.BPF_H, etherTypeAt, uint32(etherTypeOf(ip))))
	offset := uint32(destination6At)
	if ip.Is4() {
		offset = destination4At
	}
	for word := range slices.Chunk(ip.AsSlice(), 4) {
		m = append(m, equal(unix.BPF_W, offset, binary.BigEndian.Uint32(word))...)
		offset += 4
	}
	return m
}

// neighborMessages matches all ARP or neighbor discovery in the family of ip. The namespace also needs the messages about
// other addresses, such as the announcement of a router that has failed over.
func neighborMessages(ip netip.Addr) match {
	if ip.Is4() {
		return slices.Concat(outsideVLANs(), equal(unix.BPF_H, etherTypeAt, unix.ETH_P_ARP))
	}
	const solicitation, advertisement = 135, 136
	return slices.Concat(outsideVLANs(), equal(unix.BPF_H, etherTypeAt, unix.ETH_P_IPV6),
		equal(unix.BPF_B, nextHeaderAt, unix.IPPROTO_ICMPV6), between(unix.BPF_B, icmp6TypeAt, solicitation, advertisement))
}

func etherTypeOf(ip netip.Addr) uint16 {
	if ip.Is4() {
		return unix.ETH_P_IP
	}
	return unix.ETH_P_IPV6
}
