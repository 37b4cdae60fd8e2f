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
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/configfs"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Options describes an uplink.
type Options struct {
	Parent    netlink.Link
	Address   netip.Addr      // the caller gives it to the inner end, whenever that should answer
	Name      string          // of the inner end
	Namespace *os.File        // needed until Close
	Inside    *netlink.Handle // in that namespace; needed until Close
}

// Uplink is a connected namespace. It is not safe for concurrent use.
type Uplink struct {
	address   netip.Addr
	name      string
	namespace *os.File
	inside    *netlink.Handle
	parent    *netlink.LinkAttrs // as the inner end has copied them
	way       way
	fellBack  bool // a better way has failed
	innerEnd  netlink.Link

	// Only the way byFilters has these.
	hostEnd    netlink.Link
	filters    []filter // on the parent
	membership *os.File // nil for IPv4
}

// Prepare loads the kernel's modules, so that a takeover need not wait for them. It reports whether the parent can have an
// uplink whatever its filters do. Otherwise only Connect can tell. It may overlook changes after since.
func Prepare(parent netlink.Link, since time.Time) (certain bool) {
	_ = configfs.LoadModules("sch_ingress", "cls_bpf", "act_mirred") // the other ways do without them
	ways, _ := waysOf(parent, "", since)
	return slices.ContainsFunc(ways, func(w way) bool { return w != byFilters && configfs.LoadModules(w.kind) == nil })
}

// waysOf returns the ways to try. Together with an error, it returns those that are harmless on any host.
func waysOf(parent netlink.Link, ownName string, since time.Time) ([]way, error) {
	found, err := subinterfaces(since)
	ways := waysBeside(parent, found, ownName)
	if err != nil && slices.Contains(ways, byFilters) {
		return []way{byFilters}, err
	}
	return ways, nil
}

var errNoSibling = errors.New("the mode of that interface's ipvlans or macvlans rules out another one for the share")

// Connect makes an uplink, or says why the parent cannot have one. To remove the uplink of an earlier process, delete the
// inner end and call Sweep.
func Connect(o Options) (*Uplink, error) {
	ways, failure := waysOf(o.Parent, o.Name, time.Now())
	if failure == nil && !slices.ContainsFunc(ways, func(w way) bool { return w != byFilters }) {
		failure = errNoSibling
	}
	for i, w := range ways {
		u := &Uplink{address: o.Address, name: o.Name, namespace: o.Namespace, inside: o.Inside, parent: o.Parent.Attrs(), way: w, fellBack: i > 0}
		connect := u.connectAsSibling
		if w == byFilters {
			connect = u.connectByFilters
		}
		err := connect()
		if err == nil {
			return u, nil
		}
		if failure != nil {
			err = fmt.Errorf("%w; %w", err, failure)
		}
		failure = errors.Join(err, u.Remove())
	}
	return nil, failure
}

// connectAsSibling makes the inner end a subinterface of the parent.
func (u *Uplink) connectAsSibling() (err error) {
	attributes := netlink.NewLinkAttrs()
	attributes.Name = u.name
	attributes.ParentIndex = u.parent.Index
	attributes.Namespace = netlink.NsFd(u.namespace.Fd())
	if u.way != byMacvlan {
		err = netlink.LinkAdd(&netlink.IPVlan{LinkAttrs: attributes, Mode: netlink.IPVLAN_MODE_L2, Flag: u.way.flag})
	}
	if u.way == byMacvlan || errors.Is(err, unix.EBUSY) { // the parent has a macvlan that the scan has missed
		err = netlink.LinkAdd(&netlink.Macvlan{LinkAttrs: attributes, Mode: netlink.MACVLAN_MODE_BRIDGE})
	}
	if err != nil {
		return fmt.Errorf("make the share's %s: %w", u.way.kind, err)
	}
	if u.innerEnd, err = u.inside.LinkByName(u.name); err != nil {
		return err
	}
	return errors.Join(u.inside.LinkSetUp(u.innerEnd), u.inside.AddrAdd(u.innerEnd, permanentAddress(u.address)))
}

func (u *Uplink) connectByFilters() error {
	if err := u.makePair(); err != nil {
		return fmt.Errorf("make a veth pair: %w", err)
	}
	if err := u.leadOut(); err != nil {
		return fmt.Errorf("add filters of tc to %s: %w", u.hostEnd.Attrs().Name, err)
	}
	if err := u.setUp(); err != nil {
		return fmt.Errorf("set the veth pair up: %w", err)
	}
	if err := u.leadIn(); err != nil {
		return err
	}
	if err := u.verify(); err != nil {
		return err
	}
	if err := u.joinGroup(); err != nil {
		return fmt.Errorf("join the multicast group of %s: %w", u.address, err)
	}
	return nil
}

// Index returns the index of the inner end.
func (u *Uplink) Index() int { return u.innerEnd.Attrs().Index }

// Close releases what this process holds. It may be repeated.
func (u *Uplink) Close() {
	if u.membership != nil {
		u.membership.Close()
	}
}

// Remove closes the uplink, and removes its interfaces and filters.
func (u *Uplink) Remove() error {
	u.Close()
	link, err := u.inside.LinkByName(u.name)
	if err == nil {
		err = u.inside.LinkDel(link)
	}
	if err != nil && !errors.As(err, new(netlink.LinkNotFoundError)) {
		return fmt.Errorf("remove the interface %s: %w", u.name, err)
	}
	return Sweep(u.parent.Index)
}

func (u *Uplink) makePair() (err error) {
	hardware := net.HardwareAddr{0x02, 0, 0, 0, 0, 0} // udev would replace an address that the kernel has chosen
	rand.Read(hardware[1:])
	attributes := netlink.NewLinkAttrs()
	attributes.Name = fmt.Sprintf("share%x", []byte(hardware[1:]))
	attributes.HardwareAddr = hardware
	attributes.MTU = u.parent.MTU
	pair := netlink.NewVeth(attributes)
	pair.PeerName = u.name
	pair.PeerHardwareAddr = u.parent.HardwareAddr
	pair.PeerNamespace = netlink.NsFd(u.namespace.Fd())
	if err := netlink.LinkAdd(pair); err != nil {
		return err
	}
	if u.hostEnd, err = netlink.LinkByName(attributes.Name); err != nil {
		return err
	}
	u.innerEnd, err = u.inside.LinkByName(u.name)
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
		unused := net.IP{127, 0, 0, 0}
		rand.Read(unused[1:]) // the ipvlans of a parent must differ in their addresses
		return &netlink.Addr{IPNet: &net.IPNet{IP: unused, Mask: net.CIDRMask(32, 32)}, Scope: unix.RT_SCOPE_HOST}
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
	if err == nil && u.way != byFilters { // the kernel maintains a subinterface
		return nil
	}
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

// IsOutdated reports whether the uplink must be replaced, because some clients cannot reach it any more: a container has
// started, or another program has added a filter. It may overlook changes after since, and reports false after an error.
func (u *Uplink) IsOutdated(since time.Time) bool {
	parent, err := netlink.LinkByIndex(u.parent.Index)
	if err != nil {
		return false
	}
	ways, err := waysOf(parent, u.name, since)
	if u.way != byFilters { // a new ipvlan may have changed the mode of ours
		return err == nil && slices.Equal(ways, []way{byFilters})
	}
	return slices.Index(ways, byFilters) > 0 && !u.fellBack || errors.Is(u.verify(), errShadowed)
}
