package address

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/vishvananda/netlink"
)

func TestKernelEndsTheLeaseByItself(t *testing.T) {
	eachFamily(t, func(r *rig) {
		f := r.floating(r.place())
		appeared := 0
		f.Appeared = func() error { appeared++; return nil }
		r.check(f.Renew(time.Minute, nil))
		renewed := time.Now()
		r.check(f.Renew(time.Millisecond, nil))
		r.await("the address is gone", func() bool {
			list, err := listAddresses()
			r.check(err)
			return !slices.ContainsFunc(list, func(a assigned) bool { return a.prefix.Addr() == r.ip(200) })
		})
		lasted := time.Since(renewed)
		r.Logf("a lease of one second lasted %s", lasted)
		if lasted < 900*time.Millisecond {
			r.Error("the lease was not rounded up")
		}
		r.check(f.Renew(time.Minute, nil))
		if appeared != 2 || !r.hasAddress() {
			r.Errorf("the address appeared %d times, want 2", appeared)
		}
	})
}

// The client is idle, so only the announcement and the tickle can tell it of the move.
func TestKernelClientOfThePreviousGatewayReconnectsAtOnce(t *testing.T) {
	eachFamily(t, func(r *rig) {
		r.shell("ip -n old address add %s dev eth0", r.withBits(200))
		client, _ := r.connect("client", r.listen("old"))
		r.check(client.(*net.TCPConn).SetKeepAlive(false))
		r.shell("ip -n client link set old nomaster")

		listener := r.listen("")
		f := r.floating(r.place())
		r.check(f.Renew(time.Minute, []gateway.Connection{{Client: client.LocalAddr().(*net.TCPAddr).AddrPort(), Port: serverPort}}))
		if _, err := client.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
			r.Fatalf("the earlier connection: got %v, want a reset", err)
		}
		client, _ = r.connect("client", listener)
		got, err := f.Connections()
		want := []gateway.Connection{{Client: client.LocalAddr().(*net.TCPAddr).AddrPort(), Port: serverPort}}
		if err != nil || !slices.Equal(got, want) {
			r.Errorf("connections: got %v, %v, want %v", got, err, want)
		}
	})
}

func TestKernelSilentHostSendsNothing(t *testing.T) {
	eachFamily(t, func(r *rig) {
		// A host that forwards, and knows no way to the address, would answer at once with an ICMP error.
		r.shell("echo 1 >/proc/sys/net/ipv4/ip_forward; echo 1 >/proc/sys/net/ipv6/conf/all/forwarding; ip route add unreachable %s", r.ip(200))
		rules := r.shell("ip -4 rule; ip -6 rule")
		f := r.floating(r.place())
		r.check(f.Renew(time.Minute, nil))
		client, server := r.connect("client", r.listen(""))
		r.check(f.Silence())
		r.check(f.Silence())

		_, err := server.Write([]byte("an error of the device"))
		r.check(err)
		_, err = client.Write([]byte("a request"))
		r.check(err)
		ctx, cancel := context.WithTimeout(r.Context(), 300*time.Millisecond)
		defer cancel()
		_, err = Dial(ctx, namespacePath("client"), netip.AddrPortFrom(r.ip(200), serverPort))
		if timeout, ok := errors.AsType[net.Error](err); !ok || !timeout.Timeout() {
			r.Errorf("a new connection: got %v, want no answer", err)
		}
		r.check(client.SetReadDeadline(time.Now().Add(50 * time.Millisecond)))
		if n, err := client.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			r.Errorf("the open connection: got %d bytes and %v, want nothing", n, err)
		}

		r.check(f.Renew(time.Minute, nil))
		r.check(client.SetReadDeadline(time.Now().Add(patience)))
		if _, err := client.Read(make([]byte, 1)); err != nil {
			r.Errorf("the connection did not continue after the silence: %v", err)
		}

		later := New(r.place(), &r.networks, f.log) // as after a crash
		r.check(errors.Join(f.Silence(), later.Silence(), later.DestroyConnections(), later.Close(), later.Close()))
		if got := r.shell("ip -4 rule; ip -6 rule"); got != rules {
			r.Errorf("rules are left:\n%s", got)
		}
	})
}

