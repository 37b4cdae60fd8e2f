package uplink

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Modules returns the kernel's modules that an uplink needs.
func Modules() []string { return []string{"veth", "sch_ingress", "cls_bpf", "act_mirred"} }

// Options describes an uplink.
type Options struct {
	Parent    netlink.Link
	Address   netip.Addr      // the caller gives it to the inner end, whenever that should answer
	Name      string          // of the inner end
	Namespace *os.File        // needed only until Connect returns
	Inside    *netlink.Handle // in that namespace; needed until Close
}

// Uplink is a connected namespace. It is not safe for concurrent use.
type Uplink struct {
	address           netip.Addr
	inside            *netlink.Handle
	parent            *netlink.LinkAttrs // as the veth pair has copied them
	hostEnd, innerEnd netlink.Link
	filters           []filter // on the parent
	membership        *os.File // nil for IPv4
}

// Connect makes an uplink, or says why the parent cannot have one. To remove it, also after an error, delete the inner end
// and call Sweep.
func Connect(o Options) (*Uplink, error) {
	if _, ok := o.Parent.(*netlink.IPVlan); ok {
		return nil, errors.New("an ipvlan gets only the packets for its own addresses; give this host its address on another kind of interface")
	}
	u := &Uplink{address: o.Address, inside: o.Inside, parent: o.Parent.Attrs()}
	if err := u.makePair(o); err != nil {
		return nil, fmt.Errorf("make a veth pair: %w", err)
	}
	if err := u.leadOut(); err != nil {
		return nil, fmt.Errorf("add filters of tc to %s: %w", u.hostEnd.Attrs().Name, err)
	}
	if err := u.setUp(); err != nil {
		return nil, fmt.Errorf("set the veth pair up: %w", err)
	}
	if err := u.leadIn(); err != nil {
		return nil, err
	}
	if err := u.verify(o.Namespace); err != nil {
		return nil, err
	}
	if err := u.joinGroup(); err != nil {
		return nil, fmt.Errorf("join the multicast group of %s: %w", u.address, err)
	}
	return u, nil
}

// Index returns the index of the inner end.
func (u *Uplink) Index() int { return u.innerEnd.Attrs().Index }

// Close releases what this process holds. It may be repeated.
func (u *Uplink) Close() {
	if u.membership != nil {
		u.membership.Close()
	}
}

func (u *Uplink) makePair(o Options) (err error) {
	hardware := net.HardwareAddr{0x02, 0, 0, 0, 0, 0} // udev would replace an address that the kernel has chosen
	rand.Read(hardware[1:])
	attributes := netlink.NewLinkAttrs()
	attributes.Name = fmt.Sprintf("share%x", []byte(hardware[1:]))
	attributes.HardwareAddr = hardware
	attributes.MTU = u.parent.MTU
	pair := netlink.NewVeth(attributes)
	pair.PeerName = o.Name
	pair.PeerHardwareAddr = u.parent.HardwareAddr
	pair.PeerNamespace = netlink.NsFd(o.Namespace.Fd())
	if err := netlink.LinkAdd(pair); err != nil {
		return err
	}
	if u.hostEnd, err = netlink.LinkByName(attributes.Name); err != nil {
		return err
	}
	u.innerEnd, err = u.inside.LinkByName(o.Name)
	return err
}

// leadOut passes on what the namespace sends. Only verify sends a frame to the host end itself.
func (u *Uplink) leadOut() error {
	hostEnd := u.hostEnd.Attrs().Index
	if err := netlink.QdiscAdd(clsact(hostEnd)); err != nil && !errors.Is(err, unix.EEXIST) {
		return err
	}
	back := filter{link: hostEnd, priority: 1, handle: 1, match: toThisInterface(), action: receiveAt(u.parent.Index)}
	return errors.Join(back.add(), u.outward().add())
}

func (u *Uplink) outward() filter {
	return filter{link: u.hostEnd.Attrs().Index, priority: 2, handle: 1, action: sendThrough(u.parent.Index)}
}

