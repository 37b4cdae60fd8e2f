package address

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// leaseMax is the longest lease. An address with a longer lifetime is not a share's.
const leaseMax = time.Minute

// Place says where a floating address goes. A later process needs nothing else in order to remove the address.
type Place struct {
	Address netip.Prefix `json:"address"`
	Port    uint16       `json:"port"`         // at which the share's server listens
	Link    string       `json:"network_link"` // the host's interface to the share's network
}

// Floating is a share's address on this host. It is safe for concurrent use.
type Floating struct {
	// Appeared, if set, is called whenever Renew has added the address, before the address is announced.
	Appeared func() error

	place    Place
	networks *Networks
	log      *slog.Logger

	mu         sync.Mutex
	until      time.Time            // the end of the lease; zero while silent
	since      time.Time            // when the address appeared
	seen       []gateway.Connection // the last list of connections during a lease
	stranger   net.HardwareAddr     // the last other host that has answered for the address during a lease
	stop       context.CancelFunc   // ends the announcements; nil while there are none
	barrier    *barrier             // nil while there is none
	barrierAt  time.Time            // no barrier is added before then
	closed     bool                 // Silence does nothing any more, so that it leaves no rule behind
	background sync.WaitGroup
}

// New returns an address that the host does not have yet, or that an earlier process has left. It changes nothing.
func New(place Place, networks *Networks, log *slog.Logger) *Floating {
	return &Floating{place: place, networks: networks, log: log}
}

// Renew gives the host the address for the time of the lease, rounded up to whole seconds. The kernel may remove the
// address up to a second later than that. If the address was absent, Renew announces it in the background, and makes the
// clients of the earlier connections reconnect. After an error the host does not have the address.
func (f *Floating) Renew(lease time.Duration, earlier []gateway.Connection) error {
	if lease <= 0 || lease > leaseMax {
		return fmt.Errorf("renew %s: the lease %s is not between 0 and %s", f.place.Address, lease, leaseMax)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.renewLocked(lease, earlier); err != nil {
		return errors.Join(fmt.Errorf("renew %s: %w", f.place.Address, err), f.silenceLocked())
	}
	return nil
}

func (f *Floating) renewLocked(lease time.Duration, earlier []gateway.Connection) error {
	began := time.Now()
	// This also fails if the host's own address was removed, and the kernel has made ours the primary one in its place.
	network, err := f.networks.find(f.place.Address, f.place.Link)
	if err != nil {
		return err
	}
	silent := f.until.IsZero()
	if silent {
		if err := f.prepare(); err != nil {
			return err
		}
	}
	seconds := int((lease + time.Second - 1) / time.Second)
	added, err := f.assignLocked(network, seconds)
	if err != nil {
		return err
	}
	f.until = began.Add(lease)
	if !added && !silent {
		return nil
	}
	if f.Appeared != nil {
		if err := f.Appeared(); err != nil {
			return err
		}
	}
	f.since = began
	f.startAnnouncingLocked(slices.Concat(earlier, f.seen))
	return nil
}

// prepare makes the host ready to have the address.
func (f *Floating) prepare() error {
	if err := addRule(f.place.forwardingRule()); err != nil {
		return err
	}
	if f.place.needsSetting() {
		if err := askFromOwnAddress(f.place.Link); err != nil {
			return err
		}
	}
	return removeRule(f.place.sendingRule())
}

// assignLocked adds the address or extends its lifetime, and reports whether it was absent.
//
// The address is deprecated from the start, so IPv6 never chooses it as a source. IPv4 ignores that flag, so there the
// address gets the prefix length of the host's own address, which makes it a secondary one. With a prefix of 32 bits it
// would be the source for clients on this host, whose connections could then not follow the share.
func (f *Floating) assignLocked(network Network, seconds int) (added bool, err error) {
	ip := f.place.Address.Addr()
	prefix := f.place.Address
	if ip.Is4() {
		prefix = netip.PrefixFrom(ip, network.Own.Bits())
	}
	address := netlink.Addr{IPNet: ipNet(prefix), Broadcast: net.IPv4zero, Flags: unix.IFA_F_NOPREFIXROUTE, ValidLft: seconds}
	if ip.Is6() { // a search for duplicates takes a second, and may find the previous gateway
		address.Flags |= unix.IFA_F_NODAD
	}
	link, err := netlink.LinkByName(f.place.Link)
	if err != nil {
		return false, fmt.Errorf("find the interface %s: %w", f.place.Link, err)
	}
	first := address // the library changes its argument
	err = netlink.AddrAdd(link, &first)
	switch {
	case errors.Is(err, unix.EEXIST):
		return false, netlink.AddrReplace(link, &address)
	case err == nil && ip.Is4():
		return true, checkSecondary(ip)
	}
	return err == nil, err
}

// checkSecondary returns an error if ip has become a primary address, because the host's own had just been removed. The
// host's own address would then return as a secondary one, and the kernel would remove it together with ours.
func checkSecondary(ip netip.Addr) error {
	list, err := listAddresses()
	if slices.ContainsFunc(list, func(a assigned) bool { return a.prefix.Addr() == ip && a.flags&unix.IFA_F_SECONDARY == 0 }) {
		return errors.New("this host has lost its own address in that network")
	}
	return err
}

// Silence removes the address. The host then sends nothing from that address, and drops packets to it without an answer.
func (f *Floating) Silence() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return nil
	}
	return f.silenceLocked()
}

func (f *Floating) silenceLocked() error {
	f.until = time.Time{}
	f.stopAnnouncingLocked()
	f.stopBarrierLocked()
	// The rule comes first, because a server may reset its connections when their address goes.
	if err := errors.Join(addRule(f.place.sendingRule()), f.unassign(), removeRule(f.place.barrierRule())); err != nil {
		return fmt.Errorf("remove the address %s: %w", f.place.Address, err)
	}
	return nil
}

// unassign removes the address, unless somebody else has added it.
func (f *Floating) unassign() error {
	list, err := listAddresses()
	for _, a := range list {
		if a.prefix.Addr() == f.place.Address.Addr() && a.isFloating() {
			err = errors.Join(err, removeAddress(&netlink.Addr{IPNet: ipNet(a.prefix), LinkIndex: a.index}))
		}
	}
	return err
}

func removeAddress(address *netlink.Addr) error {
	err := netlink.AddrDel(nil, address)
	if errors.Is(err, unix.EADDRNOTAVAIL) || errors.Is(err, unix.ENODEV) { // the lease has ended meanwhile
		return nil
	}
	return err
}

// Close removes the rules that keep the host silent, so that it can be a client of the share's next gateway. Call it after
// Silence, once the share's server has stopped. It may be repeated.
func (f *Floating) Close() error {
	f.mu.Lock()
	f.closed = true
	f.mu.Unlock()
	f.background.Wait()
	f.networks.sockets.forget(f.place.service())
	return errors.Join(removeRule(f.place.sendingRule()), removeRule(f.place.forwardingRule()))
}

// leasedFor returns how long the host has had the address, or false if its lease has ended.
func (f *Floating) leasedFor() (time.Duration, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return time.Since(f.since), time.Now().Before(f.until)
}