// Bug: with IPv6, a client on the gateway's host waited for minutes on a connection from the address that had left.
func TestKernelClientOnThisHostKeepsNoConnectionFromTheAddress(t *testing.T) {
	eachFamily(t, func(r *rig) {
		f := r.floating(r.place())
		r.check(f.Renew(time.Minute, nil))
		r.await("the address is usable", func() bool { return r.connects("", r.ip(200)) })
		r.connect("", r.listen(""))
		r.check(errors.Join(f.Silence(), f.DestroyConnections()))
		if left := r.shell("ss -Htn state established src [%s]", r.ip(200)); left != "" {
			r.Errorf("left are:\n%s", left)
		}
	})
}

func TestKernelHostDoesNotSendFromTheAddress(t *testing.T) {
	eachFamily(t, func(r *rig) {
		f := r.floating(r.place())
		r.check(f.Renew(time.Minute, nil))
		destinations := []netip.Addr{r.ip(9), r.ip(201)} // IPv6 prefers the source with the longest common prefix
		if r.ip(1).Is4() {
			destinations = append(destinations, r.ip(200))
		}
		for _, to := range destinations {
			routes, err := netlink.RouteGet(to.AsSlice())
			r.check(err)
			if got := routes[0].Src.String(); got != r.ip(1).String() {
				r.Errorf("the source for %s is %s", to, got)
			}
		}
		if network, err := r.networks.Find(netip.PrefixFrom(r.ip(201), r.bits)); err != nil || network.Own.Addr() != r.ip(1) {
			r.Errorf("another share's network: got %+v, %v", network, err)
		}
		if got := r.shell("cat /proc/sys/net/ipv4/conf/eth0/arp_announce"); r.ip(1).Is4() && got != "2" {
			r.Errorf("arp_announce is %s", got)
		}
	})
}

func TestKernelHostKeepsItsOwnAddresses(t *testing.T) {
	eachFamily(t, func(r *rig) {
		f := r.floating(r.place())
		for _, promote := range []string{"0", "1"} {
			r.shell("for c in all eth0; do echo %s >/proc/sys/net/ipv4/conf/$c/promote_secondaries; done", promote)
			r.check(f.Renew(time.Minute, nil))
			r.shell("ip address del %s/%d dev eth0", r.ip(1), r.bits)
			if promote == "0" {
				if err := f.Renew(time.Minute, nil); err == nil || r.hasAddress() {
					r.Errorf("the lease goes on without the host's own address: %v", err)
				}
			}
			r.shell("ip address add %s dev eth0", r.withBits(1))
			_ = f.Renew(time.Minute, nil) // it fails once if the kernel has promoted the address
			r.check(f.Renew(time.Minute, nil))
			r.check(f.Silence())
			if got := r.shell("ip -brief address show eth0"); !strings.Contains(got, r.ip(1).String()+"/") || r.hasAddress() {
				r.Errorf("with promote_secondaries=%s the link has %s", promote, got)
			}
		}

		r.shell("ip address add %s dev eth0", r.withBits(200))
		if err := f.Renew(time.Minute, nil); err == nil || !strings.Contains(err.Error(), "is in use") {
			r.Errorf("an address that the operator has added: got %v", err)
		}
		r.check(f.Silence())
		if !r.hasAddress() {
			r.Error("the operator's address was removed")
		}
		for prefix, want := range map[string]string{
			"192.0.2.7/24": "no address in the network 192.0.2.0/24", "127.0.0.9/8": "no Ethernet",
			r.prefix + "0/16": "no host can have it",
		} {
			if _, err := r.networks.Find(netip.MustParsePrefix(prefix)); err == nil || !strings.Contains(err.Error(), want) {
				r.Errorf("%s: got %v, want %q", prefix, err, want)
			}
		}
	})
}

func TestKernelRouterIsNoAddressForAShare(t *testing.T) {
	eachFamily(t, func(r *rig) {
		r.shell("ip route add default via %s; ip route add %s5 table 7 nexthop via %s nexthop via %s", r.ip(9), r.far, r.ip(10), r.ip(11))
		for _, host := range []int{9, 10, 11} {
			if CheckNoRouter(r.ip(host)) == nil {
				r.Errorf("%s is accepted", r.ip(host))
			}
		}
		r.check(CheckNoRouter(r.ip(200)))
		if _, err := r.networks.Find(netip.PrefixFrom(r.ip(255), 16)); (err != nil) != r.ip(255).Is4() {
			r.Errorf("%s: got %v, but only IPv4 has a broadcast address", r.ip(255), err)
		}
	})
}