func (u *Uplink) leadIn() error {
	filters, err := tap(u.parent.Index, u.hostEnd.Attrs().Index, u.address)
	if err == nil {
		u.filters = filters
	}
	return err
}

func (u *Uplink) setUp() error {
	// From its hardware address, the inner end would derive the parent's link-local address. The host end needs none.
	const noAddress = 1 // IN6_ADDR_GEN_MODE_NONE
	err := errors.Join(netlink.LinkSetIP6AddrGenMode(u.hostEnd, noAddress), u.inside.LinkSetIP6AddrGenMode(u.innerEnd, noAddress))
	if err != nil && u.address.Is6() { // otherwise the host may have no IPv6
		return err
	}
	if err := errors.Join(netlink.LinkSetUp(u.hostEnd), u.inside.LinkSetUp(u.innerEnd)); err != nil {
		return err
	}
	return u.inside.AddrAdd(u.innerEnd, permanentAddress(u.address))
}

// permanentAddress returns an address that the inner end keeps while ip comes and goes. IPv4 drops an interface's routes with
// its last address. IPv6 needs a link-local address in order to probe neighbors.
func permanentAddress(ip netip.Addr) *netlink.Addr {
	if ip.Is4() {
		return &netlink.Addr{IPNet: &net.IPNet{IP: net.IP{127, 0, 0, 2}, Mask: net.CIDRMask(32, 32)}, Scope: unix.RT_SCOPE_HOST}
	}
	local := net.ParseIP("fe80::")
	rand.Read(local[8:13])
	copy(local[13:], ip.AsSlice()[13:]) // so both addresses have one multicast group
	return &netlink.Addr{IPNet: &net.IPNet{IP: local, Mask: net.CIDRMask(64, 128)}, Flags: unix.IFA_F_NODAD}
}

// joinGroup makes the parent's card, and the switches, deliver the neighbor solicitations for an address of IPv6.
func (u *Uplink) joinGroup() error {
	if u.address.Is4() {
		return nil
	}
	fd, err := unix.Socket(unix.AF_INET6, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	group := unix.IPv6Mreq{Multiaddr: netip.MustParseAddr("ff02::1:ff00:0").As16(), Interface: uint32(u.parent.Index)}
	copy(group.Multiaddr[13:], u.address.AsSlice()[13:])
	if err := unix.SetsockoptIPv6Mreq(fd, unix.IPPROTO_IPV6, unix.IPV6_JOIN_GROUP, &group); err != nil {
		unix.Close(fd)
		return err
	}
	u.membership = os.NewFile(uintptr(fd), "multicast membership")
	return nil
}

// Maintain follows the parent's hardware address and MTU, and puts back filters that another program has removed. After an
// error the namespace may be cut off.
func (u *Uplink) Maintain() error {
	parent, err := netlink.LinkByIndex(u.parent.Index)
	if err == nil {
		err = u.follow(parent.Attrs())
	}
	if err == nil && u.outward().isMissing() {
		err = u.leadOut()
	}
	if err == nil && slices.ContainsFunc(u.filters, filter.isMissing) {
		err = u.leadIn()
	}
	if err != nil {
		return fmt.Errorf("keep the share connected to %s: %w", u.parent.Name, err)
	}
	return nil
}

func (u *Uplink) follow(parent *netlink.LinkAttrs) error {
	if !bytes.Equal(parent.HardwareAddr, u.parent.HardwareAddr) {
		if err := u.inside.LinkSetHardwareAddr(u.innerEnd, parent.HardwareAddr); err != nil {
			return err
		}
	}
	if parent.MTU != u.parent.MTU {
		if err := errors.Join(netlink.LinkSetMTU(u.hostEnd, parent.MTU), u.inside.LinkSetMTU(u.innerEnd, parent.MTU)); err != nil {
			return err
		}
	}
	u.parent = parent
	return nil
}
